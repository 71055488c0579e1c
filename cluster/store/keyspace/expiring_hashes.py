"""Hashes whose fields can expire.

A hash becomes an :class:`ExpiringHash` with its first expiry time, so other hashes cost nothing more. The class stores
times and knows no clock: keyspace.field_expiry hides and deletes the expired fields.

Only existing fields have times. The times are in a dict as long as the fields are.

Source: t_hash.c of Redis 7.4 (listpackEx, hashTypeSetEx). Units: Unix ms.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any, Final

from cluster.base.native.members import RankedTable, ranked
from cluster.base.settings import Settings
from cluster.store.keyspace.digest import EMPTY_DIGEST, mix, xor
from cluster.store.keyspace.field_schedule import ScheduleEntry
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.members import SMALL_MEMBERS

LATEST_MS: Final = 2**46 - 1
"""The latest expiry time that Redis accepts, in the year 4199. Valkey's later times are stored as this one."""
_TIME_BYTES: Final = 40
"""The memory of a time in a dict: nothing if its name and value are interned, and twice this if neither is."""
_ENTRY_BYTES: Final = 130
"""The memory of an entry in the schedule, without the bytes of its name."""
_INTERNED_MAX: Final = 1024
_INTERNED_BYTES_MAX: Final = 64
_interned: Final[dict[object, object]] = {}


def _intern(item: object) -> Any:
    """Return a recently seen equal object if there is one. Hashes often share field names, and fields their times."""
    known = _interned.get(item)
    if known is not None:
        return known
    if len(_interned) >= _INTERNED_MAX:
        _interned.clear()
    if not isinstance(item, bytes) or len(item) <= _INTERNED_BYTES_MAX:
        _interned[item] = item
    return item


def _score_of(at_ms: int) -> float:
    return float(min(max(at_ms, 1), LATEST_MS))  # In Redis's files, 0 means that the field does not expire.


