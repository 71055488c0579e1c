"""Bit operations on strings: count, find and combine bits, and read or write integer fields.

The functions work on large pieces with Python's C code, so strings of megabytes are fast too.

Bits are numbered as in Redis: bit 0 is the highest bit of byte 0. Ranges include both ends. Spec: bitops.c.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import and_, or_, xor
from typing import Final

_CHUNK_BYTES: Final = 1 << 14
"""The size of the pieces in which long strings are processed. A piece fits into the processor's cache."""
_FILLERS: Final = (b"\xff" * _CHUNK_BYTES, b"\x00" * _CHUNK_BYTES)
"""Two pieces to compare with: the first has only bits that are 1, the second only bits that are 0."""
_INVERTED: Final = bytes(range(255, -1, -1))

Bytes = bytes | bytearray


def count_ones(content: Bytes, first: int, last: int) -> int:
    """Return the number of bits that are 1 from bit ``first`` to bit ``last``. Both must exist."""
    start, end = first >> 3, last >> 3
    total = 0
    for place in range(start, end + 1, _CHUNK_BYTES):
        total += int.from_bytes(content[place : min(place + _CHUNK_BYTES, end + 1)], "little").bit_count()
    total -= (content[start] >> 8 - (first & 7)).bit_count()
    return total - (content[end] & 0x7F >> (last & 7)).bit_count()


def find(content: Bytes, wanted: int, first: int, last: int) -> int | None:
    """Return the first bit with the value ``wanted`` from bit ``first`` to bit ``last``, or None. Both must exist."""
    if wanted == 0:
        hidden_before, hidden_after = 0xFF << 8 - (first & 7) & 0xFF, 0x7F >> (last & 7)
    else:
        hidden_before, hidden_after = 0xFF >> (first & 7), 0xFF << 7 - (last & 7) & 0xFF
    start, end = first >> 3, last >> 3

    def seen(place: int) -> int:
        """Return a byte in which all bits outside of the range have the other value."""
        byte = content[place]
        if place == start:
            byte = byte | hidden_before if wanted == 0 else byte & hidden_before
        if place == end:
            byte = byte | hidden_after if wanted == 0 else byte & hidden_after
        return byte

    if start < end and first & 7:
        byte = seen(start)
        if byte != _FILLERS[wanted][0]:
            return _first_in_byte(start, byte, wanted)
        start += 1
        hidden_before = 0 if wanted == 0 else 0xFF
    place = _skip(content, wanted, start, end)
    byte = seen(place)
    return None if byte == _FILLERS[wanted][0] else _first_in_byte(place, byte, wanted)


def _skip(content: Bytes, wanted: int, start: int, end: int) -> int:
    """Return the first place from ``start`` on whose byte has a wanted bit, or ``end``."""
    filler = _FILLERS[wanted]
    while start + _CHUNK_BYTES <= end and content.startswith(filler, start):
        start += _CHUNK_BYTES
    piece = content[start : min(start + _CHUNK_BYTES, end)]
    return start + len(piece) - len(piece.lstrip(filler[:1]))


def _first_in_byte(place: int, byte: int, wanted: int) -> int:
    return place * 8 + 8 - (byte if wanted else ~byte & 0xFF).bit_length()


def invert(content: Bytes) -> bytearray:
    """Return the string with every bit inverted (BITOP NOT)."""
    return bytearray(content).translate(_INVERTED)


COMBINATIONS: Final[dict[bytes, Callable[[int, int], int]]] = {b"AND": and_, b"OR": or_, b"XOR": xor}
FIRST_AGAINST_OTHERS: Final[dict[bytes, Callable[[int, int], int]]] = {
    b"DIFF": lambda first, others: first & ~others,
    b"DIFF1": lambda first, others: others & ~first,
    b"ANDOR": and_,
}
"""The operations that combine the first string with the union of the others."""


def combine(operation: bytes, contents: list[Bytes]) -> bytearray:
    """Combine at least one string with an operation of BITOP but NOT. Shorter strings are extended with zeros."""
    size = max(map(len, contents))
    result = int.from_bytes(contents[0], "little")
    if operation == b"ONE":
        repeated = 0
        for content in contents[1:]:
            number = int.from_bytes(content, "little")
            repeated |= result & number
            result |= number
        result ^= repeated
    elif operation in FIRST_AGAINST_OTHERS:
        result = FIRST_AGAINST_OTHERS[operation](result, int.from_bytes(combine(b"OR", contents[1:]), "little"))
    else:
        apply = COMBINATIONS[operation]
        for content in contents[1:]:
            result = apply(result, int.from_bytes(content, "little"))
    return bytearray(result.to_bytes(size, "little"))


# Fields ---------------------------------------------------------------------------------------------------------------


def read_field(content: Bytes, offset: int, width: int) -> int:
    """Return the unsigned integer of ``width`` bits (at most 64) at a bit offset. Zeros follow the string's end."""
    end, window = offset + width + 7 >> 3, 0
    for place in range(offset >> 3, end):
        window = window << 8 | (content[place] if place < len(content) else 0)
    return window >> end * 8 - offset - width & (1 << width) - 1


def write_field(content: bytearray, offset: int, width: int, value: int) -> None:
    """Store the lowest ``width`` bits of ``value`` at a bit offset. The string must be long enough."""
    end = offset + width + 7 >> 3
    shift = end * 8 - offset - width
    mask, bits = (1 << width) - 1 << shift, value << shift
    for place in range(end - 1, (offset >> 3) - 1, -1):
        content[place] = (content[place] & ~mask | bits & mask) & 0xFF
        mask, bits = mask >> 8, bits >> 8
