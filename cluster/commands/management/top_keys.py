"""Finds the keys with the largest total weight in bounded memory: Filtered Space-Saving, with batched eviction.

A full table drops its lighter half. A key that enters later may have been dropped before, so it competes with a credit
of the largest weight dropped from its hash bucket. Without that credit, a key that becomes hot late could never
displace the earlier ones. With one credit for all keys, a flood of unique keys would displace moderately hot ones.
Reported weights exclude the credit, so they are never too high.
"""

from __future__ import annotations

import zlib
from array import array
from typing import Final

from cluster.slots.hashing import key_slot

KEYS_MAX: Final = 2048
TOTAL_BYTES_MAX: Final = 4 << 20
NAME_BYTES_MAX: Final = 16 << 10
"""Small enough for half a table to hold the 64 keys that HOTKEYS may report."""
_BUCKETS: Final = 1 << 15


def bounded_name(key: bytes) -> bytes:
    """Return the key, or a truncated name for a long one. ``redis-cluster-cli hotkeys`` reads the slot from it."""
    if not is_truncated(key):
        return key
    return b"%b... (%d bytes, crc32 %08x, slot %d)" % (key[:NAME_BYTES_MAX], len(key), zlib.crc32(key), key_slot(key))


def is_truncated(name: bytes) -> bool:
    return len(name) > NAME_BYTES_MAX


class TopKeys:
    """The heaviest keys by one metric."""

    def __init__(self) -> None:
        self._weights: dict[bytes, int] = {}
        self._credits: dict[bytes, int] = {}
        # The heaviest key dropped from each bucket. If it returns, it gets its weight back.
        self._dropped_hashes = array("q", [0]) * _BUCKETS
        self._dropped_weights = array("q", [0]) * _BUCKETS
        self._dropped_totals = array("q", [0]) * _BUCKETS  # Weight plus credit.
        self._name_bytes = 0

    def add(self, name: bytes, weight: int) -> None:
        """Add to the weight of a :func:`bounded_name`."""
        if name in self._weights:
            self._weights[name] += weight
        elif weight:
            if len(self._weights) >= KEYS_MAX or self._name_bytes + len(name) > TOTAL_BYTES_MAX:
                self._drop_lighter_half()
            bucket = zlib.crc32(name) % _BUCKETS
            earlier = self._dropped_weights[bucket] if self._dropped_hashes[bucket] == hash(name) else 0
            self._weights[name] = earlier + weight
            self._credits[name] = self._dropped_totals[bucket] - earlier
            self._name_bytes += len(name)

    def ranking(self) -> list[tuple[bytes, int]]:
        """Return the names with their weights, heaviest first."""
        return sorted(self._weights.items(), key=lambda entry: -entry[1])

    def _drop_lighter_half(self) -> None:
        for name in sorted(self._weights, key=lambda name: self._weights[name] + self._credits[name]):
            if len(self._weights) <= KEYS_MAX // 2 and self._name_bytes <= TOTAL_BYTES_MAX // 2:
                break
            weight, bucket = self._weights.pop(name), zlib.crc32(name) % _BUCKETS
            total = weight + self._credits.pop(name)
            if total > self._dropped_totals[bucket]:
                self._dropped_hashes[bucket] = hash(name)
                self._dropped_weights[bucket] = weight
                self._dropped_totals[bucket] = total
            self._name_bytes -= len(name)
