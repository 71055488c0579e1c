"""The table of a database's keys: their values, expiry times and last uses. The compiled build has it in C (table.c).

:class:`Table` finds, samples, scans, expires and evicts keys in constant time. All tables of a keyspace share a
:class:`KeyClock`: the time, and how uses of keys are recorded. This module is the reference: table.c returns the same
for the same calls, except for random choices.

Strings are ``bytes`` or ``int``. In C, short ones are a part of the key's entry, and each call returns a new object.
Any other object is stored as it is, and can change in place.

A table counts its keys and values. It remembers the keys whose objects it has exposed to callers: stored, or returned
by a method that takes a key. ``memory_bytes`` asks these for their size again, so read it between commands.

A key lives through the millisecond of its expiry time, as with keyIsExpired in Redis's db.c.

A parked key keeps its expiry time, but the methods that choose among expiring keys skip it.

SCAN follows the hashes of the keys; see scan_order.py.

Units: Unix ms; bytes.
"""

from __future__ import annotations

import random
import sys
from heapq import heapify, heappop, heappush
from itertools import islice, repeat
from typing import Any, Final

from cluster.base.native import kernel
from cluster.base.native.scan_order import NAME_BYTES, ScanOrder

SlotsPart = tuple[list[tuple[bytes, bytes, int]], dict[bytes, Any], dict[bytes, int]]
"""Chunks, each as one of its keys, its RDB entries and their number; then the other keys' values and expiry times."""
EXPIRED: Final[Any] = getattr(kernel, "EXPIRED", object())
"""Returned in place of the value of a key that has expired but is still stored."""
LIST: Final = 1
SET: Final = 2
HASH: Final = 4
SORTED_SET: Final = 5
"""The kinds of small collections that the table in C reads and changes itself."""
FIRST_COUNT: Final = 5  # LFU_INIT_VAL
MOST_COUNT: Final = 255
LARGE_BYTES: Final = 1 << 18
"""A table tracks the keys whose values take at least this much memory."""
_ENTRY_BYTES: Final = 240 + NAME_BYTES
_EXPIRY_BYTES: Final = 170
"""The memory of a key and of an expiry time in the dicts of this table, on average."""
_SIZE_SAMPLES: Final = 128
_RECENT_KEYS: Final = 8
_ATTEMPTS: Final = 100
_FEW_KEYS: Final = 1024
_SPARSE: Final = 16
"""The dicts shrink when a sixteenth of their keys is left, unless they were small."""
_LONG_KEY_BYTES: Final = 128
"""Each request brings its own copy of a key. From this length on, all dicts share the first copy."""


class PackedValue(bytes):
    """A small collection in serialized form; see keyspace.packed. The Python build creates none."""

    __slots__ = ()


class PlainText(bytes):
    """A string that Redis stores without testing whether it is an integer."""

    __slots__ = ()


class KeyClock:
    """The current time, and the settings for LFU, for all tables of a keyspace."""

    def __init__(self, seed: int) -> None:
        self.now_ms = 0
        """The time that expiry times are compared with, and at which keys are used."""
        self.counts_uses = False
        """True under an LFU policy: keys then have counters, and otherwise the times of their last use."""
        self.notes_uses = True
        """False while key accesses must not update LRU or LFU data (CLIENT NO-TOUCH)."""
        self.log_factor = 10
        self.decay_minutes = 1
        self.rng = random.Random(seed)
        self._recent: list[bytes] = []

    def begin_command(self) -> None:
        """Start a new command. A key's LFU counter grows once per command, however often the key is looked up."""
        self._recent.clear()

    def _is_first_use(self, key: bytes) -> bool:
        if key in self._recent:
            return False
        if len(self._recent) == _RECENT_KEYS:
            self._recent.clear()
        self._recent.append(key)
        return True


