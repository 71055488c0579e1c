"""Lengths, integers and strings as they stand in RDB files. rdb_strings.c is the C.

``00LLLLLL``; ``01LLLLLL LLLLLLLL``; 0x80 + 4 bytes and 0x81 + 8 bytes, both big-endian. ``11EEEEEE`` announces an
encoded string (8, 16 or 32 bit integer, or LZF).
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

from cluster.base.native import kernel, lzf
from cluster.base.native.choice import chosen


class StringEncoding(enum.IntEnum):
    """The lower six bits of a length byte that begins with 11."""

    INT8 = 0
    INT16 = 1
    INT32 = 2
    LZF = 3


LENGTH_32BIT: Final = 0x80
LENGTH_64BIT: Final = 0x81
COMPRESS_MIN_BYTES: Final = 21
"""Compressing shorter strings never saves space."""
_INTEGER_TEXT_MAX_BYTES: Final = 11
_FEW: Final = 4
_BATCH_STRINGS: Final = 256
LONG_BYTES: Final = 4096
"""Longer strings form a piece of their own."""

_LENGTH32 = struct.Struct(">BI")
_LENGTH64 = struct.Struct(">BQ")
_INT8 = struct.Struct("<Bb")
_INT16 = struct.Struct("<Bh")
_INT32 = struct.Struct("<Bi")
SMALL_LENGTHS: Final = tuple(bytes((length,)) for length in range(64))


def encode_length(length: int) -> bytes:
    """Encode a length, a count or another unsigned number of up to 64 bits."""
    if length < 64:
        return SMALL_LENGTHS[length]
    if length < 16384:
        return bytes((0x40 | length >> 8, length & 0xFF))
    if length <= 0xFFFFFFFF:
        return _LENGTH32.pack(LENGTH_32BIT, length)
    return _LENGTH64.pack(LENGTH_64BIT, length)


def encode_integer(number: int) -> bytes | None:
    """Encode ``number`` as a string of 2, 3 or 5 bytes; return None if it needs more than 32 bits."""
    if -0x80 <= number <= 0x7F:
        return _INT8.pack(0xC0 | StringEncoding.INT8, number)
    if -0x8000 <= number <= 0x7FFF:
        return _INT16.pack(0xC0 | StringEncoding.INT16, number)
    if -0x80000000 <= number <= 0x7FFFFFFF:
        return _INT32.pack(0xC0 | StringEncoding.INT32, number)
    return None


def _encode_one(text: bytes, compress: bool) -> bytes:
    """Encode a string in the shortest of its three forms: integer, LZF, or length and bytes."""
    size = len(text)
    if size <= _INTEGER_TEXT_MAX_BYTES:
        # No integer begins with a byte above "9", but most short strings do.
        number = kernel.parse_int64(text) if text < b":" else None
        if number is not None and (encoded := encode_integer(number)) is not None:
            return encoded
    elif compress and size >= COMPRESS_MIN_BYTES:
        # The header of a compressed string has two lengths. It must therefore save at least four bytes.
        packed = lzf.compress(text, size - 4)
        if packed is not None:
            return b"".join((b"\xc3", encode_length(len(packed)), encode_length(size), packed))
    return (SMALL_LENGTHS[size] if size < 64 else encode_length(size)) + text


def encode_strings_in_python(texts: Sequence[bytes], compress: bool) -> bytes:
    """Encode several strings, one after the other."""
    heads = SMALL_LENGTHS
    # A text that is too short to compress and no integer only needs its length before it.
    if len(texts) > _FEW and max(map(len, texts)) < COMPRESS_MIN_BYTES and min(texts) >= b":":
        parts = [b""] * (2 * len(texts))
        parts[::2] = map(heads.__getitem__, map(len, texts))
        parts[1::2] = texts
        return b"".join(parts)
    return b"".join(
        [
            heads[len(text)] + text if len(text) < COMPRESS_MIN_BYTES and text >= b":" else _encode_one(text, compress)
            for text in texts
        ]
    )


def encode_members_in_python(members: dict[bytes, None], longest: int, compress: bool) -> bytes | None:
    """Encode the members of a small set; return None if one of them has more than ``longest`` bytes."""
    return encode_strings_in_python(list(members), compress) if max(map(len, members)) <= longest else None


encode_strings: Final[Callable[[Sequence[bytes], bool], bytes]] = chosen("encode_strings", encode_strings_in_python)
encode_members: Final[Callable[[dict[bytes, None], int, bool], bytes | None]] = chosen(
    "encode_members", encode_members_in_python
)


def encode_string(text: bytes, *, compress: bool) -> bytes:
    """Encode a single string."""
    return encode_strings((text,), compress)


def string_batches(texts: Iterable[bytes], compress_up_to: int) -> Iterator[bytes]:
    """Yield the encoded strings, with many short ones in one piece. Long ones are not copied."""
    remaining = iter(texts)
    while batch := list(islice(remaining, _BATCH_STRINGS)):
        longest = max(map(len, batch))
        if longest < LONG_BYTES:
            yield encode_strings(batch, longest <= compress_up_to)
            continue
        for text in batch:
            if len(text) < LONG_BYTES or len(text) <= compress_up_to:
                yield encode_string(text, compress=len(text) <= compress_up_to)
            else:
                yield encode_length(len(text))
                yield text
