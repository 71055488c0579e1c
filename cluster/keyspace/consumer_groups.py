"""Consumer groups of a stream: how far each group has read, and which deliveries are not acknowledged yet.

Role        A :class:`Group` has a :class:`Pending` for each entry that was delivered and not acknowledged. The consumer
            that got the entry last refers to the same object. Both keep these objects in a :class:`PendingList`, by
            entry id.
Invariants  Each pending entry of a group is in the list of exactly one consumer of the group, as the same object. A
            consumer's list contains nothing else.
            A pending entry stores the name of its consumer, not the consumer. A group thus has no reference cycles and
            is freed with its last reference.
Source      stream.h and t_stream.c of Redis 7.0.15.
Units       ``*_ms``: Unix milliseconds.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import Final

import attrs

from cluster.keyspace.reclaim import LARGE, RECLAIMER
from cluster.keyspace.stream_ids import StreamId

ENTRIES_READ_UNKNOWN: Final = -1
"""SCG_INVALID_ENTRIES_READ."""

NEVER_ACTIVE: Final = -1

_STALE_ALWAYS_ALLOWED: Final = 64
_GROUP_BYTES: Final = 450
_CONSUMER_BYTES: Final = 350
_PENDING_BYTES: Final = 210
"""The memory of each, with its places in dicts and lists, on average."""


class Pending:
    """The delivery of an entry that has not been acknowledged."""

    __slots__ = ("delivered_ms", "delivery_count", "owner")

    def __init__(self, owner: bytes, delivered_ms: int, delivery_count: int = 1) -> None:
        self.owner = owner
        """The consumer's name."""
        self.delivered_ms = delivered_ms
        self.delivery_count = delivery_count


class PendingList:
    """A collection of pending entries, by id and in the order of their ids.

    ``_order`` may contain ids of removed entries. Iteration skips them, and they are deleted when they are as many as
    the others. Most acknowledgements remove the first entry; ``_first`` lets later calls start behind it.
    """

    __slots__ = ("_first", "_order", "entries")

    def __init__(self) -> None:
        self.entries: dict[StreamId, Pending] = {}
        self._order: list[StreamId] = []
        self._first = 0
        """The position in ``_order`` before which all ids are removed."""

    @classmethod
    def of(cls, entries: dict[StreamId, Pending]) -> PendingList:
        """Create a list from entries in any order."""
        pending = cls()
        pending.entries = entries
        pending._order = sorted(entries)
        return pending

    def __del__(self) -> None:
        if len(self.entries) > LARGE:
            RECLAIMER.free_later(self.entries, size_bytes=_PENDING_BYTES * len(self.entries))
            RECLAIMER.free_later(self._order)

    def __len__(self) -> int:
        return len(self.entries)

    def add(self, entry_id: StreamId, pending: Pending) -> None:
        """Add an entry that is not in the list."""
        self.entries[entry_id] = pending
        order = self._order
        if not order or entry_id > order[-1]:
            order.append(entry_id)
            return
        place = bisect_left(order, entry_id)
        if order[place] != entry_id:
            order.insert(place, entry_id)
        self._first = min(self._first, place)

    def remove(self, entry_id: StreamId) -> Pending | None:
        """Remove and return an entry; return None if it is not in the list."""
        pending = self.entries.pop(entry_id, None)
        if pending is not None and len(self._order) > 2 * len(self.entries) + _STALE_ALWAYS_ALLOWED:
            self._order = [each for each in self._order if each in self.entries]
            self._first = 0
        return pending

    def first(self) -> StreamId:
        """Return the smallest id. The list must not be empty."""
        return next(self.ascending())

    def last(self) -> StreamId:
        """Return the greatest id. The list must not be empty."""
        order = self._order
        while order[-1] not in self.entries:
            order.pop()
        return order[-1]

    def ascending(self, start: StreamId = 0) -> Iterator[StreamId]:
        """Yield the ids from ``start`` on. Entries may be removed meanwhile, but not added."""
        order, entries = self._order, self.entries
        first = self._first
        while first < len(order) and order[first] not in entries:
            first += 1
        self._first = first
        for place in range(max(first, bisect_left(order, start, first)), len(order)):
            entry_id = order[place]
            if entry_id in entries:
                yield entry_id


@attrs.define(eq=False)
class Consumer:
    """A consumer of a group."""

    name: bytes
    seen_ms: int
    pending: PendingList = attrs.field(factory=PendingList)
    active_ms: int = NEVER_ACTIVE
    """The time at which the consumer last got a pending entry."""


@attrs.define(eq=False)
class Group:
    """A group of consumers that share the entries of a stream."""

    last_id: StreamId
    """The greatest delivered id. The special id ``>`` means all entries after it."""
    entries_read: int = ENTRIES_READ_UNKNOWN
    """Number of all entries ever added up to ``last_id``."""
    pending: PendingList = attrs.field(factory=PendingList)
    consumers: dict[bytes, Consumer] = attrs.field(factory=dict)
    _name_bytes: int = attrs.field(default=0, init=False)

    def add_consumer(self, name: bytes, now_ms: int) -> Consumer:
        """Create a consumer and return it."""
        consumer = self.consumers[name] = Consumer(name, now_ms)
        self._name_bytes += len(name)
        return consumer

    def remove_consumer(self, consumer: Consumer) -> int:
        """Remove a consumer with its pending entries; return their number."""
        for entry_id in consumer.pending.entries:
            self.pending.remove(entry_id)
        del self.consumers[consumer.name]
        self._name_bytes -= len(consumer.name)
        return len(consumer.pending)

    def deliver(self, entry_id: StreamId, consumer: Consumer, now_ms: int) -> Pending:
        """Deliver an entry to a consumer. A pending entry moves to this consumer and counts as delivered once."""
        pending = self.pending.entries.get(entry_id)
        if pending is None:
            pending = Pending(consumer.name, now_ms)
            self.pending.add(entry_id, pending)
            consumer.pending.add(entry_id, pending)
        else:
            pending.delivered_ms = now_ms
            pending.delivery_count = 1
            self.hand_over(entry_id, pending, consumer)
        return pending

    def hand_over(self, entry_id: StreamId, pending: Pending, consumer: Consumer) -> None:
        """Move a pending entry to another consumer."""
        if pending.owner != consumer.name:
            self.consumers[pending.owner].pending.remove(entry_id)
            pending.owner = consumer.name
            consumer.pending.add(entry_id, pending)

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
        for entry_id in self.pending.ascending():
            pending = self.pending.entries[entry_id]
            consumer = other.consumers[pending.owner]
            copied = Pending(consumer.name, pending.delivered_ms, pending.delivery_count)
            other.pending.add(entry_id, copied)
            consumer.pending.add(entry_id, copied)
        return other

    def memory_bytes(self) -> int:
        """Return the memory that the group needs."""
        consumers = _CONSUMER_BYTES * len(self.consumers) + self._name_bytes
        return _GROUP_BYTES + consumers + _PENDING_BYTES * len(self.pending.entries)
