"""The number of keys in some slots of a table, and an estimate of their memory.

A few keys are measured one by one. Of many keys, a sample stands for the ordinary ones, and the large values are added,
because the table knows them. Units: bytes.
"""

from __future__ import annotations

from itertools import compress
from typing import Final

from cluster.base.native.table import LARGE_BYTES, Table
from cluster.slots.hashing import key_slot

SAMPLES: Final = 500


def measure(table: Table, slots: list[int]) -> tuple[int, int]:
    """Return the number of keys in these slots, and their memory. Read ``table.memory_bytes`` before the call."""
    sizes = table.slot_sizes(slots)
    used, count = list(compress(slots, sizes)), sum(sizes)
    if count <= SAMPLES:
        return count, sum(table.key_bytes(key) for slot in used for key in table.slot_keys(slot, -1))
    sample = list(map(table.key_bytes, _sample(table, used, count)))
    large_keys = table.large_keys(SAMPLES + 1)
    if len(large_keys) > SAMPLES:
        return count, count * sum(sample) // len(sample)
    wanted = set(used)
    large = [size for key in large_keys if key_slot(key) in wanted and (size := table.key_bytes(key)) >= LARGE_BYTES]
    ordinary = [size for size in sample if size < LARGE_BYTES]
    return count, sum(large) + (count - len(large)) * sum(ordinary) // max(len(ordinary), 1)


def _sample(table: Table, slots: list[int], count: int) -> list[bytes]:
    """Return a sample of the ``count`` keys of the slots.

    Scan order is effectively random. Listing a slot returns its newest keys first, so that is only the fallback.
    """
    wanted = set(slots)
    keys = [key for key in table.scan(0, SAMPLES)[1] if key_slot(key) in wanted]
    if len(keys) >= SAMPLES // 10:
        return keys
    passed = 0
    for slot, size in zip(slots, table.slot_sizes(slots), strict=True):  # Each slot contributes by its size.
        taken = passed * SAMPLES // count
        passed += size
        if share := passed * SAMPLES // count - taken:
            keys += table.slot_keys(slot, share)
    return keys
