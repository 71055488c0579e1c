"""Detects a restored directory: a replica has seen more of its master's last run than the directory records.

A copy of a running master's directory looks like the remains of a crash, so the evidence must come from outside it.
At a clean shutdown the master fsyncs a *stop id* to its record, and only then sends it to its replicas, which add it to
their replication histories. A master that returns without that id has been restored. A kill, a power cut or a failed
write can leave the id in the record alone, but never on a replica alone, so none of them looks like a restore.

The stop notice is the last thing that the process sends, and is deliberately an incomplete command. Every replica,
including Redis, discards it when the link closes. It therefore moves no offset, and a partial resync stays possible.
"""

from __future__ import annotations

import hashlib
from typing import Final, NamedTuple

from cluster.replication.history import ReplicationHistory

NOTICE_WORDS: Final = [b"REPLCONF", b"STOPPED"]
NOTICE: Final = b"*4\r\n$8\r\nREPLCONF\r\n$7\r\nSTOPPED\r\n$40\r\n%b\r\n"
STOPS_MAX: Final = 20
_SHORT_ID_LENGTH: Final = 8


def stop_id(replid: str, node_id: str) -> str:
    """Return the id of the shutdown that ends a stream. ``node_id`` keeps it from counting against a successor."""
    return hashlib.blake2b(f"stop {replid} {node_id}".encode(), digest_size=20).hexdigest()


def with_stop(latest_id: str, earlier: str = "") -> str:
    """Add a stop id to the comma-separated short ids of a record.

    Earlier ones stay, because a replica that was down for a whole run of its master still reports the stop before it.
    """
    return ",".join([latest_id[:_SHORT_ID_LENGTH], *earlier.split(",")][:STOPS_MAX])


class LastRun(NamedTuple):
    """What a directory records about the last run of its master."""

    replid: str = ""
    """Empty outside cluster mode, where a later id can be that of a promoted replica that has restarted."""
    stops: str = ""
    """The latest shutdowns that were announced to replicas, as :func:`with_stop` lists them."""
    node_id: str = ""
    """Empty outside cluster mode."""


def proves_restore(replica: ReplicationHistory, recorded: LastRun) -> bool:
    """Return whether a replica has seen a shutdown, or writes of a later run, that the directory does not record."""
    ids = [span.replid for span in replica.ancestors]
    if not ids or replica.position is None:
        return False
    # Only the end of the replica's latest stream counts, so the evidence expires with its next sync.
    last_stop = stop_id(ids[0], recorded.node_id)
    if last_stop in ids:
        return last_stop[:_SHORT_ID_LENGTH] not in recorded.stops.split(",")
    return recorded.replid in ids and replica.position.replid in ids[: ids.index(recorded.replid)]


def as_evidence_for(history: ReplicationHistory, address: str) -> ReplicationHistory:
    """Return a replica's history, without its stop id if that came from another master than the one at ``address``.

    Outside cluster mode, masters have no node id. A replica therefore also stores a stop id for its master's address.
    """
    if not history.ancestors or history.span_of(stop_id(history.ancestors[0].replid, address)):
        return history
    foreign = stop_id(history.ancestors[0].replid, "")
    return ReplicationHistory(history.position, tuple(span for span in history.ancestors if span.replid != foreign))
