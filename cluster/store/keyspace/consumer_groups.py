"""Consumer groups of a stream: how far each group has read, and which deliveries are not acknowledged yet.

A :class:`Group` has a :class:`Pending` for each entry that was delivered and not acknowledged. The consumer that got
the entry last refers to the same object. Both keep these objects in a :class:`PendingList`, by entry id.

Each pending entry of a group is in the list of exactly one consumer of the group, as the same object. A consumer's list
contains nothing else. A pending entry stores the name of its consumer, not the consumer. A group thus has no reference
cycles and is freed with its last reference.

An entry that XNACK released has no consumer in Redis 8.8. Here it belongs to the consumer RELEASED, which replies hide,
so that the formats of Redis 7.0 carry it. Its delivery time is its rank among such entries. An entry of that consumer
with a real delivery time belongs to a client that uses the same name.

Source: stream.h and t_stream.c of Redis 7.0.15. Units: ``*_ms``: Unix milliseconds.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from operator import attrgetter
from typing import Final

from cluster.store.keyspace.block_dict import GrowingDict, with_room
from cluster.store.keyspace.reclaim import LARGE, RECLAIMER
from cluster.store.keyspace.stream_ids import MAX_ID, StreamId
from cluster.store.keyspace.strings import INT64_MAX, as_int64

ENTRIES_READ_UNKNOWN: Final = -1
"""SCG_INVALID_ENTRIES_READ."""

NEVER_ACTIVE: Final = -1
RELEASED: Final = b"hashslot:released"
_RANKS_END: Final = 500_000_000_000
"""Values below this are ranks of released entries, and others are delivery times. As a time, it lies in 1985."""

BLOCK_ENTRIES: Final = 1024
_entry_id: Final = attrgetter("entry_id")
_delivered_ms: Final = attrgetter("delivered_ms")
_age: Final = attrgetter("delivered_ms", "entry_id")
_GROUP_BYTES: Final = 450
_CONSUMER_BYTES: Final = 350
_PENDING_BYTES: Final = 165
"""The average memory of each object, including its entries in dicts and lists."""


def valid_entries_read(count: int) -> int:
    """Return a group's counter, or ENTRIES_READ_UNKNOWN if XGROUP could not carry it to a replica."""
    return count if 0 <= count == as_int64(count) else ENTRIES_READ_UNKNOWN


class Pending:
    """The delivery of an entry that has not been acknowledged."""

    __slots__ = ("delivered_ms", "delivery_count", "entry_id", "owner")

    def __init__(self, entry_id: StreamId, owner: bytes, delivered_ms: int, delivery_count: int = 1) -> None:
        self.entry_id = entry_id
        self.owner = owner
        """The consumer's name."""
        self.delivered_ms = delivered_ms
        self.delivery_count = delivery_count

    def is_idle(self, least_idle_ms: int, now_ms: int) -> bool:
        """Return whether XCLAIM may take the entry."""
        return not least_idle_ms or now_ms - self.delivered_ms >= least_idle_ms or self.is_released()

    def is_released(self) -> bool:
        """Return whether XNACK has released the entry."""
        return self.owner == RELEASED and self.delivered_ms < _RANKS_END


