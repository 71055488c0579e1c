"""Bit operations on strings: count, find and combine bits, and read or write integer fields.

The loops over long strings are in cluster/base/native/bit_loops.py.

Bits are numbered as in Redis: bit 0 is the highest bit of byte 0. Ranges include both ends. Spec: bitops.c.
"""

from __future__ import annotations

from typing import Final

from cluster.base.native.bit_loops import COMBINE_BITS, COUNT_BITS, COUNT_FILLERS

_count_bits: Final = COUNT_BITS  # Compiled code reads a constant faster than an imported name.
_count_fillers: Final = COUNT_FILLERS
_combine_bits: Final = COMBINE_BITS

Bytes = bytes | bytearray


def count_ones(content: Bytes, first: int, last: int) -> int:
    """Return the number of bits that are 1 from bit ``first`` to bit ``last``. Both must exist."""
    start, end = first >> 3, last >> 3
    outside = content[start] >> 8 - (first & 7) << 8 | content[end] & 0x7F >> (last & 7)
    return _count_bits(content, start, end + 1) - (outside.bit_count() if outside else 0)


def find(content: Bytes, wanted: int, first: int, last: int) -> int | None:
    """Return the first bit with the value ``wanted`` from bit ``first`` to bit ``last``, or None. Both must exist."""
    position, end, filler = first >> 3, last >> 3, 0 if wanted else 0xFF
    matches = (content[position] ^ filler) & 0xFF >> (first & 7)
    if not matches and position < end:
        position += 1 + _count_fillers(content, position + 1, end, wanted == 0)
        matches = content[position] ^ filler
    found = position * 8 + 8 - matches.bit_length()
    return found if found <= last else None


OPERATORS: Final = {b"AND": b"&", b"OR": b"|", b"XOR": b"^", b"NOT": b"~"}
FIRST_AGAINST_OTHERS: Final = (b"DIFF", b"DIFF1", b"ANDOR")
"""The operations that combine the first string with the union of the others."""


def combine(operation: bytes, contents: list[Bytes]) -> bytearray:
    """Combine at least one string with an operation of BITOP. Shorter strings are extended with zeros."""
    if operation in OPERATORS:
        return _combine_bits(OPERATORS[operation], contents)
    if operation == b"ONE":
        seen, repeated = contents[0], bytearray()
        for content in contents[1:]:
            repeated = _combine_bits(b"|", [repeated, _combine_bits(b"&", [seen, content])])
            seen = _combine_bits(b"|", [seen, content])
        return _combine_bits(b"^", [seen, repeated])
    first, others = contents[0], _combine_bits(b"|", contents[1:])
    both = _combine_bits(b"&", [first, others])
    return both if operation == b"ANDOR" else _combine_bits(b"^", [both, first if operation == b"DIFF" else others])


# Fields ---------------------------------------------------------------------------------------------------------------


def read_field(content: Bytes, offset: int, width: int) -> int:
    """Return the unsigned integer of ``width`` bits (at most 64) at a bit offset. Zeros follow the string's end."""
    end, window = offset + width + 7 >> 3, 0
    for position in range(offset >> 3, end):
        window = window << 8 | (content[position] if position < len(content) else 0)
    return window >> end * 8 - offset - width & (1 << width) - 1


def write_field(content: bytearray, offset: int, width: int, value: int) -> None:
    """Store the lowest ``width`` bits of ``value`` at a bit offset. The string must be long enough."""
    end = offset + width + 7 >> 3
    shift = end * 8 - offset - width
    mask, bits = (1 << width) - 1 << shift, value << shift
    for position in range(end - 1, (offset >> 3) - 1, -1):
        content[position] = (content[position] & ~mask | bits & mask) & 0xFF
        mask, bits = mask >> 8, bits >> 8
