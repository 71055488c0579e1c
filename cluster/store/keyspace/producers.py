"""Idempotent producers of a stream (XADD with IDMP): which message became which entry.

The state is a consumer group named PRODUCERS_GROUP, which XINFO hides. Files, payloads and replicas of Redis 7.0
therefore carry it. The group has read every possible id and has no pending entries. Any other group with that name
belongs to a client. Each consumer's name encodes either a record,
``<entry id> <length of producer> <producer><message>``, or the stream's own limits,
``limits <seconds> <records of a producer>``. Other names mean nothing. A long name of a producer is replaced by its
hash, because each record repeats the name.

The group is authoritative. :class:`Producers` is an index, which is built again after others change the group.
"""

from __future__ import annotations

import hashlib
import re
from collections import OrderedDict
from typing import Final

from cluster.store.keyspace.block_dict import GrowingDict, with_room
from cluster.store.keyspace.consumer_groups import Group
from cluster.store.keyspace.linked_dict import LinkedDict
from cluster.store.keyspace.stream_ids import MAX_ID, MAX_PART, StreamId, make_id

PRODUCERS_GROUP: Final = b"hashslot:producers"

Limits = tuple[int, int]
"""How many seconds a record stays valid, and how many records a producer may have."""
DEFAULT_LIMITS: Final[Limits] = (100, 100)
MOST_SECONDS: Final = 86_400
MOST_RECORDS: Final = 10_000

_RECORD: Final = re.compile(rb"(\d{1,20})-(\d{1,20}) (\d{1,10}) ").match
_LIMITS: Final = re.compile(rb"limits ([1-9]\d{0,19}) ([1-9]\d{0,19})").fullmatch
_LONGEST_PRODUCER: Final = 64
_RECORD_BYTES: Final = 400
"""The memory of a record in the index, on average."""
_EXPIRED_AT_ONCE: Final = 16
"""One new record removes at most so many expired ones, so that no command takes long."""


def new_producers_group() -> Group:
    """Return the group of a stream without records."""
    return Group(MAX_ID)


def holds_records(name: bytes, group: Group) -> bool:
    """Return whether a group is that of the producers, and not a client's."""
    return name == PRODUCERS_GROUP and group.last_id == MAX_ID and not len(group.pending)


def short_producer(producer: bytes) -> bytes:
    """Return the shortened producer name that records use. Shortening is idempotent."""
    return producer if len(producer) <= _LONGEST_PRODUCER else hashlib.blake2b(producer, digest_size=32).digest()


def record_name(producer: bytes, message: bytes, entry_id: StreamId) -> bytes:
    """Return the name of the consumer that stands for a record. ``producer`` is a short name."""
    return b"%d-%d %d %b%b" % (entry_id >> 64, entry_id & MAX_PART, len(producer), producer, message)


def limits_name(limits: Limits) -> bytes:
    """Return the name of the consumer that stands for a stream's limits."""
    return b"limits %d %d" % limits


class ProducedEntry:
    """The stream entry that was added for a producer's message."""

    __slots__ = ("entry_id", "message", "name", "producer")

    def __init__(self, name: bytes, producer: bytes, message: bytes, entry_id: StreamId) -> None:
        self.name = name
        self.producer = producer
        self.message = message
        self.entry_id = entry_id

    def has_expired(self, limits: Limits, now_ms: int) -> bool:
        """Return whether the record is too old. Its age is that of the entry's id."""
        return (self.entry_id >> 64) + limits[0] * 1000 <= now_ms


def _parse_record(name: bytes) -> ProducedEntry | None:
    found = _RECORD(name)
    if found is None or max(int(found[1]), int(found[2])) > MAX_PART:
        return None
    middle = found.end() + int(found[3])
    return ProducedEntry(name, name[found.end() : middle], name[middle:], make_id(int(found[1]), int(found[2])))


class Producers:
    """An index of the records in a group. Its methods take the short names of producers."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._seen_changes = group.consumer_changes
        self.limits: Limits | None = None
        """The stream's own limits. None: the settings apply."""
        self._records: LinkedDict[ProducedEntry] = LinkedDict()
        """All records by name, the oldest first."""
        self._by_producer: GrowingDict[bytes, OrderedDict[bytes, ProducedEntry]] = {}
        """The records of each producer by message, the oldest first."""
        records: list[ProducedEntry] = []
        for name in group.consumers:
            record, limits = _parse_record(name), _LIMITS(name)
            if record is not None:
                records.append(record)
            elif limits is not None:
                self.limits = int(limits[1]), int(limits[2])
        for record in sorted(records, key=lambda each: each.entry_id):
            if self.find(record.producer, record.message) is None:
                self._index(record)

    def describes(self, group: Group) -> bool:
        """Return whether this is the index of a group as it is now."""
        return group is self._group and group.consumer_changes == self._seen_changes

    def find(self, producer: bytes, message: bytes) -> ProducedEntry | None:
        """Return the record of a message, even if it has expired."""
        messages = self._by_producer.get(producer)
        return None if messages is None else messages.get(message)

    def add(self, producer: bytes, message: bytes, entry_id: StreamId, limits: Limits, now_ms: int) -> list[bytes]:
        """Add a record. Remove replaced, surplus and some expired records first, and return their names."""
        removed: list[bytes] = []
        replaced = self.find(producer, message)
        if replaced is not None:
            removed.append(self._remove(replaced))
        while len(self._by_producer.get(producer) or ()) >= limits[1]:
            removed.append(self._remove(next(iter(self._by_producer[producer].values()))))
        while self._records and len(removed) < _EXPIRED_AT_ONCE:
            oldest = self._records.first()
            if not oldest.has_expired(limits, now_ms):
                break
            removed.append(self._remove(oldest))
        name = record_name(producer, message, entry_id)
        self._group.add_consumer(name, now_ms)
        self._index(ProducedEntry(name, producer, message, entry_id))
        self._seen_changes = self._group.consumer_changes
        return removed

    def memory_bytes(self) -> int:
        """Return the memory that the index needs beside the group."""
        return _RECORD_BYTES * len(self._records)

    def _index(self, record: ProducedEntry) -> None:
        self._records.append(record.name, record)
        if record.producer not in self._by_producer:
            self._by_producer = with_room(self._by_producer)
            self._by_producer[record.producer] = OrderedDict()
        self._by_producer[record.producer][record.message] = record

    def _remove(self, record: ProducedEntry) -> bytes:
        self._records.remove(record.name)
        messages = self._by_producer[record.producer]
        del messages[record.message]
        if not messages:
            del self._by_producer[record.producer]
        self._group.remove_consumer(self._group.consumers[record.name])
        return record.name