class PendingList:
    """Pending entries in the order of their ids. Bisection finds an id, because ids collide in a dict.

    The entries are kept in blocks, none of which is empty, so that no change moves more than one block's entries.
    """

    __slots__ = ("_count", "_earliest_ms", "_entries", "_ids", "_last_ids")

    def __init__(self) -> None:
        self._entries: list[list[Pending]] = []
        self._ids: list[list[StreamId]] = []
        self._last_ids: list[StreamId] = []
        """The greatest id of each block."""
        self._earliest_ms: list[int] = []
        """For each block, a time before which none of its entries was delivered, except those deleted from the stream.
        It is valid only in the list of a group."""
        self._count = 0

    @classmethod
    def of(cls, entries: list[Pending]) -> PendingList:
        """Create a list from entries in any order. Of entries with the same id, only one is kept."""
        pending = cls()
        for entry in sorted(entries, key=_entry_id):
            pending.add(entry)
        return pending

    def __del__(self) -> None:
        if self._count > LARGE:
            RECLAIMER.free_later(self._entries, size_bytes=_PENDING_BYTES * self._count)
            RECLAIMER.free_later(self._ids)

    def __len__(self) -> int:
        return self._count

    def get(self, entry_id: StreamId) -> Pending | None:
        if not self._count or entry_id > self._last_ids[-1]:
            return None
        block = bisect_left(self._last_ids, entry_id)
        pending = self._entries[block][bisect_left(self._ids[block], entry_id)]
        return pending if pending.entry_id == entry_id else None

    def add(self, pending: Pending) -> None:
        """Add an entry, or replace the entry with the same id."""
        entry_id, last_ids = pending.entry_id, self._last_ids
        if last_ids and entry_id <= last_ids[-1]:
            self._insert(pending)
            return
        if last_ids and len(self._ids[-1]) < BLOCK_ENTRIES:
            self._entries[-1].append(pending)
            self._ids[-1].append(entry_id)
            last_ids[-1] = entry_id
            if pending.delivered_ms < self._earliest_ms[-1]:  # noqa: PLR1730  (``min`` would slow each delivery.)
                self._earliest_ms[-1] = pending.delivered_ms
        else:
            self._entries.append([pending])
            self._ids.append([entry_id])
            self._earliest_ms.append(pending.delivered_ms)
            last_ids.append(entry_id)
        self._count += 1

    def _insert(self, pending: Pending) -> None:
        """Add or replace an entry whose id is not above the greatest. A block that becomes too large is split."""
        entry_id, last_ids = pending.entry_id, self._last_ids
        block = bisect_left(last_ids, entry_id)
        entries, ids = self._entries[block], self._ids[block]
        position = bisect_left(ids, entry_id)
        self._earliest_ms[block] = min(self._earliest_ms[block], pending.delivered_ms)
        if ids[position] == entry_id:
            entries[position] = pending
            return
        entries.insert(position, pending)
        ids.insert(position, entry_id)
        self._count += 1
        if len(ids) > BLOCK_ENTRIES:
            half = len(ids) // 2
            self._entries[block : block + 1] = [entries[:half], entries[half:]]
            self._ids[block : block + 1] = [ids[:half], ids[half:]]
            last_ids.insert(block, ids[half - 1])
            self._earliest_ms[block : block + 1] = [
                min(map(_delivered_ms, part)) for part in self._entries[block : block + 2]
            ]

    def remove(self, entry_id: StreamId) -> Pending | None:
        """Remove and return an entry; return None if it is not in the list."""
        last_ids = self._last_ids
        if not last_ids or entry_id > last_ids[-1]:
            return None
        block = 0 if entry_id <= last_ids[0] else bisect_left(last_ids, entry_id)
        ids = self._ids[block]
        position = 0 if entry_id == ids[0] else bisect_left(ids, entry_id)
        if ids[position] != entry_id:
            return None
        ids.pop(position)
        pending = self._entries[block].pop(position)
        self._count -= 1
        if ids:
            last_ids[block] = ids[-1]
        else:
            del self._entries[block], self._ids[block], self._earliest_ms[block], last_ids[block]
        return pending

    def first(self) -> StreamId:
        """Return the smallest id. The list must not be empty."""
        return self._ids[0][0]

    def last(self) -> StreamId:
        """Return the greatest id. The list must not be empty."""
        return self._last_ids[-1]

    def ascending(self, start: StreamId = 0, end: StreamId = MAX_ID) -> Iterator[Pending]:
        """Yield the entries with ids from ``start`` to ``end``. Entries may be removed meanwhile, but not added."""
        while self._count and start <= self._last_ids[-1]:
            block, count = bisect_left(self._last_ids, start), self._count
            entries = self._entries[block]
            for position in range(bisect_left(self._ids[block], start), len(entries)):
                pending = entries[position]
                if pending.entry_id > end:
                    return
                yield pending
                if self._count != count:  # The positions have changed.
                    break
            start = pending.entry_id + 1

    def set_time(self, pending: Pending, delivered_ms: int) -> None:
        """Set the delivery time of an entry of this list."""
        block = bisect_left(self._last_ids, pending.entry_id)
        self._earliest_ms[block] = min(self._earliest_ms[block], delivered_ms)
        pending.delivered_ms = delivered_ms

    def oldest(self, exists: Callable[[StreamId], bool], latest_ms: int, most: int) -> list[Pending]:
        """Return at most ``most`` (0: all) entries that exist in the stream and were delivered until ``latest_ms``.

        They are in the order of their delivery times, and of their ids where these are equal. Only the blocks that may
        have such an entry are read.
        """
        earliest_ms = self._earliest_ms
        found: list[Pending] = []
        if min(earliest_ms, default=latest_ms) > latest_ms:
            return found
        end = (latest_ms, MAX_ID)
        for block in sorted(range(len(earliest_ms)), key=earliest_ms.__getitem__):
            if (earliest_ms[block], self._ids[block][0]) > end:
                break
            found += self._oldest_of_block(block, exists, end, most)
            if 0 < most <= len(found):
                found = sorted(found, key=_age)[:most]
                end = _age(found[-1])
        return sorted(found, key=_age)

    def _oldest_of_block(
        self, block: int, exists: Callable[[StreamId], bool], end: tuple[int, StreamId], most: int
    ) -> list[Pending]:
        """Return a block's entries up to a delivery time and id, as :meth:`oldest` does. Update its earliest time."""
        found: list[Pending] = []
        earliest_ms = INT64_MAX
        for pending in sorted(self._entries[block], key=_delivered_ms):
            if (pending.delivered_ms, pending.entry_id) > end or 0 < most == len(found):
                earliest_ms = pending.delivered_ms
                break
            if exists(pending.entry_id):
                found.append(pending)
        self._earliest_ms[block] = found[0].delivered_ms if found else earliest_ms
        return found


