"""A numbered database: its keys, values and expiry times.

The table (cluster.base.native.table) finds keys and knows their expiry and last use. This module decides what follows
from that: it hides or deletes expired keys, counts hits and changes, and calls the observers of the keyspace
(keyspace.py). Times named ``*_ms`` are Unix milliseconds.

A slot is hidden from clients while an atomic slot migration imports it, or while its keys await deletion.

A packed collection is a small one that the compiled build stores serialized, like a listpack.
"""

from __future__ import annotations

import heapq
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final, final

from cluster.base.errors import STRING_TOO_LONG, WRONGTYPE, CommandError
from cluster.base.native.members import RankedTable, ranked
from cluster.base.native.table import EXPIRED, TABLE, PackedValue, Table
from cluster.store.keyspace.access.hashes import Hash
from cluster.store.keyspace.access.lists import List
from cluster.store.keyspace.access.sets import Set
from cluster.store.keyspace.access.sorted_sets import SortedSet
from cluster.store.keyspace.effects import Housekeeping
from cluster.store.keyspace.expiring_hashes import ExpiringHash
from cluster.store.keyspace.expiry_policy import ExpiryPolicy
from cluster.store.keyspace.packed import class_of, codes_of_type, pack, unpack
from cluster.store.keyspace.reclaim import LAZY_EFFORT, RECLAIMER
from cluster.store.keyspace.streams import StreamValue, checked_stream
from cluster.store.keyspace.strings import StringValue, is_string, to_bytes
from cluster.store.keyspace.values import effort, memory_bytes
from cluster.store.keyspace.vector_sets import VectorSetValue, checked_vector_set

if TYPE_CHECKING:
    from cluster.store.keyspace.keyspace import Keyspace

Value = Any
"""A string (bytes, int, bytearray: see keyspace.strings) or an instance of a value class. The compiled build stores
small collections as instances of :class:`PackedValue`."""

_RANDOM_KEY_ATTEMPTS: Final = 100
_KEYS_AT_ONCE: Final = 1024
_ADDRESS_BITS: Final = min(47, sys.maxsize.bit_length() - 1)
_SIZE_SAMPLES: Final = 128
ENTRY_BYTES: Final = 48
"""The memory of a key's entry in the table, without the key and the value."""
EXPIRY_BYTES: Final = 16
_FEW_KEYS: Final = 4
"""With fewer keys, prefetching costs more time than it saves."""
_PACKED: Final = PackedValue  # Compiled code reads a constant faster than an imported name.
_EXPIRED: Final = EXPIRED
_DELETE: Final = ExpiryPolicy.DELETE
_DELETE_ON_WRITE: Final = ExpiryPolicy.DELETE_ON_WRITE
_SHOW: Final = ExpiryPolicy.SHOW


def _string_or_none(value: Value | None) -> StringValue | None:
    if value is None or is_string(value):
        return value
    raise CommandError(WRONGTYPE)


