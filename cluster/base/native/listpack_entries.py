"""Reads and writes the entries of listpacks, as listpack.c does. store/persistence/listpack.py has the format."""

from __future__ import annotations

import math
import struct
from collections.abc import Callable, Iterable
from typing import Final

from cluster.base.errors import DeepDamage
from cluster.base.native.choice import chosen
from cluster.base.native.kernel import parse_int64

_INTEGER_LIMIT: Final = float((1 << 63) // 2)
HEADER: Final = struct.Struct("<IH")
END: Final = 0xFF
COUNT_UNKNOWN: Final = 0xFFFF
# Data bytes of the encodings 0xF1 to 0xF4, which are signed integers.
INTEGER_WIDTHS: Final = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}
_TEXTS_7: Final = [b"%d" % number for number in range(0x80)]
_TEXTS_13: Final[dict[int, bytes]] = {}
"""The texts of 13-bit integers that were read before, 8192 at most."""


def read_entries_in_python(data: bytes, position: int, most: int) -> tuple[list[bytes], int]:
    """Implement :data:`read_entries` in Python."""
    last = len(data) - 1
    entries: list[bytes] = []
    try:
        while (first := data[position]) != END and len(entries) < most:
            if first < 0x80:
                entry = _TEXTS_7[first]
                end = position + 1
            elif first < 0xC0:
                end = position + 1 + (first & 0x3F)
                entry = data[position + 1 : end]
            elif first < 0xE0:
                number = (first & 0x1F) << 8 | data[position + 1]
                shared = _TEXTS_13.get(number)
                if shared is None:
                    shared = _TEXTS_13[number] = b"%d" % (number - 0x2000 if number >= 0x1000 else number)
                entry = shared
                end = position + 2
            elif first < 0xF0:
                end = position + 2 + ((first & 0x0F) << 8 | data[position + 1])
                entry = data[position + 2 : end]
            elif first == 0xF0:
                end = position + 5 + int.from_bytes(data[position + 1 : position + 5], "little")
                entry = data[position + 5 : end]
            else:
                end = position + 1 + INTEGER_WIDTHS[first]
                entry = b"%d" % int.from_bytes(data[position + 1 : end], "little", signed=True)
            entry_size = end - position
            if entry_size < 128:
                following = end + 1
                agree = following <= last and data[end] == entry_size
            else:
                back_length = encode_back_length(entry_size)
                following = end + len(back_length)
                agree = following <= last and data[end:following] == back_length
            if not agree:
                raise DeepDamage("listpack: entry leaves the buffer or its two lengths disagree")
            entries.append(entry)
            position = following
    except (IndexError, KeyError):
        raise DeepDamage("listpack: unknown encoding") from None
    return entries, position


def encode_in_python(entries: Iterable[bytes | float]) -> bytes:
    """Implement :data:`encode_listpack` in Python."""
    parts: list[bytes] = []
    for entry in entries:
        encoded = encode_entry(compact_score_text(entry) if isinstance(entry, float) else entry)
        parts += (encoded, encode_back_length(len(encoded)))
    body = b"".join(parts)
    total = HEADER.size + len(body) + 1
    return b"".join((HEADER.pack(total, min(len(parts) // 2, COUNT_UNKNOWN)), body, b"\xff"))


def compact_score_text(score: float) -> bytes:
    """Format a score as Redis stores it in a listpack: an integer if possible, else 17 significant digits."""
    if abs(score) <= _INTEGER_LIMIT and score.is_integer() and (score or math.copysign(1, score) > 0):
        return b"%d" % int(score)
    return b"%.17g" % score


def encode_entry(entry: bytes) -> bytes:
    """Encode an entry without its backward length. The canonical text of an integer becomes an integer."""
    if (number := parse_int64(entry)) is not None:
        return _encode_integer(number)
    size = len(entry)
    if size < 64:
        return bytes((0x80 | size,)) + entry
    if size < 4096:
        return bytes((0xE0 | size >> 8, size & 0xFF)) + entry
    return b"\xf0" + size.to_bytes(4, "little") + entry


def _encode_integer(number: int) -> bytes:
    if 0 <= number <= 0x7F:
        return bytes((number,))
    if -0x1000 <= number <= 0xFFF:
        number &= 0x1FFF
        return bytes((0xC0 | number >> 8, number & 0xFF))
    for first, width in INTEGER_WIDTHS.items():
        if -(1 << (8 * width - 1)) <= number < 1 << (8 * width - 1):
            return bytes((first,)) + number.to_bytes(width, "little", signed=True)
    raise OverflowError(number)


def encode_back_length(size: int) -> bytes:
    """Encode ``size`` so that it can be read backwards: high groups first, all but the first with the top bit set."""
    if size < 128:
        return bytes((size,))
    # Redis's limits are one lower than seven bits per byte would allow, and its deep check requires this width.
    width = 2 if size < 16383 else 3 if size < 2097151 else 4 if size < 268435455 else 5
    groups = [size >> 7 * group & 0x7F | 0x80 for group in reversed(range(width))]
    groups[0] &= 0x7F
    return bytes(groups)


encode_listpack: Final[Callable[[Iterable[bytes | float]], bytes]] = chosen("encode_listpack", encode_in_python)
"""``encode_listpack(entries)`` returns them as a listpack. A float is the score of a sorted set's member."""
read_entries: Final[Callable[[bytes, int, int], tuple[list[bytes], int]]] = chosen(
    "read_entries", read_entries_in_python
)
"""``read_entries(data, position, most)`` returns up to ``most`` entries and the position after them."""
