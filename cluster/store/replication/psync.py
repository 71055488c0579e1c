"""The master's answer to PSYNC: a partial resynchronisation, or a full one.

A replica can continue only in a history that it shares with this master (``replid``, or ``replid2`` up to
``second_repl_offset``). The backlog must have the requested byte, or end right before it.

See Redis 7.0 replication.c, masterTryPartialResynchronization.
"""

from __future__ import annotations

from cluster.store.replication.backlog import Backlog
from cluster.store.replication.effects import Log
from cluster.store.replication.state import ReplicationState

FULL_RESYNC_ID = "?"
"""The id that a replica sends to request a full synchronisation."""


def psync_refusal(state: ReplicationState, backlog: Backlog | None, replid: str, offset: int, name: str) -> list[Log]:
    """Return why the replica ``name`` needs a snapshot, or nothing. ``offset`` is the first byte that it lacks."""
    asked = replid.lower()
    same_history = asked == state.replid.lower()
    former_history = asked == state.replid2.lower()
    if not same_history and not (former_history and offset <= state.second_repl_offset):
        if replid.startswith(FULL_RESYNC_ID):
            return [Log("notice", f"Full resync requested by replica {name}")]
        if former_history:
            reason = f"Requested offset for second ID was {offset}, but I can reply up to {state.second_repl_offset}"
        else:
            my_ids = f"my replication IDs are '{state.replid}' and '{state.replid2}'"
            reason = f"Replication ID mismatch (Replica asked for '{replid}', {my_ids})"
        return [Log("notice", f"Partial resynchronization not accepted: {reason}")]
    if backlog is None or not backlog.can_continue_from(offset):
        text = f"Unable to partial resync with replica {name} for lack of backlog (Replica request was: {offset})."
        log = [Log("notice", text)]
        if offset > state.master_repl_offset:
            text = f"replica {name} tried to PSYNC with an offset that is greater than the master replication offset."
            log.append(Log("warning", f"Warning: {text}"))
        return log
    return []


def continue_reply(replid: str, *, psync2: bool) -> bytes:
    return b"+CONTINUE %b\r\n" % replid.encode() if psync2 else b"+CONTINUE\r\n"


def full_resync_reply(replid: str, offset: int) -> bytes:
    """Return the reply that precedes a snapshot taken at ``offset``."""
    return b"+FULLRESYNC %b %d\r\n" % (replid.encode(), offset)
