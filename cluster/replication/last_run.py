"""Detects a restored directory: a replica has seen more of its master's last run than the directory records.

A copy of a running master's directory looks like the remains of a crash, so the evidence must come from outside it. The
master therefore numbers clean shutdowns, its own and those of its replicas. It fsyncs the serial number to its record,
and only then gives it to the replicas as a *stop receipt*, which they add to their replication histories.

Suppose that master A's directory is copied at serial 2. Later replica B stops and gets receipt 3, and then A stops. If
A returns with serial 2, it has been restored. A kill, a power cut or a failed write can leave the record ahead of the
replicas, but never behind them, so none of these looks like a restore.

A stopping replica asks for its receipt (node/replication/stop_receipts.py). A stopping master sends it as a notice,
which is the last thing that the process sends, and is deliberately an incomplete command. Every replica, including
Redis, discards it when the link closes. It therefore moves no offset, and a partial resync stays possible.
"""

from __future__ import annotations

import hashlib
from typing import Final, NamedTuple

from cluster.replication.history import ReplicationHistory, Span

NOTICE_WORDS: Final = [b"REPLCONF", b"STOPPED"]


def stop_id(replid: str, node_id: str) -> str:
    """Return the id of the receipts for one stream. ``node_id`` keeps them from counting against a successor."""
    return hashlib.blake2b(f"stop {replid} {node_id}".encode(), digest_size=20).hexdigest()


def stop_notice(receipt: Span) -> bytes:
    """Return the notice: three words of a command that announces four."""
    text = str(receipt).encode()
    return b"*4\r\n$8\r\nREPLCONF\r\n$7\r\nSTOPPED\r\n$%d\r\n%b\r\n" % (len(text), text)


class LastRun(NamedTuple):
    """What a directory records about the last run of its master."""

    replid: str = ""
    """Empty outside cluster mode, where a later id can be that of a promoted replica that has restarted."""
    stop_serial: int = 0
    node_id: str = ""
    """Empty outside cluster mode."""


def proves_restore(replica: ReplicationHistory, recorded: LastRun) -> bool:
    """Return whether a replica has seen a shutdown, or writes of a later run, that the directory does not record."""
    ids = [span.replid for span in replica.ancestors]
    if not ids or replica.position is None:
        return False
    # Only the receipt for the replica's latest stream counts, so the evidence expires with its next sync.
    receipt = replica.span_of(stop_id(ids[0], recorded.node_id))
    if receipt is not None and receipt.offset > recorded.stop_serial:
        return True
    return recorded.replid in ids and replica.position.replid in ids[: ids.index(recorded.replid)]


def as_evidence_for(history: ReplicationHistory, address: str) -> ReplicationHistory:
    """Return a replica's history, without its receipt if that came from another master than the one at ``address``.

    Outside cluster mode, masters have no node id, so a replica also stores the receipt under its master's address.
    """
    if not history.ancestors or history.span_of(stop_id(history.ancestors[0].replid, address)):
        return history
    foreign = stop_id(history.ancestors[0].replid, "")
    return ReplicationHistory(history.position, tuple(span for span in history.ancestors if span.replid != foreign))
