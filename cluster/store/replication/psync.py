"""The master's answer to PSYNC: a partial resynchronisation, or a full one.

A replica can continue only in a history that it shares with this master (``replid``, or ``replid2`` up to
``second_repl_offset``). The backlog must have the requested byte, or end right before it.

See Redis 7.0 replication.c, masterTryPartialResynchronization.
"""

from __future__ import annotations

import attrs

from cluster.store.replication.backlog import Backlog
from cluster.store.replication.effects import Log
from cluster.store.replication.state import ReplicationState

FULL_RESYNC_ID = "?"
"""The id that a replica sends to request a full synchronisation."""


@attrs.frozen
class PartialResync:
    """The decision to continue: send ``reply``, then the stream from ``offset``."""

    reply: bytes
    offset: int
    log: tuple[Log, ...]


@attrs.frozen
class FullResync:
    """The decision to send a snapshot. The reply contains its offset, and must wait until it is taken."""

    asked_on_purpose: bool
    """True for the id ``?``, which does not count as a failed partial resynchronisation."""
    log: tuple[Log, ...]


def decide_psync(
    state: ReplicationState, backlog: Backlog | None, replid: str, offset: int, psync2: bool, replica_name: str
) -> PartialResync | FullResync:
    """Decide on ``PSYNC replid offset`` of a replica. ``offset`` is the first byte that it lacks."""
    asked = replid.lower()
    same_history = asked == state.replid.lower()
    former_history = asked == state.replid2.lower()
    if not same_history and not (former_history and offset <= state.second_repl_offset):
        if replid.startswith(FULL_RESYNC_ID):
            return FullResync(True, _notice(f"Full resync requested by replica {replica_name}"))
        if not former_history:
            return FullResync(
                False,
                _notice(
                    f"Partial resynchronization not accepted: Replication ID mismatch (Replica asked for '{replid}', "
                    f"my replication IDs are '{state.replid}' and '{state.replid2}')"
                ),
            )
        return FullResync(
            False,
            _notice(
                f"Partial resynchronization not accepted: Requested offset for second ID was {offset}, "
                f"but I can reply up to {state.second_repl_offset}"
            ),
        )

    if backlog is None or not backlog.can_continue_from(offset):
        log = _notice(
            f"Unable to partial resync with replica {replica_name} for lack of backlog (Replica request was: {offset})."
        )
        if offset > state.master_repl_offset:
            warning = (
                f"Warning: replica {replica_name} tried to PSYNC with an offset that is greater than "
                "the master replication offset."
            )
            log = (*log, Log("warning", warning))
        return FullResync(False, log)

    length = backlog.next_offset - offset
    return PartialResync(
        reply=b"+CONTINUE %b\r\n" % state.replid.encode() if psync2 else b"+CONTINUE\r\n",
        offset=offset,
        log=_notice(
            f"Partial resynchronization request from {replica_name} accepted. "
            f"Sending {length} bytes of backlog starting from offset {offset}."
        ),
    )


def full_resync_reply(replid: str, offset: int) -> bytes:
    """Return the reply that precedes a snapshot taken at ``offset``."""
    return b"+FULLRESYNC %b %d\r\n" % (replid.encode(), offset)


def _notice(text: str) -> tuple[Log, ...]:
    return (Log("notice", text),)
