"""The nodes of a stream, each with about a hundred entries. The compiled build has them in C (stream_nodes.c).

A node holds consecutive entries, the deleted ones included. The first entry defines the master's id and fields. Clients
see where nodes end, because trimming with ``~`` removes whole nodes. A node therefore knows the size of its listpack in
Redis.

This module is the reference: the C does the same. Positions of entries ascend, but are other numbers in C, where a node
is stored as in a file. The ids of live entries ascend. The ids of all entries ascend only while ``is_sorted``: XSETID
may set the last id below that of a deleted entry.

Source: streamAppendItem in t_stream.c, lpEncode* in listpack.c and rax.c of Redis 7.0.15. Units: bytes of a listpack.
An id is an integer of 128 bits: see cluster/store/keyspace/stream_ids.py.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from cluster.base.native import kernel
from cluster.base.native.kernel import bulk, bulk_array, id_text

_PART_MASK: Final = (1 << 64) - 1
_INT64_MAX: Final = (1 << 63) - 1
_ID_BYTES: Final = 16
_FRAME_BYTES: Final = 7  # Total size, number of elements, end mark.
_NODE_BYTES: Final = 600
_ENTRY_BYTES: Final = 170
_TEXT_BYTES: Final = 48
"""The memory of the objects of a node, an entry and a text here, without the texts' bytes."""
_BYTES_MAX: Final = 1 << 30
"""STREAM_LISTPACK_MAX_SIZE: the limit for a node, whatever the settings are, and for the texts of an entry."""


def _integer_bytes(number: int) -> int:
    """Return the size of a 64-bit integer in a listpack, including its backward length."""
    number &= _PART_MASK
    if number <= 127:
        return 2
    magnitude = (number if number <= _INT64_MAX else number ^ _PART_MASK).bit_length()
    return 3 if magnitude <= 12 else 4 if magnitude <= 15 else 5 if magnitude <= 23 else 6 if magnitude <= 31 else 10


def _text_bytes(text: bytes) -> int:
    """Return the size of a string in a listpack, which stores the text of an integer as an integer."""
    if (number := kernel.parse_int64(text)) is not None:
        return _integer_bytes(number)
    size = len(text)
    encoded = size + (1 if size < 64 else 2 if size < 4096 else 5)
    return encoded + (1 if encoded < 128 else 2 if encoded < 16383 else 3 if encoded < 2097151 else 4)