class Table:
    """The keys of one database."""

    def __init__(self, clock: KeyClock, has_slots: bool) -> None:
        """``has_slots``: index the keys by hash slot."""
        self._clock = clock
        self._values: dict[bytes, Any] = {}
        self._keys: list[bytes] = []
        self._positions: dict[bytes, int] = {}
        """The position of each key in ``_keys``. Both are empty until a method needs them, to save memory."""
        self._long_keys: dict[bytes, bytes] = {}
        """The shared copy of each long key."""
        self._removed_bytes = 0
        """The length of the long keys that were removed since the heap was cleaned. The heap may still hold them."""
        self._scan_order = ScanOrder()
        self._uses: dict[bytes, tuple[int, int | None]] = {}
        """The time of each key's last use, and the counter that it had then, if it has one."""
        self._first_use = (clock.now_ms, None)
        """The default access record, for keys that are not in ``_uses``."""
        self._expiries: dict[bytes, int] = {}
        self._heap: list[tuple[int, bytes]] = []
        """The expiry times in the order of a heap, with some that are no longer valid."""
        self._slots: dict[int, dict[bytes, None]] | None = {} if has_slots else None
        self._parked: dict[bytes, None] = {}
        self._slot_expiring: dict[int, int] | None = None
        """The number of expiring keys in each slot, while they are counted.

        It is invalid for those in ``_uncounted``.
        """
        self._uncounted: dict[int, None] = {}
        self._large: dict[bytes, None] = {}  # An empty dict is smaller than an empty set.
        self._most_keys = 0
        """The maximum number of keys that a removal has left since the dicts were made."""
        self._bytes = 0
        self._sizes: dict[bytes, int] = {}
        """The memory that ``_bytes`` has for each value that can change."""
        self._exposed: set[bytes] = set()

    @property
    def memory_bytes(self) -> int:
        """The memory of all keys, values and expiry times."""
        while self._exposed:
            key = self._exposed.pop()
            value = self._values[key]
            size = sys.getsizeof(value) if isinstance(value, bytearray) else value.memory_bytes(_SIZE_SAMPLES)
            self._bytes += size - self._sizes[key]
            self._sizes[key] = size
            if size >= LARGE_BYTES:
                self._large[self._long_keys.get(key, key)] = None
        self._exposed.clear()  # A set that was large would stay slow.
        return self._bytes + _EXPIRY_BYTES * len(self._expiries)

    def _count(self, key: bytes, value: Any) -> None:
        if isinstance(value, (bytes, int)):
            self._bytes += (size := sys.getsizeof(value))
            if size >= LARGE_BYTES:
                self._large[self._long_keys.get(key, key)] = None
        else:
            self._sizes[self._long_keys.get(key, key)] = 0
            self._exposed.add(key)

    def _discount(self, key: bytes, value: Any) -> None:
        self._bytes -= self._sizes.pop(key) if key in self._sizes else sys.getsizeof(value)
        self._exposed.discard(key)

    def __len__(self) -> int:
        return len(self._values)

    def __contains__(self, key: bytes) -> bool:
        return key in self._values

    # Keys and values ----------------------------------------------------------------------------------------

    def peek(self, key: bytes) -> Any:
        """Return the value, even if it has expired, or None."""
        if key in self._sizes:
            self._exposed.add(key)
        return self._values.get(key)

    def look(self, key: bytes) -> Any:
        """Return the value, None if there is none, or EXPIRED."""
        at_ms = self._expiries.get(key)
        return EXPIRED if at_ms is not None and at_ms < self._clock.now_ms else self.peek(key)

    def read(self, key: bytes) -> Any:
        """Like :meth:`look`, and record an access to the key."""
        value = self.look(key)
        if value is not None and value is not EXPIRED:
            self._note_use(key)
        return value

    def open(self, key: bytes, kind: int) -> Any:
        """Like :meth:`read`, but return True for a packed collection of this kind."""
        return self.read(key)

    def put(self, key: bytes, value: Any, keeps_expiry: bool = False) -> bool:
        """Store a value, and record an access to the key.

        Return True if this removed an expiry time that has passed.
        """
        at_ms = None if keeps_expiry else self._expiries.pop(key, None)
        if at_ms is not None and (self._parked or self._slot_expiring is not None):
            self._expiry_removed(key)
        if key not in self._values:
            if len(key) >= _LONG_KEY_BYTES:
                self._long_keys[key] = key
            self._set_use(key, self._clock.now_ms, FIRST_COUNT if self._clock.counts_uses else None)
            if self._clock.counts_uses:
                self._clock._is_first_use(key)
            self._values[key] = value
            self._bytes += _ENTRY_BYTES + len(key)
            self._count(key, value)
            self._scan_order.add(key)
            if self._keys:
                self._positions[key] = len(self._keys)
                self._keys.append(key)
            if self._slots is not None:
                self._slots.setdefault(kernel.key_slot(key), {})[key] = None
        else:
            self._note_use(key)
            self.replace(key, value)
        return at_ms is not None and at_ms < self._clock.now_ms

    def replace(self, key: bytes, value: Any) -> bool:
        """Store another value for an existing key, and change nothing else. Return False if there is no such key."""
        if key not in self._values:
            return False
        self._discount(key, self._values[key])
        self._count(key, value)
        self._values[key] = value
        return True

    def remove(self, key: bytes) -> bool:
        """Remove a key. Return False if there is none."""
        if key not in self._values:
            return False
        self._bytes -= _ENTRY_BYTES + len(key)
        self._discount(key, self._values.pop(key))
        self._scan_order.remove(key)
        self._uses.pop(key, None)
        if self._expiries.pop(key, None) is not None and (self._parked or self._slot_expiring is not None):
            self._expiry_removed(key)
        if self._large:
            self._large.pop(key, None)
        if self._long_keys.pop(key, None) is not None:
            self._removed_bytes += len(key)
            if self._removed_bytes > _EXPIRY_BYTES * len(self._heap):
                self._clean_heap()
        if self._keys:
            position, last = self._positions.pop(key), self._keys.pop()
            if last != key:
                self._keys[position] = last
                self._positions[last] = position
        if self._slots is not None:
            slot = kernel.key_slot(key)
            del self._slots[slot][key]
            if not self._slots[slot]:
                del self._slots[slot]
        self._most_keys = max(self._most_keys, len(self._values))
        if self._most_keys > _FEW_KEYS + _SPARSE * len(self._values):
            self._shrink()
        return True

    def _shrink(self) -> None:
        """Replace the dicts by copies, because a dict keeps the memory of removed keys."""
        self._most_keys = 0
        self._values, self._positions, self._uses = dict(self._values), dict(self._positions), dict(self._uses)
        self._expiries, self._sizes, self._long_keys = dict(self._expiries), dict(self._sizes), dict(self._long_keys)
        self._clean_heap()

    def drain(self, count: int) -> bool:
        """Remove up to ``count`` keys. Return whether some are left."""
        for _ in range(min(count, len(self._values))):
            self.remove(self._all_keys()[-1])
        return bool(self._values)

    def remove_simple(self, key: bytes) -> bool:
        """Remove an unexpired key with bytes, an int or a compact packed value. Return False for any other key."""
        return type(self.look(key)) in (bytes, int) and self.remove(key)

    def drain_slot(self, slot: int, count: int) -> list[bytes]:
        """Remove up to ``count`` keys of a hash slot, the newest first, and return them."""
        slots = self._slots
        assert slots is not None
        if slot not in slots:
            return []
        members = slots[slot]
        keys = [members.popitem()[0] for _ in range(min(count, len(members)))]
        if not members:
            del slots[slot]
        most_keys = max(self._most_keys, len(self._values))
        self._slots, self._most_keys = None, 0  # So remove() neither computes the slot nor copies the dicts.
        try:
            for key in keys:
                self.remove(key)
        finally:
            self._slots, self._most_keys = slots, most_keys
        if most_keys > _FEW_KEYS + _SPARSE**2 * len(self._values):  # Further keys follow, and a later copy is shorter.
            self._shrink()
        return keys

    def _all_keys(self) -> list[bytes]:
        """Return all keys in their order."""
        if not self._keys:
            self._positions = {key: position for position, key in enumerate(self._values)}
            self._keys = list(self._values)  # Last, so that a MemoryError leaves no keys without positions.
        return self._keys

    # Small collections --------------------------------------------------------------------------------------
    #
    # The table in C reads and changes them in their packed form, and records an access to the key. If the key has
    # another collection, these methods return that. For a string and, except where new keys are created, for a missing
    # or expired key, they return NotImplemented. So they do if the changed collection would be too large to be packed.
    # This table packs none.

    def size(self, key: bytes, kind: int) -> Any:
        """Return the number of fields, members or elements. ``kind``: HASH, SET, SORTED_SET or LIST."""
        return self._collection(key)

    def item(self, key: bytes, kind: int, name: bytes) -> Any:
        """Return the text of a field, True for the member of a set, the score of a member, or None."""
        return self._collection(key)

    def entries(self, key: bytes, kind: int, start: int, end: int) -> Any:
        """Return the elements between two indexes; fields and members are followed by their texts and scores.

        Negative indexes count from the end.
        """
        return self._collection(key)

    def node(self, key: bytes, kind: int, start: int, end: int) -> Any:
        """Like :meth:`entries` for a list, but return one packed node (store/keyspace/lists.py)."""
        return self.entries(key, kind, start, end)

    def rank(self, key: bytes, kind: int, member: bytes) -> Any:
        """Return the rank of a member, or None."""
        return self._collection(key)

    def below(self, key: bytes, kind: int, bound: float | bytes, or_equal: bool) -> Any:
        """Return how many members are below a score or a member, as the methods of RankedTable do."""
        return self._collection(key)

    def set_fields(self, key: bytes, words: list[bytes], settings: object) -> Any:
        """Set fields, each followed by its text; return how many are new."""
        return self._collection(key)

    def add_members(self, key: bytes, words: list[bytes], settings: object) -> Any:
        """Add members to a set; return how many are new."""
        return self._collection(key)

    def push(self, key: bytes, words: list[bytes], at_front: bool, limit: int) -> Any:
        """Add elements to a list, one by one; return its length.

        ``limit`` is list-max-listpack-size. A packed list does not grow beyond it.
        """
        return self._collection(key)

    def insert(self, key: bytes, kind: int, element: bytes, index: int, replaces: bool, limit: int) -> Any:
        """Insert an element into a list, or replace the one at the index; return None. See :meth:`push`."""
        return self._collection(key)

    def find_all(self, key: bytes, kind: int, element: bytes, most: int, backwards: bool) -> Any:
        """Return the indexes of up to ``most`` equal elements of a list (0: all), in the order of the search."""
        return self._collection(key)

    def set_score(self, key: bytes, member: bytes, score: float, settings: object) -> Any:
        """Set the score of a member; return the one that it had, or None."""
        return self._collection(key)

    def remove_members(self, key: bytes, words: list[bytes], kind: int) -> Any:
        """Remove fields or members; return how many there were.

        This and :meth:`pop` remove the key with its last member.
        """
        return self._collection(key)

    def pop(self, key: bytes, kind: int, start: int, end: int) -> Any:
        """Remove what :meth:`entries` returns, and return it."""
        return self._collection(key)

    def _collection(self, key: bytes) -> Any:
        value = self.look(key)
        if value is None or value is EXPIRED or isinstance(value, (bytes, int, bytearray)):
            return NotImplemented
        self._note_use(key)
        return value

    # Expiry -------------------------------------------------------------------------------------------------

    def expire_at(self, key: bytes) -> int | None:
        """Return the expiry time of a key, or None."""
        return self._expiries.get(key)

    def set_expiry(self, key: bytes, at_ms: int) -> bool:
        """Set the expiry time of a key. Return False if there is no such key."""
        if key not in self._values:
            return False
        key = self._long_keys.get(key, key)
        if self._slot_expiring is not None and key not in self._expiries:
            self._count_expiry(key, 1)
        self._expiries[key] = at_ms
        heappush(self._heap, (at_ms, key))
        if len(self._heap) > 64 + 2 * len(self._expiries):
            self._clean_heap()
        return True

    def persist(self, key: bytes) -> bool:
        """Remove the expiry time of a key. Return False if it has none."""
        if self._expiries.pop(key, None) is None:
            return False
        if self._parked or self._slot_expiring is not None:
            self._expiry_removed(key)
        return True

    def _expiry_removed(self, key: bytes) -> None:
        self._parked.pop(key, None)
        self._count_expiry(key, -1)

    def _count_expiry(self, key: bytes, change: int) -> None:
        if self._slot_expiring is not None:
            slot = kernel.key_slot(key)
            self._slot_expiring[slot] = self._slot_expiring.get(slot, 0) + change

    def count_by_slot(self, is_on: bool) -> None:
        """Begin or end counting the expiring keys of each hash slot. A slot that may have some begins as uncounted."""
        assert self._slots is not None
        if is_on != (self._slot_expiring is not None):
            self._slot_expiring = {} if is_on else None
            self._uncounted = dict.fromkeys(self._slots) if is_on and self._expiries else {}

    def slot_expiring(self, slot: int, may_walk: bool) -> int | None:
        """Return the number of expiring keys in a hash slot. None: it is uncounted, and ``may_walk`` is False."""
        assert self._slots is not None
        if self._slot_expiring is not None and slot not in self._uncounted:
            return self._slot_expiring.get(slot, 0)
        if not may_walk:
            return None
        count = sum(map(self._expiries.__contains__, self._slots.get(slot, ())))
        if self._slot_expiring is not None:
            self._slot_expiring[slot] = count
            del self._uncounted[slot]
        return count

    def park(self, key: bytes) -> None:
        """Exclude a key from active expiry until :meth:`unpark` or the removal of its TTL. Ignore a key without TTL."""
        if key in self._expiries:
            self._parked[self._long_keys.get(key, key)] = None

    def unpark(self, count: int) -> bool:
        """Unpark up to ``count`` keys. Return whether some are left."""
        for _ in range(min(count, len(self._parked))):
            key = self._parked.popitem()[0]
            heappush(self._heap, (self._expiries[key], key))
        if len(self._heap) > 64 + 2 * len(self._expiries):
            self._clean_heap()
        if not self._parked:
            self._parked.clear()  # This frees the memory of the dict.
        return bool(self._parked)

    @property
    def expiring(self) -> int:
        """The number of keys with an expiry time."""
        return len(self._expiries)

    @property
    def soonest_ms(self) -> int | None:
        """The expiry time of the key that expires first, or None."""
        key = self.soonest()
        return None if key is None else self._expiries[key]

    def soonest(self) -> bytes | None:
        """Return the key that expires first, or None."""
        heap = self._heap
        while heap and (self._expiries.get(heap[0][1]) != heap[0][0] or heap[0][1] in self._parked):
            heappop(heap)
        return heap[0][1] if heap else None

    def due(self) -> bytes | None:
        """Return the key that expires first if its time has passed, or None."""
        key = self.soonest()
        return key if key is not None and self._expiries[key] < self._clock.now_ms else None

    def _clean_heap(self) -> None:
        self._removed_bytes = 0
        self._heap = [(at_ms, key) for key, at_ms in self._expiries.items() if key not in self._parked]
        heapify(self._heap)

    # Eviction -----------------------------------------------------------------------------------------------

    def random_key(self, expiring: bool) -> bytes | None:
        """Return a random key, or None if there is none. ``expiring``: choose among those with an expiry time."""
        choose = self._clock.rng.choice
        if not expiring:
            return choose(self._all_keys()) if self._values else None
        while len(self._expiries) > len(self._parked):
            for _ in range(_ATTEMPTS):
                at_ms, key = choose(self._heap)
                if self._expiries.get(key) == at_ms and key not in self._parked:
                    return key
            self._clean_heap()
        return None

    def victim(self, expiring: bool, samples: int) -> tuple[int, bytes] | None:
        """Return the best victim among random keys, with its score, or None if there is no key.

        The score is higher the longer the key was not used, or the less often. The C code also remembers the best keys
        of earlier calls, as Redis does.
        """
        found = [key for _ in range(max(samples, 1)) if (key := self.random_key(expiring)) is not None]
        return max((self._score(key), key) for key in found) if found else None

    def forget_candidates(self) -> None:
        """Forget what :meth:`victim` remembers, because scores of different policies are not comparable."""

    def _score(self, key: bytes) -> int:
        return MOST_COUNT - (self.frequency(key) or 0) if self._clock.counts_uses else self.idle_ms(key) or 0

    def idle_ms(self, key: bytes) -> int | None:
        """Return the time since the last use of a key, or None if there is no such key. C knows it to 100 ms."""
        if key not in self._values:
            return None
        used_ms, counter = self._uses.get(key, self._first_use)
        return max(self._clock.now_ms - used_ms, 0) if counter is None else 0

    def frequency(self, key: bytes) -> int | None:
        """Return the counter of a key's uses: one less for each decay period that has passed. None: no such key."""
        if key not in self._values:
            return None
        used_ms, counter = self._uses.get(key, self._first_use)
        if counter is None:
            return FIRST_COUNT
        decay, minutes = self._clock.decay_minutes, max(self._clock.now_ms // 60_000 - used_ms // 60_000, 0)
        return max(counter - (minutes // decay if decay else 0), 0)

    def set_use(self, key: bytes, idle_ms: int | None, frequency: int | None) -> None:
        """Set a key's idle time or LFU counter, whichever the current policy uses, if it is given."""
        if key in self._values and self._clock.counts_uses and frequency is not None:
            self._set_use(key, self._clock.now_ms, frequency)
        elif key in self._values and not self._clock.counts_uses and idle_ms is not None:
            self._set_use(key, self._clock.now_ms - idle_ms, None)

    def _set_use(self, key: bytes, used_ms: int, counter: int | None) -> None:
        if (used_ms, counter) == self._first_use:
            self._uses.pop(key, None)
        else:
            self._uses[self._long_keys.get(key, key)] = used_ms, counter

    def _note_use(self, key: bytes) -> None:
        clock = self._clock
        if not clock.notes_uses or (clock.counts_uses and not clock._is_first_use(key)):
            return
        counter = None
        if clock.counts_uses:
            counter = self.frequency(key) or 0
            above = max(counter - FIRST_COUNT, 0)
            if counter < MOST_COUNT and clock.rng.random() * (above * clock.log_factor + 1) < 1:
                counter += 1
        self._set_use(key, clock.now_ms, counter)

    # Many keys ----------------------------------------------------------------------------------------------

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Return the next cursor and about ``count`` keys, as :meth:`ScanOrder.scan` does."""
        return self._scan_order.scan(cursor, count)

    def part(self, first: int, count: int) -> tuple[dict[bytes, Any], dict[bytes, int]]:
        """Return the values and the expiry times of ``count`` keys from a position on; fewer at the end."""
        return self._part_of(self._all_keys()[first : first + count])

    def encode_part(
        self, first: int, count: int, chunk_bytes: int, compresses: bool, usage: int, text_types: dict[str, int]
    ) -> tuple[bytes, int, dict[bytes, Any], dict[bytes, int]]:
        """Return some keys from a position on in RDB format, their number, and a :meth:`part` with the next keys.

        Both together have up to ``count`` keys, and at least one. Only C encodes keys: about ``chunk_bytes`` of strings
        and packed values, without writing to their memory. ``usage`` is the opcode IDLE or FREQ, or 0. ``text_types``
        maps the name of an attribute in ``__slots__`` to a module id; bytes in it are saved as that module's value.
        """
        return b"", 0, *self.part(first, count)

    def of_type(self, keys: list[bytes], name: bytes, packed_codes: int) -> list[bytes]:
        """Return those keys whose values, even if they have expired, have the type that TYPE calls ``name``.

        ``packed_codes`` has a bit for each type code of packed values that stands for this type.
        """
        values = self._values
        if name == b"string":
            return [key for key in keys if isinstance(values.get(key), (bytes, int, bytearray))]
        return [key for key in keys if getattr(values.get(key), "type_name", None) == name]

    def expired_among(self, keys: list[bytes]) -> list[bytes]:
        """Return those keys that have expired but are still stored."""
        now_ms = self._clock.now_ms
        return [key for key in keys if self._expiries.get(key, now_ms) < now_ms]

    def keys_with(self, text: bytes, first: int, count: int) -> list[bytes]:
        """Return those of ``count`` keys from a position on that contain ``text``."""
        return [key for key in self._all_keys()[first : first + count] if text in key]

    def slots_part(self, slots: list[int], text_bytes: int, chunk_bytes: int) -> SlotsPart:
        """Return all keys of these hash slots, in the order of :meth:`slot_keys`.

        Only C encodes keys: strings and packed values whose key and string have less than ``text_bytes`` together.
        A chunk ends with the key that takes it to ``chunk_bytes``.
        """
        return [], *self._part_of([key for slot in slots for key in self.slot_keys(slot, -1)])

    def _part_of(self, keys: list[bytes]) -> tuple[dict[bytes, Any], dict[bytes, int]]:
        return {key: self._values[key] for key in keys}, {
            key: self._expiries[key] for key in keys if key in self._expiries
        }

    def slot_size(self, slot: int) -> int:
        """Return the number of keys in a hash slot."""
        assert self._slots is not None
        return len(self._slots.get(slot, ()))

    def slot_sizes(self, slots: list[int]) -> list[int]:
        """Return the number of keys in each of these hash slots."""
        assert self._slots is not None
        return list(map(len, map(self._slots.get, slots, repeat(()))))

    def slot_keys(self, slot: int, count: int) -> list[bytes]:
        """Return up to ``count`` keys of a hash slot, the newest first; all if it is negative."""
        assert self._slots is not None
        keys = self._slots.get(slot, {})
        return list(islice(reversed(keys), len(keys) if count < 0 else count))

    def key_bytes(self, key: bytes) -> int:
        """Return the memory of a key and its value, as ``memory_bytes`` has last counted it; 0 for a missing key."""
        if key not in self._values:
            return 0
        size = self._sizes[key] if key in self._sizes else sys.getsizeof(self._values[key])
        return _ENTRY_BYTES + len(key) + size + (_EXPIRY_BYTES if key in self._expiries else 0)

    def large_keys(self, count: int) -> list[bytes]:
        """Return up to ``count`` keys whose values take LARGE_BYTES, or once did."""
        return list(islice(self._large, count))

    def look_ahead(self, requests: list[list[bytes]], first: int) -> int:
        """Prefetch the memory for the keys of requests that run soon, from ``first`` on.

        Return the index of the request before which to call it again. Only the compiled build does it.
        """
        return len(requests)

    def look_ahead_in(self, request: list[bytes], first: int, step: int) -> int:
        """Prefetch for one request with many keys: the arguments ``first``, ``first + step`` and so on."""
        return len(request)

    def look_ahead_slots(self, slots: list[int]) -> None:
        """Prefetch for up to 32 hash slots whose keys are read or removed next."""


TABLE: Final[type[Table]] = getattr(kernel, "Table", Table)
KEY_CLOCK: Final[type[KeyClock]] = getattr(kernel, "KeyClock", KeyClock)
"""The classes in use: C in the compiled build, otherwise Python."""