@final
class Database:
    """A numbered database."""

    __slots__ = (
        "_memory_bytes",
        "announces_new",
        "avg_ttl_ms",
        "field_schedule",
        "has_write_hooks",
        "index",
        "keyspace",
        "table",
    )

    def __init__(self, keyspace: Keyspace, index: int) -> None:
        self.keyspace = keyspace
        self.index = index
        self.table = self._new_table()
        self._memory_bytes = 0
        self.field_schedule: RankedTable | None = None
        """The hashes with expiring fields (keyspace.field_schedule); None until there is one."""
        self.avg_ttl_ms = 0
        self.announces_new = False
        """True if notify-keyspace-events contains ``n``. Each write then checks whether the key is new."""
        self.has_write_hooks = True
        """True if ``announces_new`` is set or the database is not in ``Keyspace.used``: a write checks one flag."""

    def _new_table(self) -> Table:
        table = TABLE(self.keyspace.clock, self.keyspace.has_slots)
        if self.keyspace.hides_slots:
            table.count_by_slot(True)
        return table

    def memory_bytes(self) -> int:
        """Return the memory of the keys and values. If measuring a value fails, its last known size is used."""
        try:
            self._memory_bytes = self.table.memory_bytes
        except Exception:
            self.keyspace.report_exception()
        return self._memory_bytes

    def announce_new(self, announces_new: bool) -> None:
        """Turn the keyspace event ``new`` on or off."""
        self.announces_new = announces_new
        self.has_write_hooks = announces_new or self.index not in self.keyspace.used

    # Collections: see access/collection.py. Each method raises CommandError (WRONGTYPE). --------------------

    def hash_to_read(self, key: bytes) -> Hash:
        return Hash(self, key, False)

    def hash_to_change(self, key: bytes) -> Hash:
        return Hash(self, key, True)

    def list_to_read(self, key: bytes) -> List:
        return List(self, key, False)

    def list_to_change(self, key: bytes) -> List:
        return List(self, key, True)

    def set_to_read(self, key: bytes) -> Set:
        return Set(self, key, False)

    def set_to_change(self, key: bytes) -> Set:
        return Set(self, key, True)

    def sorted_set_to_read(self, key: bytes) -> SortedSet:
        return SortedSet(self, key, False)

    def sorted_set_to_change(self, key: bytes) -> SortedSet:
        return SortedSet(self, key, True)

    def stream_to_read(self, key: bytes) -> StreamValue | None:
        return checked_stream(self.lookup_for_read(key))

    def stream_to_change(self, key: bytes) -> StreamValue | None:
        self.keyspace.has_begun_write = True
        return checked_stream(self.claim(key))

    def vector_set_to_read(self, key: bytes) -> VectorSetValue | None:
        return checked_vector_set(self.lookup_for_read(key))

    def vector_set_to_change(self, key: bytes) -> VectorSetValue | None:
        self.keyspace.has_begun_write = True
        return checked_vector_set(self.claim(key))

    def class_at(self, key: bytes) -> type:
        """Return the class of a key's value, for a command that takes several types. Counts nothing, ignores expiry."""
        return class_of(self.table.peek(key))

    def open(self, key: bytes, kind: int, may_change: bool) -> object:
        """Return the value for a Collection: True for a packed one of this kind, None for a missing key."""
        value = self.table.open(key, kind)
        if value is _EXPIRED:
            value = self._expired_value(key, for_write=may_change)
            if type(value) is _PACKED:  # The table changes no expired key.
                value = self._unpacked(key, value) if may_change else unpack(value)
        if may_change:
            self.keyspace.has_begun_write = True
        elif value is None:
            self._missed(key)
        else:
            self.keyspace.hits += 1
        return value

    # Strings ------------------------------------------------------------------------------------------------

    def string_to_read(self, key: bytes) -> StringValue | None:
        """Return the string, or None, and count a hit or a miss. Raises CommandError (WRONGTYPE)."""
        return _string_or_none(self.read(key))

    def string_to_change(self, key: bytes) -> StringValue | None:
        """Return the string, or None. Raises CommandError (WRONGTYPE)."""
        return _string_or_none(self.claim(key))

    def set_string(self, key: bytes, text: bytes, at_ms: int | None = None, keep_ttl: bool = False) -> None:
        """Store a string as SET does, with its expiry time and its keyspace events."""
        self.store(key, text, keep_ttl)
        self.changed(key)
        if self.keyspace.notifier is not None:
            self.notify("$", b"set", key)
        if at_ms is not None:
            self.set_expiry(key, at_ms)
            self.notify("g", b"expire", key)

    def buffer(self, key: bytes, value: StringValue | None, size: int = 0) -> bytearray:
        """Return the key's current string as a buffer to change in place, filled up with zeros to ``size`` bytes.

        This creates a missing key, and signals no change. Raises CommandError if no machine has memory of that size.
        """
        if size >> _ADDRESS_BITS:
            raise CommandError(STRING_TOO_LONG)
        if value is None:
            content = bytearray(size)
            self.store(key, content)
        elif isinstance(value, bytearray):
            content = value
        else:
            content = bytearray(to_bytes(value))
            self.table.replace(key, content)
        self.keyspace.has_begun_write = True
        if len(content) < size:
            try:
                content.extend(bytes(size - len(content)))
            except MemoryError:
                self.keyspace.has_begun_write = False  # A short request can ask for 512 MB, and nothing has changed.
                raise
        return content

    # Reading ------------------------------------------------------------------------------------------------

    def look_ahead(self, request: list[bytes], first: int, step: int = 1) -> int:
        """Prefetch the memory for the keys of a request: its arguments from ``first`` on.

        Return the index of the argument before which to call this again. Only the compiled build does it.
        """
        if len(request) - first < _FEW_KEYS * step:
            return len(request)
        return self.table.look_ahead_in(request, first, step)

    def read(self, key: bytes) -> Value | None:
        """Return the value, which may be packed, or None. Counts a hit or a miss, and an access to the key."""
        value = self.table.read(key)
        if value is _EXPIRED:
            value = self._expired_value(key)
        if value is None:
            self._missed(key)
        else:
            self.keyspace.hits += 1
        return value

    def lookup_for_read(self, key: bytes) -> Value | None:
        """Like :meth:`read`, but unpack the value. A change of the value may be lost."""
        value = self.read(key)
        return unpack(value) if type(value) is _PACKED else value

    def inspect(self, key: bytes) -> Value | None:
        """Like :meth:`lookup_without_touch` without the keymiss event, for OBJECT."""
        if self.exists(key):
            return self.lookup_without_touch(key)
        self.keyspace.misses += 1
        return None

    def peek(self, key: bytes) -> Value | None:
        """Return the stored value, even if it has expired, and count nothing. It may be packed."""
        return self.table.peek(key)

    def lookup_without_touch(self, key: bytes) -> Value | None:
        """Return the value without counting an access to the key: for TTL and TYPE, which do not change its idle time.

        Counts a hit or a miss. The value may be packed.
        """
        value = self.table.look(key)
        if value is _EXPIRED:
            value = self._expired_value(key)
        if value is None:
            self._missed(key)
        else:
            self.keyspace.hits += 1
        return value

    def _missed(self, key: bytes) -> None:
        self.keyspace.misses += 1
        if self.keyspace.notifier is not None:
            self.notify("m", b"keymiss", key)

    def lookup_for_write(self, key: bytes) -> Value | None:
        """Return the value for a command that changes it, or None. Counts an access to the key, but no hit or miss."""
        self.keyspace.has_begun_write = True
        value = self.claim(key)
        return self._unpacked(key, value) if type(value) is _PACKED else value

    def claim(self, key: bytes) -> Value | None:
        """Like :meth:`lookup_for_write` for a command that leaves the value as it is, which may be packed."""
        value = self.table.read(key)
        return self._expired_value(key, for_write=True) if value is _EXPIRED else value

    def unpacked_value(self, key: bytes) -> Value | None:
        """Return the value to change it, or None if there is no key. Ignores expiry."""
        value = self.table.peek(key)
        return self._unpacked(key, value) if type(value) is _PACKED else value

    def _unpacked(self, key: bytes, packed: PackedValue) -> Value:
        value = unpack(packed)
        self.table.replace(key, value)
        self.keyspace.unpacked.append((self, key))
        return value

    def exists(self, key: bytes) -> bool:
        """Return True if the key exists and is not expired, for any command. Does not count as an access to the key."""
        value = self.table.look(key)
        return value is not None and not (value is _EXPIRED and self._hide_expired(key, for_write=True))

    def contains(self, key: bytes) -> bool:
        """Return the same as :meth:`exists`, but never delete an expired key."""
        return key in self.table and not self.is_expired(key)

    def expire_at(self, key: bytes) -> int | None:
        """Return the time at which the key expires (Unix ms), or None."""
        return self.table.expire_at(key)

    def idle_ms(self, key: bytes) -> int:
        """Return the time since the last use of a key."""
        return self.table.idle_ms(key) or 0

    def frequency(self, key: bytes) -> int:
        """Return the LFU counter of a key."""
        return self.table.frequency(key) or 0

    def _expired_value(self, key: bytes, *, for_write: bool = False) -> Value | None:
        """Return the value of an expired key if the current command sees it, otherwise None."""
        return None if self._hide_expired(key, for_write=for_write) else self.table.peek(key)

    def _hide_expired(self, key: bytes, *, for_write: bool = False) -> bool:
        """Return True if an expired key is not shown. Delete it if the policy says so (expireIfNeeded in db.c)."""
        policy = self.keyspace.expiry_policy
        if policy is _SHOW:
            return False
        if policy is _DELETE or (for_write and policy is _DELETE_ON_WRITE):
            self.expire_now(key)
        return True

    def expire_now(self, key: bytes) -> None:
        """Delete an expired key, propagate the deletion and notify observers (event ``expired``)."""
        keyspace = self.keyspace
        try:
            if keyspace.deletion_command == b"UNLINK":
                self._free_later(key)
            self.table.remove(key)
            self._signal_expired(key)
            if keyspace.observed:
                keyspace.is_housekeeping = True
                self.touched(key)
                keyspace.is_housekeeping = False
        except Exception:
            keyspace.fail_stop(key)

    def _signal_expired(self, key: bytes) -> None:
        keyspace = self.keyspace
        keyspace.expired_keys += 1
        if keyspace.collects_effects:
            keyspace.propagate(self.index, Housekeeping((keyspace.deletion_command, key)))
        if keyspace.notifier is not None:
            self.notify("x", b"expired", key)

    # Writing ------------------------------------------------------------------------------------------------

    def put(self, key: bytes, value: Value, *, keep_ttl: bool = False) -> None:
        """Store ``value``, replace the previous one and signal the change. Removes the expiry unless ``keep_ttl``."""
        self.store(key, value, keep_ttl)
        self.changed(key)

    def store(self, key: bytes, value: Value, keep_ttl: bool = False) -> None:
        """Like :meth:`put` without signalling the change."""
        if self.has_write_hooks:
            self._before_put(key)
        keyspace = self.keyspace
        keyspace.has_begun_write = True
        if self.table.put(key, value, keep_ttl) and keyspace.expiry_policy is not _SHOW:
            self._signal_expired(key)
        if not isinstance(value, (bytes, int, bytearray)):  # A packed value is bytes too.
            if type(value) is ExpiringHash:
                self.schedule_fields(key, value)
            else:
                keyspace.unpacked.append((self, key))

    def _before_put(self, key: bytes) -> None:
        self.keyspace.used[self.index] = self
        self.has_write_hooks = self.announces_new
        if self.announces_new and self.claim(key) is None:
            self.notify("n", b"new", key)

    def load(self, key: bytes, value: Value, at_ms: int | None) -> None:
        """Store a key from a file, without counting a change or calling observers."""
        if self.has_write_hooks:
            self.keyspace.used[self.index] = self
            self.has_write_hooks = self.announces_new
        if type(value) is bytes or type(value) is int or type(value) is _PACKED:
            self.table.put(key, value)
        else:
            if type(value) is ExpiringHash:
                self.schedule_fields(key, value)
            self.table.put(key, pack(value) or value)
            self.memory_bytes()  # Counting all of them after the load would block the server.
        if at_ms is not None:
            self.set_expiry(key, at_ms)

    def load_all(self, keys: list[tuple[bytes, Value, int | None]], replaces: bool) -> bytes | None:
        """Load several keys. Unless ``replaces``, stop at a key that exists, and return that key."""
        names, seen = [entry[0] for entry in keys], 0
        for index, (key, value, at_ms) in enumerate(keys):
            if index == seen:
                seen = self.look_ahead(names, index)
            if not replaces and key in self.table:
                return key
            self.load(key, value, at_ms)
        return None

    def delete(self, key: bytes, *, lazily: bool = False) -> bool:
        """Remove a stored key, even an expired one, and signal the change; return False if there is none."""
        if not (self.unlink(key) if lazily else self.remove(key)):
            return False
        self.keyspace.dirty += 1
        self.touched(key)
        return True

    def delete_unexpired(self, key: bytes, *, lazily: bool) -> bool:
        """Delete a key if it :meth:`exists`. This does not copy a small value out of the table to examine it."""
        self.keyspace.has_begun_write = True
        if not self.table.remove_simple(key):
            return self.exists(key) and self.delete(key, lazily=lazily)
        self.changed(key)
        return True

    def remove(self, key: bytes) -> bool:
        """Remove a key without signalling the change; return False if there is none."""
        self.keyspace.has_begun_write = True
        return self.table.remove(key)

    def unlink(self, key: bytes) -> bool:
        """Remove a key like :meth:`remove`; free a large value later and count it as lazily freed (freeObjAsync)."""
        self.keyspace.has_begun_write = True
        self._free_later(key)
        return self.table.remove(key)

    def _free_later(self, key: bytes) -> None:
        value = self.table.peek(key)
        if value is not None and effort(value) > LAZY_EFFORT:
            RECLAIMER.free_later([value], objects=1, size_bytes=memory_bytes(value, _SIZE_SAMPLES))

    def changed(self, key: bytes, count: int = 1) -> None:
        """Signal that a value was changed in place: count ``count`` changes and call the observers."""
        keyspace = self.keyspace
        keyspace.dirty += count
        if keyspace.observed:
            self.touched(key)

    def count_changes(self, count: int = 1) -> None:
        """Count changes that the observers of a key do not see, such as those of a consumer group."""
        self.keyspace.dirty += count

    def members_removed(self, key: bytes, count: int, event_class: str, event: bytes) -> None:
        """Signal that a collection has lost members. If these were the last ones, the key must be gone already."""
        self.changed(key, count)
        if self.keyspace.notifier is not None:
            self.notify(event_class, event, key)
            if key not in self.table:
                self.notify("g", b"del", key)

    def touched(self, key: bytes) -> None:
        """Call the observers for a changed key, without counting a change."""
        for observer in tuple(self.keyspace.observers):
            observer(self, key)

    def set_expiry(self, key: bytes, at_ms: int) -> None:
        """Set the expiry time of an existing key (Unix ms)."""
        keyspace = self.keyspace
        keyspace.has_begun_write = True
        self.table.set_expiry(key, at_ms)
        if keyspace.expiry_policy is _DELETE_ON_WRITE:
            heapq.heappush(keyspace.own_expiries, (at_ms, self.index, key))

    def change_expiry(self, key: bytes, at_ms: int) -> None:
        """Like :meth:`set_expiry`, and signal the change with its keyspace event."""
        self.set_expiry(key, at_ms)
        self.expiry_changed(key)
        self.notify("g", b"expire", key)

    def expiry_changed(self, key: bytes) -> None:
        """Like :meth:`changed`, and let the observers know that the value is the same."""
        keyspace = self.keyspace
        keyspace.dirty += 1
        if keyspace.observed:
            keyspace.keeps_value = True
            try:
                self.touched(key)
            finally:
                keyspace.keeps_value = False

    def schedule_fields(self, key: bytes, value: ExpiringHash) -> None:
        """Register the hash at ``key`` for active expiry of its fields."""
        if self.field_schedule is None:
            self.field_schedule = ranked(())
        value.enter(self.field_schedule, key)

    def persist(self, key: bytes) -> bool:
        """Remove a key's expiry; return False if it had none."""
        self.keyspace.has_begun_write = True
        return self.table.persist(key)

    def clear(self, *, lazily: bool = False) -> int:
        """Remove every key without signalling the change; return the number of keys.

        The memory of many keys is always freed in small steps. ``lazily`` only counts the keys as lazily freed.
        """
        self.keyspace.has_begun_write = True
        count = len(self.table)
        if count:
            RECLAIMER.free_later(self.table, count if lazily else 0, self.memory_bytes())
            self.table = self._new_table()
        self.field_schedule = None
        self.keyspace.used.pop(self.index, None)
        self.has_write_hooks = True
        return count

    def swap_contents(self, other: Database) -> None:
        """Exchange the contents of two databases (SWAPDB)."""
        self.keyspace.has_begun_write = True
        self.table, other.table = other.table, self.table
        self.field_schedule, other.field_schedule = other.field_schedule, self.field_schedule
        for database in (self, other):
            database.keyspace.used[database.index] = database
            if database.keyspace.has_slots:
                database.table.count_by_slot(database.keyspace.hides_slots)

    def set_use(self, key: bytes, idle_s: int | None, frequency: int | None) -> None:
        """Set the idle time or LFU counter of a key, as given by RESTORE or an RDB file."""
        self.table.set_use(key, None if idle_s is None else min(idle_s, 1 << 32) * 1000, frequency)

    def set_uses(self, uses: list[tuple[bytes, int | None, int | None]]) -> None:
        """Call :meth:`set_use` for several keys."""
        for key, idle_s, frequency in uses:
            self.set_use(key, idle_s, frequency)

    def notify(self, event_class: str, event: bytes, key: bytes) -> None:
        """Publish a keyspace event, if notifications are on. Its class is a letter of ``g $ l s h z x e t m d n``."""
        notifier = self.keyspace.notifier
        if notifier is not None and self.keyspace.silent_events.get(event, -1) != self.index:
            notifier(event_class, event, key, self.index)

    # Walking ------------------------------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self.table)

    def count_visible(self) -> int:
        """Return the number of keys outside the hidden slots."""
        return self.keyspace.hidden.count_visible(self.table) if self.keyspace.hides_slots else len(self.table)

    def count_expiring(self) -> int:
        """Return the number of keys with an expiry time."""
        return self.table.expiring

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Return the next cursor and about ``count`` keys outside the hidden slots, expired ones included."""
        cursor, keys = self.table.scan(cursor, count)
        return cursor, self.keyspace.hidden.visible(keys) if self.keyspace.hides_slots else keys

    def of_type(self, keys: list[bytes], name: bytes) -> list[bytes]:
        """Return those keys whose type TYPE calls ``name``. Counts nothing, ignores expiry."""
        return self.table.of_type(keys, name, codes_of_type(name))

    def unexpired(self, keys: list[bytes], *, is_read: bool) -> list[bytes]:
        """Filter stored keys as :meth:`exists` does, or as :meth:`lookup_without_touch` does if ``is_read``."""
        expired = self.table.expired_among(keys) if self.table.expiring else []
        if is_read:
            self.keyspace.hits += len(keys) - len(expired)
        gone = {key for key in expired if (self.lookup_without_touch(key) is None if is_read else not self.exists(key))}
        return [key for key in keys if key not in gone] if gone else keys

    def slot_keys(self, slot: int) -> list[bytes]:
        """Return all keys of a slot, hidden or not."""
        return self.table.slot_keys(slot, -1)

    def stored_slot_size(self, slot: int) -> int:
        """Return the number of keys in a slot, also if the slot is hidden."""
        return self.table.slot_size(slot)

    def visible_slot_size(self, slot: int) -> int:
        """Return the number of keys in a slot, or 0 if the slot is hidden."""
        return 0 if self.keyspace.hides_slots and self.keyspace.hidden.has_slot(slot) else self.table.slot_size(slot)

    def visible_slot_keys(self, slot: int, count: int) -> list[bytes]:
        """Return up to ``count`` keys of a slot (all if it is negative), or none if the slot is hidden."""
        if self.keyspace.hides_slots and self.keyspace.hidden.has_slot(slot):
            return []
        return self.table.slot_keys(slot, count)

    def parts(self) -> Iterator[tuple[dict[bytes, Value], dict[bytes, int]]]:
        """Yield the values and the expiry times of all keys, some keys at a time, expired ones included.

        No key may be added or removed meanwhile.
        """
        for first in range(0, len(self.table), _KEYS_AT_ONCE):
            yield self.table.part(first, _KEYS_AT_ONCE)

    def items(self) -> Iterator[tuple[bytes, Value]]:
        """Yield every key and value, expired ones included. No key may be added or removed meanwhile."""
        for values, _expiries in self.parts():
            yield from values.items()

    def is_expired(self, key: bytes) -> bool:
        """Return True if the key's expiry time has passed. The key may still be stored."""
        at_ms = self.table.expire_at(key)
        return at_ms is not None and at_ms < self.keyspace.now_ms

    def random_key(self) -> bytes | None:
        """Return a random visible key, or None. It may be expired if most keys are, and none may be deleted."""
        attempts = 0
        while (key := self._any_key()) is not None:
            if not (self.is_expired(key) and self._hide_expired(key)):
                return key
            attempts += 1
            if attempts >= _RANDOM_KEY_ATTEMPTS and key in self.table:
                return key
        return None

    def _any_key(self) -> bytes | None:
        keyspace = self.keyspace
        return keyspace.hidden.random_key(self.table, False) if keyspace.hides_slots else self.table.random_key(False)