def _radix_nodes(ids: list[int]) -> int:
    """Return the number of nodes in a compressed radix tree of ids, given in ascending order as keys of 16 bytes.

    The tree forks after the common prefix of two neighbours. A fork contains the first byte of each branch. The
    remaining bytes of a branch, up to the next fork or the end of the key, form one node if there are any.
    """
    if not ids:
        return 1
    count = len(ids)  # One node for each key.
    open_forks = [-1]  # Positions of the forks above the current key; -1 is the root.
    forks = [_ID_BYTES - ((one ^ other).bit_length() + 7) // 8 for one, other in pairwise(ids)]
    for fork in (*forks, -1):  # After the last key, all forks close up to the root.
        below = _ID_BYTES
        while open_forks[-1] > fork:
            count += _branch_nodes(open_forks[-1], below)
            below = open_forks.pop()
        count += _branch_nodes(fork, below)
        if open_forks[-1] != fork:
            count += 1
            open_forks.append(fork)
    return count


def _branch_nodes(fork: int, below: int) -> int:
    """Return 1 if a branch has bytes between a fork and the next fork or end below it, else 0."""
    return 1 if below - fork > 1 else 0


class StreamNode:
    """A node of a stream: consecutive entries."""

    def __init__(self, master_id: int, fields: list[bytes]) -> None:
        self.master_id = master_id
        self.fields = fields
        """The field names of the node's master entry."""
        self.entries: list[tuple[int, list[bytes]]] = []
        """The id of each entry, and its fields and values, alternating."""
        self.dead: set[int] = set()
        """The positions of deleted entries."""
        self.last_id = master_id
        """The id of the last entry, even if it was deleted."""
        self.is_sorted = True
        self._memory_bytes = _NODE_BYTES
        self._bytes = _integer_bytes(len(fields)) + sum(map(_text_bytes, fields)) + _integer_bytes(0)

    @property
    def count(self) -> int:
        """The number of entries, including the deleted ones."""
        return len(self.entries)

    @property
    def dead_count(self) -> int:
        """The number of deleted entries."""
        return len(self.dead)

    @property
    def live_count(self) -> int:
        """The number of entries that are not deleted."""
        return len(self.entries) - len(self.dead)

    def size_bytes(self) -> int:
        """Return the size of the node's listpack in Redis."""
        return _FRAME_BYTES + _integer_bytes(self.live_count) + _integer_bytes(len(self.dead)) + self._bytes

    def append(self, entry_id: int, pairs: list[bytes], node_bytes: int, node_entries: int) -> bool:
        """Add an entry: ``pairs`` are field, value, field, value … Return False if the node is full.

        0 stands for no limit. A node always takes its first entry. Raises OverflowError if the entry is too large.
        """
        added_bytes = sum(map(len, pairs))
        if added_bytes > _BYTES_MAX:
            raise OverflowError("the entry is too large")
        if self.entries and (
            0 < node_entries <= len(self.entries)
            or self.size_bytes() + added_bytes >= min(node_bytes or _BYTES_MAX, _BYTES_MAX)
        ):
            return False
        texts = pairs[1::2] if self.shares_fields(pairs) else [b"%d" % (len(pairs) // 2), *pairs]
        milliseconds = (entry_id >> 64) - (self.master_id >> 64)
        sequence = (entry_id & _PART_MASK) - (self.master_id & _PART_MASK)
        self._bytes += sum(map(_integer_bytes, (0, milliseconds, sequence, len(texts) + 3)))
        self._bytes += sum(map(_text_bytes, texts))
        self.is_sorted = self.is_sorted and (entry_id > self.last_id or not self.entries)
        self.last_id = entry_id
        self.entries.append((entry_id, pairs))
        self._memory_bytes += _ENTRY_BYTES + _TEXT_BYTES * len(pairs) + added_bytes
        return True

    def shares_fields(self, pairs: list[bytes]) -> bool:
        """Return whether an entry has the same fields as the node's master entry."""
        return pairs[::2] == self.fields

    def span(self, start: int, end: int, most: int, backwards: bool) -> list[int]:
        """Return the positions of the live entries with ids from ``start`` to ``end``, both included.

        They are at most ``most`` (0: all), the last ones first if ``backwards``.
        """
        dead = self.dead
        found = [
            position for position, entry in enumerate(self.entries) if start <= entry[0] <= end and position not in dead
        ]
        if backwards:
            found.reverse()
        return found[:most] if most else found

    def id_at(self, position: int) -> int:
        """Return the id of an entry."""
        return self.entries[position][0]

    def pairs_at(self, position: int) -> list[bytes]:
        """Return the fields and values of an entry, alternating."""
        return self.entries[position][1]

    def encode(self, positions: list[int]) -> list[bytes]:
        """Encode entries for a client: for each an array of its id, and an array of its fields and values."""
        found = map(self.entries.__getitem__, positions)
        return [b"*2\r\n" + bulk(id_text(entry_id)) + bulk_array(pairs) for entry_id, pairs in found]

    def delete(self, positions: list[int]) -> None:
        """Mark entries as deleted."""
        self.dead.update(positions)

    def copy(self) -> StreamNode:
        """Return an independent copy."""
        other = StreamNode(self.master_id, self.fields)
        other.entries, other.dead = self.entries.copy(), self.dead.copy()
        other.last_id, other.is_sorted, other._bytes = self.last_id, self.is_sorted, self._bytes
        other._memory_bytes = self._memory_bytes
        return other

    def __sizeof__(self) -> int:
        return self._memory_bytes

    def pack(self) -> bytes:
        """Return the node's listpack. Only the C code can do it: see stream_layout.node_listpack."""
        raise NotImplementedError

    @staticmethod
    def unpack(master_id: int, listpack: bytes, least_id: int) -> StreamNode | None:
        """Return the node that a file contains, or None if it has to be read entry by entry.

        The C code returns a node if the listpack is exactly as Redis writes it and no live id is less than
        ``least_id``.
        """
        return None

    @staticmethod
    def radix_nodes(nodes: list[StreamNode]) -> int:
        """Return the number of nodes in the radix tree in which Redis keeps these nodes, whose master ids ascend."""
        return _radix_nodes([node.master_id for node in nodes])


STREAM_NODE: Final[type[StreamNode]] = getattr(kernel, "StreamNode", StreamNode)
"""The class in use: C in the compiled build, otherwise Python."""
