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

import heapq
from bisect import bisect_left
from collections.abc import Callable, Iterator
from operator import attrgetter
from typing import Final

from cluster.keyspace.reclaim import LARGE, RECLAIMER
from cluster.keyspace.stream_ids import MAX_ID, StreamId
from cluster.keyspace.strings import INT64_MAX

ENTRIES_READ_UNKNOWN: Final = -1
"""SCG_INVALID_ENTRIES_READ."""

NEVER_ACTIVE: Final = -1
RELEASED: Final = b"hashslot:released"
_RANKS_END: Final = 500_000_000_000
"""Values below this are ranks of released entries, and others are delivery times. As a time, it lies in 1985."""

BLOCK_ENTRIES: Final = 1024
_entry_id: Final = attrgetter("entry_id")
_OUTDATED_AGES_ALLOWED: Final = 64
_GROUP_BYTES: Final = 450
_CONSUMER_BYTES: Final = 350
_AGE_BYTES: Final = 64
_PENDING_BYTES: Final = 165
"""The average memory of each object, including its entries in dicts and lists."""


def valid_entries_read(count: int) -> int:
    """Return a group's counter, or ENTRIES_READ_UNKNOWN if XGROUP could not carry it to a replica."""
    return count if 0 <= count <= INT64_MAX else ENTRIES_READ_UNKNOWN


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

    __slots__ = ("_count", "_entries", "_ids", "_last_ids")

    def __init__(self) -> None:
        self._entries: list[list[Pending]] = []
        self._ids: list[list[StreamId]] = []
        self._last_ids: list[StreamId] = []
        """The greatest id of each block."""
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
        if not last_ids:
            self._entries.append([])
            self._ids.append([])
            last_ids.append(-1)
        if entry_id > last_ids[-1]:
            block = len(last_ids) - 1
            position, last_ids[block] = len(self._ids[block]), entry_id
        else:
            block = bisect_left(last_ids, entry_id)
            position = bisect_left(self._ids[block], entry_id)
        entries, ids = self._entries[block], self._ids[block]
        if position < len(ids) and ids[position] == entry_id:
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
            del self._entries[block], self._ids[block], last_ids[block]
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
        self.consumers: dict[bytes, Consumer] = {}
        self.consumer_changes = 0
        """Number of consumers that were added or removed."""
        self._name_bytes = 0
        self._by_age: list[tuple[int, StreamId]] | None = None
        """A heap of delivery times and ids, which may be outdated. None until :meth:`oldest` needs it."""
        self._next_rank = -1
        """The rank of the next released entry; -1 if it is unknown."""

    def add_consumer(self, name: bytes, now_ms: int) -> Consumer:
        """Create a consumer and return it."""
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
            pending.delivered_ms = now_ms
            pending.delivery_count = 1
            self.hand_over(pending, consumer)
        if self._by_age is not None:
            self.set_time(pending, now_ms)
        return pending

    def set_time(self, pending: Pending, delivered_ms: int) -> None:
        """Set the delivery time of a pending entry."""
        pending.delivered_ms = delivered_ms
        if self._next_rank >= 0 and pending.is_released():
            self._next_rank = max(self._next_rank, delivered_ms + 1)
        by_age = self._by_age
        if by_age is not None:
            heapq.heappush(by_age, (delivered_ms, pending.entry_id))
            if len(by_age) > 2 * len(self.pending) + _OUTDATED_AGES_ALLOWED:
                self._by_age = None

    def count_delivery(self, pending: Pending) -> None:
        """Increment the delivery count. It stops at the greatest count that XCLAIM can carry to a replica."""
        if pending.delivery_count < INT64_MAX:
            pending.delivery_count += 1

    def oldest(self, exists: Callable[[StreamId], bool]) -> Pending | None:
        """Return the pending entry with the earliest delivery, among those that exist in the stream."""
        by_age = self._by_age
        if by_age is None:
            by_age = self._by_age = [(each.delivered_ms, each.entry_id) for each in self.pending.ascending()]
            heapq.heapify(by_age)
        while by_age:
            delivered_ms, entry_id = by_age[0]
            pending = self.pending.get(entry_id)
            if pending is not None and pending.delivered_ms == delivered_ms and exists(entry_id):
                return pending
            heapq.heappop(by_age)
        return None

    def take_idle(self, exists: Callable[[StreamId], bool], latest_ms: int, most: int) -> list[Pending]:
        """Return at most ``most`` (0: all) entries that were delivered until ``latest_ms``, the oldest first.

        The caller must then call :meth:`set_time` for each of them.
        """
        found: list[Pending] = []
        while not most or len(found) < most:
            pending = self.oldest(exists)
            if pending is None or pending.delivered_ms > latest_ms:
                break
            assert self._by_age is not None
            heapq.heappop(self._by_age)
            if not found or found[-1] is not pending:  # Two deliveries in one millisecond leave equal items.
                found.append(pending)
        return found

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
        """Return an independent copy."""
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
        """Return the memory that the group needs."""
        consumers = _CONSUMER_BYTES * len(self.consumers) + self._name_bytes
        ages = 0 if self._by_age is None else _AGE_BYTES * len(self._by_age)
        return _GROUP_BYTES + consumers + ages + _PENDING_BYTES * len(self.pending)
