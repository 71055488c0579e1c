"""A mapping that grows without a stall.

A dict that is full copies all its entries, which takes 100 ms for 700,000. This mapping spreads its entries over many
small dicts, the blocks, and grows by splitting one block at a time (linear hashing). While it has a single block, it
keeps the order of insertion.

A mapping that is usually small begins as a dict, which is quicker and smaller. Its owner passes it through
:func:`with_room` before adding a key.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import TYPE_CHECKING, Final, Generic, TypeVar, final

from cluster.store.keyspace.reclaim import RECLAIMER

if TYPE_CHECKING:
    from mypy_extensions import i64

K = TypeVar("K")
V = TypeVar("V")

BLOCK_ENTRIES: Final = 1024
"""The number of entries for which the mapping adds a block."""
_DICT_BITS: Final = 16
"""A dict places its entries by the lowest bits of their hashes, so the entries of a block must not share those."""


def _block_bits(key: object, mask: int) -> int:
    code: i64 = hash(key)  # As an int, every other hash would need the compiled build's arithmetic of long integers.
    return (code >> _DICT_BITS) & mask


@final
class BlockDict(Generic[K, V]):
    """A part of the interface of a dict. The hashes of the keys must be random in all bits, as those of bytes are."""

    def __init__(self, first_block: dict[K, V], first_split: int = 0) -> None:
        """With ``first_split``, the mapping keeps its single block, which is quicker, up to so many entries."""
        self.blocks = [first_block]
        """A split moves entries only to a new last block. A reader who takes one block after the other therefore
        misses no entry, even if the mapping grows meanwhile."""
        self._mask = 0
        self._count = len(first_block)
        self._first_split = self._next_split = first_split or BLOCK_ENTRIES

    def __del__(self) -> None:
        self._free_in_steps()

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[K]:
        return chain.from_iterable(self.blocks)

    def __contains__(self, key: object) -> bool:
        return key in self.block_of(key)

    def __getitem__(self, key: K) -> V:
        return self.block_of(key)[key]

    def __setitem__(self, key: K, value: V) -> None:
        block = self.block_of(key)
        before = len(block)
        block[key] = value
        self._count += len(block) - before
        if self._count > self._next_split:
            self._split()

    def __delitem__(self, key: K) -> None:
        del self.block_of(key)[key]
        self._count -= 1

    def get(self, key: K) -> V | None:
        return self.block_of(key).get(key)

    def pop(self, key: K, default: None) -> V | None:
        """Remove a key and return its value, or None if it is missing."""
        block = self.block_of(key)
        if key not in block:
            return None
        self._count -= 1
        return block.pop(key)

    def values(self) -> Iterator[V]:
        return chain.from_iterable([block.values() for block in self.blocks])

    def items(self) -> Iterator[tuple[K, V]]:
        return chain.from_iterable([block.items() for block in self.blocks])

    def clear(self) -> None:
        self._free_in_steps()
        self.blocks, self._mask, self._count, self._next_split = [{}], 0, 0, self._first_split

    def _free_in_steps(self) -> None:
        if len(self.blocks) > 1 or self._count > BLOCK_ENTRIES:
            RECLAIMER.free_later(self.blocks)

    def block_of(self, key: object) -> dict[K, V]:
        """Return the block for a key. The caller may replace values in it, but neither add nor remove a key."""
        if not self._mask:
            return self.blocks[0]
        index = _block_bits(key, self._mask)
        return self.blocks[index if index < len(self.blocks) else index & (self._mask >> 1)]

    def _split(self) -> None:
        """Add a block, with half the entries of the block whose index lacks the new one's highest bit."""
        new = len(self.blocks)
        mask = self._mask if new <= self._mask else 2 * self._mask + 1
        old = new & (mask >> 1)
        staying: dict[K, V] = {}
        moving: dict[K, V] = {}
        for key, value in self.blocks[old].items():
            (moving if _block_bits(key, mask) == new else staying)[key] = value
        self.blocks.append(moving)  # A MemoryError up to here changes nothing.
        self.blocks[old], self._mask = staying, mask
        # After a late first split, the splits that are overdue must not all fall into one command.
        self._next_split = max(BLOCK_ENTRIES * len(self.blocks), self._count + BLOCK_ENTRIES // 4)


GrowingDict = dict[K, V] | BlockDict[K, V]
"""A dict that :func:`with_room` replaces when it becomes large."""


def with_room(mapping: GrowingDict[K, V]) -> GrowingDict[K, V]:
    """Return the mapping, or a :class:`BlockDict` that takes its place if it is a full dict."""
    return BlockDict(mapping) if isinstance(mapping, dict) and len(mapping) >= BLOCK_ENTRIES else mapping