class Consumer:
    """A consumer of a group."""

    def __init__(self, name: bytes, seen_ms: int) -> None:
        self.name = name
        self.seen_ms = seen_ms
        self.pending = PendingList()
        self.active_ms: int = NEVER_ACTIVE
        """The time at which the consumer last got a pending entry."""

    def is_hidden(self) -> bool:
        """Return whether this is the internal consumer that owns released entries, judging by its first entry."""
        if self.name != RELEASED:
            return False
        for pending in self.pending.ascending():
            return pending.is_released()
        return True


class Group:
    """A group of consumers that share the entries of a stream."""

    def __init__(self, last_id: StreamId, entries_read: int = ENTRIES_READ_UNKNOWN) -> None:
        self.last_id = last_id
        """The greatest delivered id. The special id ``>`` means all entries after it."""
        self.entries_read = entries_read
        """Number of all entries ever added up to ``last_id``."""
        self.pending = PendingList()
        self.consumers: GrowingDict[bytes, Consumer] = {}
        self.consumer_changes = 0
        """Number of consumers that were added or removed."""
        self._name_bytes = 0
        self._next_rank = -1
        """The rank of the next released entry; -1 if it is unknown."""

    def add_consumer(self, name: bytes, now_ms: int) -> Consumer:
        self.consumers = with_room(self.consumers)
        consumer = self.consumers[name] = Consumer(name, now_ms)
        self._name_bytes += len(name)
        self.consumer_changes += 1
        return consumer

    def remove_consumer(self, consumer: Consumer) -> int:
        """Remove a consumer with its pending entries; return their number."""
        for pending in consumer.pending.ascending():
            self.pending.remove(pending.entry_id)
        del self.consumers[consumer.name]
        self._name_bytes -= len(consumer.name)
        self.consumer_changes += 1
        return len(consumer.pending)

    def deliver(self, entry_id: StreamId, consumer: Consumer, now_ms: int) -> Pending:
        """Deliver an entry to a consumer. A pending entry moves to this consumer and counts as delivered once."""
        pending = self.pending.get(entry_id)
        if pending is None:
            pending = Pending(entry_id, consumer.name, now_ms)
            self.pending.add(pending)
            consumer.pending.add(pending)
        else:
            pending.delivery_count = 1
            self.hand_over(pending, consumer)
            self.set_time(pending, now_ms)
        return pending

    def set_time(self, pending: Pending, delivered_ms: int) -> None:
        self.pending.set_time(pending, delivered_ms)
        if self._next_rank >= 0 and pending.is_released():
            self._next_rank = max(self._next_rank, delivered_ms + 1)

    def count_delivery(self, pending: Pending) -> None:
        """Increment the delivery count. It stops at the greatest count that XCLAIM can carry to a replica."""
        if pending.delivery_count < INT64_MAX:
            pending.delivery_count += 1

    def release(self, entry_id: StreamId, delivery_count: int) -> Pending:
        """Make an entry the last of the released ones, whether it was pending or not."""
        released = self.consumers.get(RELEASED)
        if released is None:
            released = self.add_consumer(RELEASED, 0)
        if self._next_rank < 0:
            ranks = [each.delivered_ms for each in released.pending.ascending() if each.is_released()]
            self._next_rank = max(ranks, default=-1) + 1
        rank = self._next_rank
        pending = self.deliver(entry_id, released, rank)
        pending.delivery_count = delivery_count
        self._next_rank = rank + 1
        return pending

    def hand_over(self, pending: Pending, consumer: Consumer) -> None:
        """Move a pending entry to another consumer."""
        if pending.owner != consumer.name:
            self.consumers[pending.owner].pending.remove(pending.entry_id)
            pending.owner = consumer.name
            consumer.pending.add(pending)

    def forget(self, entry_id: StreamId) -> bool:
        """Remove an acknowledged or deleted entry from the pending entries; return False if it was not there."""
        pending = self.pending.remove(entry_id)
        if pending is None:
            return False
        self.consumers[pending.owner].pending.remove(entry_id)
        return True

    def copy(self) -> Group:
        other = Group(self.last_id, self.entries_read)
        for name, consumer in self.consumers.items():
            other.add_consumer(name, consumer.seen_ms).active_ms = consumer.active_ms
        for pending in self.pending.ascending():
            consumer = other.consumers[pending.owner]
            copied = Pending(pending.entry_id, consumer.name, pending.delivered_ms, pending.delivery_count)
            other.pending.add(copied)
            consumer.pending.add(copied)
        return other

    def memory_bytes(self) -> int:
        consumers = _CONSUMER_BYTES * len(self.consumers) + self._name_bytes
        return _GROUP_BYTES + consumers + _PENDING_BYTES * len(self.pending)
