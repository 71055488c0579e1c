"""Hidden slots: their keys are being imported, or wait for their deletion.

The keys stay in the ordinary tables, so that snapshots, files and replicas have them. :class:`HiddenSlots` counts and
samples the other keys of a table. Commands that name a key need nothing of this: the node redirects them.

Expiry and eviction "park" each hidden key that they encounter, which excludes it from their candidates
(``Table.park``). After a slot is shown again, the sweep unparks all keys in steps. Hiding and showing therefore take no
time for each key.

Units: sets of slots are integer bitmaps.
"""

from __future__ import annotations

import random
from itertools import compress
from typing import Final

from cluster.base.native.table import Table
from cluster.slots.hashing import key_slot
from cluster.slots.ranges import ALL_SLOT_BITS, BITMAP_BYTES, bits_to_slots

_ATTEMPTS: Final = 32
_SPARE_KEYS: Final = 1024
KEYS_TO_COUNT: Final = 10_000
"""The maximum number of keys that one request examines to count the hidden ones that expire.

It estimates the others.
"""


class HiddenSlots:
    """The hidden slots of a keyspace."""

    def __init__(self, rng: random.Random) -> None:
        self.bits = 0
        self.must_unpark = False
        """True while visible slots may still have parked keys, which active expiry skips."""
        self._bitmap = bytes(BITMAP_BYTES)
        self._slots: list[int] = []
        self._rng = rng
        self._spare: dict[int, list[bytes]] = {}
        """Visible keys for random choices, by the id of their table. Some may be gone."""

    def replace(self, bits: int) -> None:
        """Hide exactly these slots."""
        self.must_unpark = self.must_unpark or bool(self.bits & ~bits)
        self.bits, self._bitmap, self._slots = bits, bits.to_bytes(BITMAP_BYTES, "little"), bits_to_slots(bits)
        self._spare.clear()

    def has_slot(self, slot: int) -> bool:
        return bool(self._bitmap[slot >> 3] >> (slot & 7) & 1)

    def has_key(self, key: bytes) -> bool:
        """Return whether the slot of a key is hidden."""
        return bool(self._slots) and self.has_slot(key_slot(key))

    def visible(self, keys: list[bytes]) -> list[bytes]:
        """Return those of the keys that are not hidden."""
        return [key for key in keys if not self.has_slot(key_slot(key))] if self._slots else keys

    def count_visible(self, table: Table) -> int:
        """Return the number of visible keys."""
        return len(table) - sum(table.slot_sizes(self._slots)) if len(table) else 0

    def count_visible_expiring(self, table: Table) -> int:
        """Return the number of visible keys with an expiry time.

        The table keeps the count of a slot that it has counted once, or that was empty when the hiding began.
        """
        if not (self._slots and table.expiring):
            return table.expiring
        sizes = table.slot_sizes(self._slots)
        visible = len(table) - sum(sizes)
        if not visible or table.expiring == len(table):
            return visible
        hidden = uncounted = 0
        allowance = KEYS_TO_COUNT
        for slot, size in compress(zip(self._slots, sizes, strict=True), sizes):
            count = table.slot_expiring(slot, False)
            if count is None and size <= allowance:
                allowance -= size
                count = table.slot_expiring(slot, True)
            if count is None:
                uncounted += size
            else:
                hidden += count
        others = table.expiring - hidden
        return others * visible // (visible + uncounted) if uncounted else others

    def soonest(self, table: Table) -> bytes | None:
        """Return the visible key that expires first, or None."""
        while (key := table.soonest()) is not None and self.has_key(key):
            table.park(key)
        return key

    def random_key(self, table: Table, expiring: bool) -> bytes | None:
        """Return a random visible key, or None if there is none. ``expiring``: one with an expiry time."""
        if expiring:
            while (key := table.random_key(True)) is not None and self.has_key(key):
                table.park(key)
            return key
        for _ in range(_ATTEMPTS):
            key = table.random_key(False)
            if key is None or not self.has_key(key):
                return key
        return self._spare_key(table)

    def _spare_key(self, table: Table) -> bytes | None:
        """Return a key of a random visible slot. This serves when nearly all keys are hidden."""
        spare = self._spare.setdefault(id(table), [])
        while spare:
            if (key := spare.pop()) in table:
                return key
        if not self.count_visible(table):
            return None
        slots = bits_to_slots(ALL_SLOT_BITS & ~self.bits)
        slots = list(compress(slots, table.slot_sizes(slots)))
        for slot in self._rng.sample(slots, min(len(slots), _SPARE_KEYS)):
            spare += table.slot_keys(slot, _SPARE_KEYS)
            if len(spare) >= _SPARE_KEYS:
                break
        self._rng.shuffle(spare)
        return spare.pop()