class ExpiringHash(HashValue):
    """A hash with an expiry time for some of its fields."""

    __slots__ = ("entry", "times")

    def __init__(self, ordinary: HashValue) -> None:
        """Take over the fields of ``ordinary``, which must not be used afterwards."""
        fields = ordinary.fields
        self.fields = {_intern(name): text for name, text in fields.items()} if isinstance(fields, dict) else fields
        self.is_compact = ordinary.is_compact
        self.times: dict[bytes, float] | RankedTable = {} if isinstance(ordinary.fields, dict) else ranked(())
        self.entry: ScheduleEntry | None = None
        """None while the hash is in no database."""

    def without_times(self) -> HashValue:
        """Return an ordinary hash that shares its fields with this one."""
        ordinary = HashValue()
        ordinary.fields, ordinary.is_compact = self.fields, self.is_compact
        return ordinary

    # Fields -------------------------------------------------------------------------------------------------

    def put(self, field: bytes, text: bytes, settings: Settings) -> bool:
        """Set a field and remove its expiry time; return True if it is new."""
        self.persist(field)
        return self.put_keeping_time(field, text, settings)

    def put_keeping_time(self, field: bytes, text: bytes, settings: Settings) -> bool:
        """Set a field; return True if it is new."""
        is_new = super().put(_intern(field) if isinstance(self.fields, dict) else field, text, settings)
        if isinstance(self.times, dict) and not isinstance(self.fields, dict):
            self.times = ranked(self.times.items())
        return is_new

    def load(self, rows: Iterator[tuple[bytes, bytes, int | None]], settings: Settings) -> bool:
        """Fill an empty hash with the names, values and times of a file. Return False at a duplicate name."""
        fields: dict[bytes, bytes] = {}
        times: dict[bytes, float] = {}
        longest, previous_ms = 0, -1
        score: Any = None
        for field, text, at_ms in rows:  # So many fields stay in dicts, and need no check of the encoding each.
            count, name = len(fields), _intern(field)
            fields[name] = text
            if len(fields) == count:
                return False
            longest = max(longest, max(len(field), len(text)))  # noqa: PLW3301 - mypyc inlines only two arguments.
            if at_ms is not None:
                if at_ms != previous_ms:
                    previous_ms, score = at_ms, _intern(_score_of(at_ms))
                times[name] = score
            if count + 1 == SMALL_MEMBERS:
                break
        if longest > settings.hash_max_listpack_value or len(fields) > settings.hash_max_listpack_entries:
            self.is_compact = False
        self.fields, self.times = fields, times
        if len(fields) == SMALL_MEMBERS and not self._load_rest(rows, settings):
            return False
        self._reverse_times()
        return True

    def _reverse_times(self) -> None:
        """Let equal times keep the order of the file. Within ``load``, mypyc would take ``times`` for a dict."""
        times = self.times
        if isinstance(times, dict):
            self.times = dict(reversed(times.items()))

    def _load_rest(self, rows: Iterator[tuple[bytes, bytes, int | None]], settings: Settings) -> bool:
        for field, text, at_ms in rows:
            if not self.put_keeping_time(field, text, settings):
                return False
            if at_ms is not None:
                self.set_expiry(field, at_ms)
        return True

    def remove(self, field: bytes) -> bool:
        self._forget_time(field)
        return super().remove(field)

    def in_order(self) -> list[tuple[bytes, bytes]]:
        """Return fields and values. Redis has the expiring fields of a compact hash first, by their times."""
        fields = self.fields
        return [(field, fields[field]) for field in self.names_in_order()]

    def names_in_order(self) -> list[bytes]:
        """Return the fields of :meth:`in_order`."""
        times = self.times
        if not self.is_compact or not isinstance(times, dict):
            return list(self.fields)
        names: list[bytes] = []
        is_sorted, previous_ms = True, float(LATEST_MS)
        for field, at_ms in times.items():
            names.append(field)
            is_sorted, previous_ms = is_sorted and at_ms <= previous_ms, at_ms
        names.reverse()  # Of equal times, the newest comes first.
        if not is_sorted:
            names.sort(key=times.__getitem__)
        if len(names) < len(self.fields):
            names += [field for field in self.fields if field not in times]
        return names

    def scan(self, cursor: int, count: int) -> tuple[int, list[tuple[bytes, bytes]]]:
        return (0, self.in_order()) if self.is_compact else super().scan(cursor, count)

    # Times --------------------------------------------------------------------------------------------------

    def expire_at(self, field: bytes) -> int | None:
        """Return the expiry time of a field, or None."""
        at_ms = self.times.get(field)
        return None if at_ms is None else int(at_ms)

    def set_expiry(self, field: bytes, at_ms: int) -> None:
        """Set the expiry time of an existing field."""
        score = _score_of(at_ms)
        times, entry = self.times, self.entry
        if isinstance(times, dict):
            times.pop(field, None)  # The order of equal times follows from the order of the dict.
            times[_intern(field)] = _intern(score)
        else:
            times.set(field, score)
        if entry is not None:
            scheduled = entry.schedule.get(entry.name)
            if scheduled is None or score < scheduled:
                entry.schedule.set(entry.name, score)

    def persist(self, field: bytes) -> bool:
        """Remove the expiry time of a field; return False if it had none."""
        if not self._forget_time(field):
            return False
        if isinstance(self.fields, dict):
            self.fields[field] = self.fields.pop(field)  # Redis moves the field to the end.
        return True

    def _forget_time(self, field: bytes) -> bool:
        times = self.times
        had_time = times.pop(field, None) is not None if isinstance(times, dict) else times.discard(field)
        if had_time and not len(times):
            self.reschedule()
        return had_time

    def earliest_ms(self) -> int:
        """Return the first expiry time. There must be one."""
        times = self.times
        return int(min(times.values()) if isinstance(times, dict) else times.window(0, 1)[1][0])

    def due(self, now_ms: int, most: int) -> list[bytes]:
        """Return up to ``most`` fields whose time has passed."""
        times = self.times
        if isinstance(times, dict):
            return [field for field, at_ms in times.items() if at_ms < now_ms][:most]
        return times.window(0, min(times.below_score(float(now_ms), False), most))[0]

    def enter(self, schedule: RankedTable, key: bytes) -> None:
        """Join the schedule of the database that stores this hash under ``key``, and leave any other."""
        self.entry = ScheduleEntry(schedule, key)
        self.reschedule()

    def reschedule(self) -> None:
        """Give the entry in the schedule the first expiry time, or take it out if there is none."""
        entry = self.entry
        if entry is None:
            return
        if len(self.times):
            entry.schedule.set(entry.name, float(self.earliest_ms()))
        else:
            entry.schedule.discard(entry.name)

    # As any value: see CollectionValue ----------------------------------------------------------------------

    def encoding(self) -> bytes:
        return b"listpackex" if self.is_compact else b"hashtable"

    def copy(self) -> HashValue:
        other = ExpiringHash(super().copy())
        other.times = self.times.copy()
        return other

    def mix_into_digest(self, digest: bytes) -> bytes:
        """Add the hash to a digest of the data set. Whether a field expires counts; its time does not."""
        digest = HashValue().mix_into_digest(digest)
        for field, text in self.fields.items():
            pair = mix(mix(EMPTY_DIGEST, field), text)
            digest = xor(digest, xor(pair, b"!!hexpire!!") if field in self.times else pair)
        return digest

    def memory_bytes(self, samples: int) -> int:
        times, entry = self.times, self.entry
        size = super().memory_bytes(samples)
        if entry is not None:
            size += _ENTRY_BYTES + 2 * len(entry.name)  # The schedule has a copy of the name.
        if not isinstance(times, dict):
            return size + times.memory_bytes
        return size + sys.getsizeof(times) + len(times) * _TIME_BYTES


def has_times(value: object) -> bool:
    """Return whether a value is a hash in which a field has an expiry time."""
    return isinstance(value, ExpiringHash) and len(value.times) > 0
