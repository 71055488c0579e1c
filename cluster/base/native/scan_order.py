"""The order in which scans go through keys and members. The compiled build has it in C (index.h).

The position of a name is the lowest 30 bits of its hash, in reverse order. Python chooses the seed of that hash when
the process starts, so clients cannot prepare names that collide.

A cursor is a position. A step returns the next names from there on, and the position of the name behind them. No write
changes the position of a name. So a scan returns each name that stays, and none twice, even if another table replaces
the first one meanwhile.

The lowest bits of a hash choose its bucket, so a bucket has one range of positions. Buckets are added and removed one
at a time (linear hashing).

Source: dict.c (dictScan). Redis's cursor names a whole bucket, so it repeats names when a table shrinks.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

POSITIONS: Final = 1 << 30
"""The number of positions. Cursors fit into a signed 32-bit number, as Redis's usually do."""
NAME_BYTES: Final = 16
"""The memory that a :class:`ScanOrder` needs for a name, on average."""
_MOST_PER_BUCKET: Final = 16
_LEAST_PER_BUCKET: Final = 4
"""The limits for the average number of names in a bucket."""
_REVERSED: Final = [int(f"{bits:010b}"[::-1], 2) for bits in range(1024)]


def _reverse(bits: int) -> int:
    return _REVERSED[bits & 1023] << 20 | _REVERSED[bits >> 10 & 1023] << 10 | _REVERSED[bits >> 20 & 1023]


def position_of(name: bytes) -> int:
    """Return the position of a key or member. It is valid in this process only."""
    return _reverse(hash(name))


class ScanOrder:
    """The names of a table by their positions."""

    def __init__(self, names: Iterable[bytes] = ()) -> None:
        self._buckets: list[list[bytes]] = [[]]
        self._mask = 0
        """The lowest 2^n - 1 that is at least the number of the last bucket."""
        self._count = 0
        for name in names:
            self.add(name)

    def _bucket(self, bits: int) -> list[bytes]:
        number = bits & self._mask
        return self._buckets[number if number < len(self._buckets) else number & self._mask >> 1]

    def add(self, name: bytes) -> None:
        """Add a name, which must be new."""
        self._bucket(hash(name)).append(name)
        self._count += 1
        if self._count > _MOST_PER_BUCKET * len(self._buckets):
            self._add_bucket()

    def remove(self, name: bytes) -> None:
        """Remove a name, which must exist."""
        self._bucket(hash(name)).remove(name)
        self._count -= 1
        if self._count < _LEAST_PER_BUCKET * (len(self._buckets) - 1):
            self._remove_bucket()

    def _add_bucket(self) -> None:
        added = len(self._buckets)
        self._mask |= added
        bit = (self._mask + 1) // 2
        names = self._buckets[added - bit]
        self._buckets.append([name for name in names if hash(name) & bit])
        self._buckets[added - bit] = [name for name in names if not hash(name) & bit]

    def _remove_bucket(self) -> None:
        names = self._buckets.pop()
        self._buckets[len(self._buckets) & self._mask >> 1] += names
        if len(self._buckets) == (self._mask + 1) // 2:
            self._mask >>= 1

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Return the next cursor, or 0 at the end, and ``count`` names; fewer at the end. ``count`` is at least 1.

        Names that share a position are returned together, even beyond ``count``. A cursor that is no position is 0.
        """
        found: list[bytes] = []
        start, last = cursor if cursor < POSITIONS else 0, -1
        while start < POSITIONS:
            bits = _reverse(start)
            for position, name in sorted([(_reverse(hash(name)), name) for name in self._bucket(bits)]):
                if position < start:
                    continue
                if len(found) >= count and position != last:
                    return position, found
                found.append(name)
                last = position
            start = self._behind_bucket(start, bits)
        return 0, found

    def _behind_bucket(self, position: int, bits: int) -> int:
        """Return the first position of the next bucket. ``bits`` is the position in reverse order."""
        half = self._mask >> 1
        is_split = (bits & half) + (self._mask - half) < len(self._buckets)
        return (position | _reverse(~(self._mask if is_split else half))) + 1

    def copy(self) -> ScanOrder:
        """Return an independent copy."""
        other = ScanOrder()
        other._buckets, other._mask, other._count = list(map(list.copy, self._buckets)), self._mask, self._count
        return other

    def drain(self, count: int) -> None:
        """Free at least ``count`` names, or all, of an order that is no longer used."""
        rest = max(self._count - count, 0)
        while self._count > rest:
            self._count -= len(self._buckets.pop())
