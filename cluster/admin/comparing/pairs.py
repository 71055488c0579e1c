"""Reads a key on two sides so that both states belong to one moment, although clients keep writing.

The rule *same moment* prevents a false "equal". For example, replica B lacks one increment of a counter on master A.
A read finds 7 on A, a client increments the counter, and the next read finds 7 on B. That match proves nothing.

Two states belong to one moment if a side had no write between the reads, or if further reads find the key unchanged.
Only replication offsets show which writes are still on their way. Without them, a match proves less: the sides were
equal at one moment.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, NamedTuple, TypeAlias

from cluster.admin.cli_context import Context
from cluster.admin.comparing.sides import Backup, Node, Reading, Servers, Side, read_both
from cluster.admin.comparing.states import State, States, mismatch_of
from cluster.admin.loading.equality import Mismatch, is_same_deadline
from cluster.admin.loading.key_loader import BATCH_BYTES
from cluster.base.clock import unix_ms

CATCH_UP_MS: Final = 30_000
_POLL_MS: Final = 2
_WAITING_BATCHES_MAX: Final = 16
_WAITING_BYTES_MAX: Final = _WAITING_BATCHES_MAX * BATCH_BYTES

Batch: TypeAlias = tuple[int, Sequence[bytes]]
"""A database, and keys in it."""


class Look(NamedTuple):
    """The states of some keys on both sides."""

    database: int
    source: States
    target: States
    changing: Collection[bytes] = ()
    """The keys whose two states may belong to different moments."""


class _Waiting(NamedTuple):
    """A batch that has been read on the first node of a replicated pair."""

    database: int
    reading: Reading
    size_bytes: int


def _is_full(waiting: Collection[_Waiting]) -> bool:
    return len(waiting) >= _WAITING_BATCHES_MAX or sum(batch.size_bytes for batch in waiting) >= _WAITING_BYTES_MAX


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

    def looks(self, batches: Iterable[Batch], *, rereads: bool = False) -> Iterator[Look]:
        """Read each batch on both sides. With ``rereads``, a replica that lags is read again and again, not polled."""
        for database, keys in batches:
            source, target = read_both(self.source, self.target, database, keys)
            if self.target.has_new_writes() and self.source.has_new_writes():
                sources, targets = read_both(self.source, self.target, database, keys)
                yield Look(database, sources, targets, _changed(source, sources) | _changed(target, targets))
            else:
                yield Look(database, source, target)


class ReplicatedPair(Pair):
    """A master and its replica, or two replicas of one master. Their moments are replication offsets."""

    is_replicated = True

    def __init__(self, context: Context, source: Node, target: Node) -> None:
        super().__init__(source, target)
        self._context = context
        self._second, self._first = sorted((source, target), key=lambda node: (node.is_master, node.offset()))

    def catch_up(self) -> None:
        offsets = {node: node.offset() for node in (self._first, self._second)}
        self._wait_for(min(offsets, key=offsets.__getitem__), max(offsets.values()))

    def _wait_for(self, node: Node, offset: int) -> None:
        if not (self.lagging or self._context.wait_until(lambda: node.offset() >= offset, CATCH_UP_MS, _POLL_MS)):
            self.lagging.append(node.name)

    def looks(self, batches: Iterable[Batch], *, rereads: bool = False) -> Iterator[Look]:
        """Read each batch on both sides. While the second node lags, the first one is read ahead."""
        waiting = deque[_Waiting]()
        for database, keys in batches:
            reached = self._second.offset() if waiting else 0
            while waiting and (waiting[0].reading.last_offset <= reached or _is_full(waiting)):
                yield self._finish(waiting.popleft(), rereads)
            reading = self._first.read_with_offsets(database, keys)
            waiting.append(_Waiting(database, reading, sum(len(state[0] or b"") for state in reading.states.values())))
        while waiting:
            yield self._finish(waiting.popleft(), rereads)

    def _finish(self, batch: _Waiting, rereads: bool) -> Look:
        """Read the second node, and then the first one again, unless both were at the same offset."""
        before = after = batch.reading
        between = self._read_from(before.last_offset, self._second, batch, rereads)
        if not between.is_at_offset_of(before):
            after = self._read_from(between.last_offset, self._first, batch, rereads)
        changing = () if between.is_at_offset_of(after) else _changed(before.states, after.states)
        source, target = (after, between) if self._first is self.source else (between, after)
        return Look(batch.database, source.states, target.states, changing)

    def _read_from(self, offset: int, node: Node, batch: _Waiting, rereads: bool) -> Reading:
        """Read a node once it has reached an offset.

        A hot key matches only if the read lands exactly on that offset, which is unlikely after a pause.
        """
        database, keys = batch.database, list(batch.reading.states)
        if not rereads:
            self._wait_for(node, offset)
        reading = node.read_with_offsets(database, keys)

        def has_reached() -> bool:
            nonlocal reading
            if reading.first_offset < offset:
                reading = node.read_with_offsets(database, keys)
            return reading.first_offset >= offset

        if not (self.lagging or self._context.wait_until(has_reached, CATCH_UP_MS, 0)):
            self.lagging.append(node.name)
        return reading


def _changed(before: States, after: States) -> set[bytes]:
    """Return the keys that may have changed on one side.

    Two dumps of one value can differ, as during a rehash, which only costs another look. Before Redis 7.0, two reads of
    an expiry time usually differ, so that needs a tolerance.
    """
    return {
        key
        for key, old in before.items()
        if old != (new := after[key]) and (old[0] != new[0] or not is_same_deadline(old[1], new[1]))
    }


def pair_of(context: Context, source: Servers | Backup, target: Servers | Backup) -> Pair:
    """Return the kind of pair that two sides form."""
    if isinstance(source, Servers) and isinstance(target, Servers) and len(source.surveys) == len(target.surveys) == 1:
        one, other = source.surveys[0].info, target.surveys[0].info
        if one.get("master_replid") == other.get("master_replid") and {one["role"], other["role"]} != {"master"}:
            return ReplicatedPair(context, source.only_node(), target.only_node())
    return Pair(source, target)
