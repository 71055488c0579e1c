"""A mapping that grows without a stall.

A dict that is full copies all its entries, which takes 100 ms for 700,000. This mapping spreads its entries over many
small dicts, the blocks, and grows by splitting one block at a time (linear hashing). While it has a single block, it
keeps the order of insertion.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final, Generic, TypeVar

from cluster.keyspace.reclaim import RECLAIMER

V = TypeVar("V")

BLOCK_ENTRIES: Final = 4096
"""The most entries that the average block has."""
_DICT_BITS: Final = 16
"""A dict places its entries by the lowest bits of their hashes, so the entries of a block must not share those."""


class BlockDict(Generic[V]):
    """A mapping from bytes to values other than None."""

    def __init__(self) -> None:
        self.blocks: list[dict[bytes, V]] = [{}]
        """A split moves entries only to a new last block. A reader who takes one block after the other therefore
        misses no entry, even if the mapping grows meanwhile."""
        self._mask = 0
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self.blocks)

    def get(self, key: bytes) -> V | None:
        return self._block_of(key).get(key)

    def set(self, key: bytes, value: V) -> None:
        block = self._block_of(key)
        before = len(block)
        block[key] = value
        self._count += len(block) - before
        if self._count > BLOCK_ENTRIES * len(self.blocks):
            self._split()

    def pop(self, key: bytes) -> V | None:
        """Remove a key and return its value, or None if it is missing."""
        value = self._block_of(key).pop(key, None)
        if value is not None:
            self._count -= 1
        return value

    def clear(self) -> None:
        """Remove all entries. Those of a large mapping are freed in steps."""
        if len(self.blocks) > 1:
            RECLAIMER.free_later(self.blocks)
        self.blocks, self._mask, self._count = [{}], 0, 0

    def _block_of(self, key: bytes) -> dict[bytes, V]:
        if not self._mask:
            return self.blocks[0]
        index = (hash(key) >> _DICT_BITS) & self._mask
        return self.blocks[index if index < len(self.blocks) else index & (self._mask >> 1)]

    def _split(self) -> None:
        """Add a block, with half the entries of the block whose index lacks the new one's highest bit."""
        new = len(self.blocks)
        mask = self._mask if new <= self._mask else 2 * self._mask + 1
        old = new & (mask >> 1)
        staying: dict[bytes, V] = {}
        moving: dict[bytes, V] = {}
        for key, value in self.blocks[old].items():
            (moving if (hash(key) >> _DICT_BITS) & mask == new else staying)[key] = value
        self.blocks.append(moving)  # A MemoryError up to here changes nothing.
        self.blocks[old], self._mask = staying, mask
