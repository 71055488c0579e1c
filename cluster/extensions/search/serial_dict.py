"""A mapping that keeps its order of insertion, and grows without a stall."""

from __future__ import annotations

import sys
from bisect import bisect_right
from collections.abc import Iterator
from itertools import chain
from typing import Any, Final, Generic, TypeVar

K = TypeVar("K")
V = TypeVar("V")

BLOCK_ENTRIES: Final = 4096


def shrink(table: dict[Any, Any]) -> None:
    """Free the unused memory of a dict that has just lost an entry. Python frees it only when the dict grows."""
    if len(table).bit_count() < 2 and sys.getsizeof(table) > 512 + 128 * len(table):
        entries = dict(table)
        table.clear()
        table.update(entries)


class SerialDict(Generic[K, V]):
    """Each key has a serial number, which is greater than those of all earlier keys and tells the key's block.

    Loops over many keys look them up in ``blocks[bisect_right(ends, serial)]``, because a call would double their cost.
    """

    __slots__ = ("_count", "blocks", "ends")

    def __init__(self, first_block: dict[K, V]) -> None:
        self.blocks = [first_block]
        self.ends: list[int] = []
        """For each block but the last, the serial number at which the next one begins."""
        self._count = len(first_block)

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[K]:
        return chain.from_iterable(self.blocks)

    def __reversed__(self) -> Iterator[K]:
        return chain.from_iterable(map(reversed, reversed(self.blocks)))

    def block_of(self, serial: int) -> dict[K, V]:
        return self.blocks[bisect_right(self.ends, serial)]

    def append(self, serial: int, key: K, value: V) -> None:
        if len(self.blocks[-1]) >= BLOCK_ENTRIES:
            self.blocks.append({})
            self.ends.append(serial)
        self.blocks[-1][key] = value
        self._count += 1

    def pop(self, serial: int, key: K) -> V:
        position = bisect_right(self.ends, serial)
        block = self.blocks[position]
        value = block.pop(key)
        self._count -= 1
        if block or not self.ends:
            shrink(block)
        else:
            del self.blocks[position], self.ends[max(position - 1, 0)]
        return value
