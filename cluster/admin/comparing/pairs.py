"""Reads a key on two sides so that both states belong to one moment, although clients keep writing.

The rule *same moment* prevents a false "equal". For example, replica B lacks one increment of a counter on master A.
A read finds 7 on A, a client increments the counter, and the next read finds 7 on B. That match proves nothing.

Two states belong to one moment if nothing was written between the reads, or if further reads find the key unchanged.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from cluster.admin.cli_context import Context
from cluster.admin.comparing.sides import Backup, Node, Reading, Servers, Side, read_both
from cluster.admin.comparing.states import State, States, mismatch_of
from cluster.admin.loading.equality import Mismatch
from cluster.base.clock import unix_ms

CATCH_UP_MS: Final = 30_000
_POLL_MS: Final = 2


class Look(NamedTuple):
    """The states of some keys on both sides."""

    source: States
    target: States
    changing: Collection[bytes] = ()
    """The keys whose two states may belong to different moments."""


class Pair:
    """Two sides that do not share a replication stream. Their moments are those of the clock."""

    is_replicated = False

    def __init__(self, source: Side, target: Side) -> None:
        self.source, self.target = source, target
        self.lagging: list[str] = []
        """The sides that have not caught up with the side that they replicate."""
        clocks = [node.clock for side in (source, target) for node in side.surveys if node.clock]
        self._lead_ms = min((clock.least_ms for clock in clocks), default=0)

    def now_ms(self) -> int:
        """Return the Unix time by the slowest clock. By one that is ahead, missing keys would pass as expired."""
        return unix_ms() + self._lead_ms

    def mismatch(self, source: State, target: State, now_ms: int) -> Mismatch | None:
        return mismatch_of(source, target, now_ms, is_replicated=self.is_replicated)

    def catch_up(self) -> None:
        """Wait until a side that replicates the other has all of its earlier writes."""

    def read(self, database: int, keys: Sequence[bytes]) -> Look:
        source, target = read_both(self.source, self.target, database, keys)
        if not (self.target.has_new_writes() and self.source.has_new_writes()):
            return Look(source, target)
        next_source, next_target = read_both(self.source, self.target, database, keys)
        return Look(next_source, next_target, self._changed(source, next_source) | self._changed(target, next_target))

    def _changed(self, before: States, after: States) -> set[bytes]:
        """Return the keys that have changed on one side. Two dumps of one value can differ, as during a rehash."""
        now_ms = self.now_ms()
        return {key for key, old in before.items() if old != after[key] and self.mismatch(old, after[key], now_ms)}


class ReplicatedPair(Pair):
    """A master and its replica, or two replicas of one master. Their moments are replication offsets."""

    is_replicated = True

    def __init__(self, context: Context, source: Node, target: Node) -> None:
        super().__init__(source, target)
        self._context = context
        self._first, self._second = (target, source) if target.is_master else (source, target)

    def catch_up(self) -> None:
        offsets = {node: node.offset() for node in (self._first, self._second)}
        behind, wanted = min(offsets, key=offsets.__getitem__), max(offsets.values())
        if not (self.lagging or self._context.wait_until(lambda: behind.offset() >= wanted, CATCH_UP_MS, _POLL_MS)):
            self.lagging.append(behind.name)

    def read(self, database: int, keys: Sequence[bytes]) -> Look:
        """Read the second node between two reads of the first. One read is enough if both were at the same offset."""
        before = after = self._first.read_with_offsets(database, keys)
        copy = self._read_from(before.last_offset, self._second, database, keys)
        if not copy.is_at_offset_of(before):
            after = self._read_from(copy.last_offset, self._first, database, keys)
        changing = () if copy.is_at_offset_of(after) else self._changed(before.states, after.states)
        source, target = (after, copy) if self._first is self.source else (copy, after)
        return Look(source.states, target.states, changing)

    def _read_from(self, offset: int, node: Node, database: int, keys: Sequence[bytes]) -> Reading:
        """Read a node until it has reached an offset. With pauses, it would always be past that offset already."""
        reading = node.read_with_offsets(database, keys)

        def has_reached() -> bool:
            nonlocal reading
            if reading.first_offset < offset:
                reading = node.read_with_offsets(database, keys)
            return reading.first_offset >= offset

        if not (self.lagging or self._context.wait_until(has_reached, CATCH_UP_MS, 0)):
            self.lagging.append(node.name)
        return reading


def pair_of(context: Context, source: Servers | Backup, target: Servers | Backup) -> Pair:
    """Return the kind of pair that two sides form."""
    if isinstance(source, Servers) and isinstance(target, Servers) and len(source.surveys) == len(target.surveys) == 1:
        one, other = source.surveys[0].info, target.surveys[0].info
        if one.get("master_replid") == other.get("master_replid") and {one["role"], other["role"]} != {"master"}:
            return ReplicatedPair(context, source.only_node(), target.only_node())
    return Pair(source, target)
