"""What the restart policies know about the files that a node leaves at shutdown and loads at startup."""

from __future__ import annotations

import enum
from typing import Final

import attrs

from cluster.store.replication.history import Order, ReplicationHistory, compare, contains


class Provenance(enum.Enum):
    """How the loaded files relate to those that the node has left (store/recovery/start_plan.py)."""

    OWN = enum.auto()
    ROLLED_BACK = enum.auto()
    """Its own snapshot, which lacks the writes that a master has given up with SHUTDOWN NOSAVE."""
    REPLACED = enum.auto()
    """An operator has replaced or edited them, or has removed the append-only file."""
    DECLARED = enum.auto()
    """An operator has declared a restore."""
    UNKNOWN = enum.auto()
    """The node has no record, as in a directory of Redis."""


@attrs.frozen
class DataFiles:
    """The snapshot or the append-only file of a node. All fields after ``is_current`` describe a start."""

    content: str = ""
    """A digest of the content."""
    provenance: Provenance = Provenance.OWN
    is_current: bool = False
    """True if the files have the data with which the node stops, or has stopped."""
    was_copied: bool = False
    """The files have another inode or modification time than the node has left. That never decides whose data wins."""
    is_aof: bool = False
    was_stopped: bool = False
    """A shutdown has left files, and not a crash. They may be gone by now."""
    is_empty: bool = False
    history: ReplicationHistory | None = None
    """The history, or None if they have never had data."""

    @property
    def is_declared(self) -> bool:
        return self.provenance is Provenance.DECLARED

    @property
    def is_restored(self) -> bool:
        """True if an operator has put the files in place."""
        return self.provenance in (Provenance.REPLACED, Provenance.DECLARED)

    @property
    def is_deliberate(self) -> bool:
        """True if an operator wants this data, even if newer data exists."""
        return self.is_restored or self.provenance is Provenance.ROLLED_BACK

    def were_emptied_after(self, history: ReplicationHistory, replica: ReplicationHistory) -> bool:
        """Return whether these files, which have ``history`` and no keys, supersede the keys of a replica.

        Having no keys is not the same as having lost them. Suppose that replica B crashes, and that its master A gets
        FLUSHALL and restarts. B's append-only file gives only a range of offsets, so A cannot prove that B is stale,
        but B's keys are no loss. So they count only if B is provably ahead, or cannot be compared with A's files.
        """
        if contains(history, replica):
            return True
        if self.is_restored or history.position is None or compare(replica, history) is Order.AHEAD:
            return False
        if replica.position is not None and history.span_of(replica.position.replid) is not None:
            return True
        # A snapshot from before a crash may have missed a failover, and all writes since. A master that has lost its
        # files and restarts once more has new ones, whose history is unrelated.
        is_unrelated = replica.ancestors and not any(history.span_of(span.replid) for span in replica.ancestors)
        return (self.is_current or self.is_aof) and history.position.offset > 0 and not is_unrelated


NO_FILES: Final = DataFiles()
