"""The loops over the bytes of a bitmap (store/keyspace/bits.py). The compiled build has them in bit_loops.c.

This module is the reference. It leaves long loops to Python's own C, and counts in pieces that fit into the cache.
"""

from __future__ import annotations

from functools import reduce
from operator import and_, or_, xor
from typing import Final

from cluster.base.native.choice import chosen

_PIECE_BYTES: Final = 1 << 14
_FILLERS: Final = (b"\x00" * _PIECE_BYTES, b"\xff" * _PIECE_BYTES)
_INVERTED: Final = bytes(range(255, -1, -1))
_OPERATORS: Final = {b"&": and_, b"|": or_, b"^": xor}


def count_bits(content: bytes | bytearray, start: int, stop: int) -> int:
    """Return the number of bits that are 1 in the bytes from ``start`` up to ``stop``, which must exist."""
    pieces = (content[position : min(position + _PIECE_BYTES, stop)] for position in range(start, stop, _PIECE_BYTES))
    return sum(int.from_bytes(piece, "little").bit_count() for piece in pieces)


def count_fillers(content: bytes | bytearray, start: int, stop: int, of_ones: bool) -> int:
    """Return the length of the leading run of bytes that are all ones, or all zeros."""
    filler, position = _FILLERS[of_ones], start
    while position + _PIECE_BYTES <= stop and content.startswith(filler, position):
        position += _PIECE_BYTES
    piece = content[position : min(position + _PIECE_BYTES, stop)]
    return position - start + len(piece) - len(piece.lstrip(filler[:1]))


def combine_bits(operator: bytes, contents: list[bytes | bytearray]) -> bytearray:
    """Combine strings with ``&``, ``|`` or ``^``, or invert one with ``~``. Shorter ones are extended with zeros."""
    if operator == b"~":
        return bytearray(contents[0]).translate(_INVERTED)
    number = reduce(_OPERATORS[operator], (int.from_bytes(content, "little") for content in contents))
    return bytearray(number.to_bytes(max(map(len, contents)), "little"))


COUNT_BITS: Final = chosen("count_bits", count_bits)
COUNT_FILLERS: Final = chosen("count_fillers", count_fillers)
COMBINE_BITS: Final = chosen("combine_bits", combine_bits)
"""The functions in use: C in the compiled build, otherwise Python."""
