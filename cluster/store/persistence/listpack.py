"""Listpack: the compact encoding of small lists, hashes and sorted sets, and of the nodes of large lists and streams.

The layout is: little-endian total size (4 bytes) and count (2 bytes; 65535: unknown), entries, 0xFF. An entry consists
of its encoding, its data, and the length of both, written backwards in groups of seven bits. Redis: listpack.c.

:func:`decode` accepts what Redis's deep check accepts, and otherwise raises RdbError (DeepDamage if Redis's other check
accepts it). It copies only the entries; integers of up to 13 bits share their texts. base/native/listpack_entries.py
writes the same bytes as Redis for the same entries.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final

from cluster.base.errors import DeepDamage, RdbError
from cluster.base.native.listpack_entries import (
    COUNT_UNKNOWN,
    END,
    HEADER,
    INTEGER_WIDTHS,
    encode_back_length,
    read_entries,
)

PORTION: Final = 1024
_BACK_LENGTH_BYTES_MAX: Final = 5


def decode(data: bytes) -> list[bytes]:
    """Return all entries; integers as text."""
    parts = list(portions(data))
    return parts[0] if len(parts) == 1 else list(chain.from_iterable(parts))


def entries(data: bytes) -> Iterator[bytes]:
    """Iterate over the entries of :func:`portions`."""
    return chain.from_iterable(portions(data))


def portions(data: bytes) -> Iterator[list[bytes]]:
    """Yield the entries in lists of up to PORTION; integers as text. Damage may raise an error after some of them."""
    size = len(data)
    if size < HEADER.size + 1:
        raise RdbError("listpack: no header")
    total, count = HEADER.unpack_from(data)
    if total != size or data[-1] != END:
        raise RdbError("listpack: header and size disagree")
    position = HEADER.size
    given_out = 0
    while True:
        portion, position = read_entries(data, position, PORTION)
        given_out += len(portion)
        if data[position] == END:
            break
        yield portion
    if position != size - 1:
        raise DeepDamage("listpack: ends early")
    if count not in (COUNT_UNKNOWN, given_out):
        raise DeepDamage("listpack: wrong count")
    if portion:
        yield portion


def repair(data: bytes, element_entries: int = 0) -> tuple[bytes, bool]:
    """Build a valid listpack from the readable entries of a damaged one. Its header and end mark must be right.

    Returns it, and True if entries were lost. Reading stops at the first invalid entry. Redis also reads lists and
    sorted sets from their end, so for those, ``element_entries`` is the number of entries in each element.
    """
    last = len(data) - 1
    position = HEADER.size
    entries: list[bytes] = []
    while position < last:
        size = _entry_bytes(data, position)
        if size == 0 or position + size > last:
            break
        entries.append(data[position : position + size] + encode_back_length(size))
        position += len(entries[-1])
    if element_entries and (tail := _entries_after(data, position)):
        entries[len(entries) - len(entries) % element_entries :] = tail[len(tail) % element_entries :]
    body = b"".join(entries)
    header = HEADER.pack(HEADER.size + len(body) + 1, min(len(entries), COUNT_UNKNOWN))
    return b"".join((header, body, b"\xff")), position != last


def _entries_after(data: bytes, damage: int) -> list[bytes]:
    """Return the entries behind the position of a damage that can be read backwards from the end."""
    entries: list[bytes] = []
    end = len(data) - 1
    while end > damage:
        size = width = 0
        while width < _BACK_LENGTH_BYTES_MAX and (not width or data[end - width] & 0x80):
            size |= (data[end - width - 1] & 0x7F) << 7 * width
            width += 1
        start = end - width - size
        if not size or start <= damage or _entry_bytes(data, start) != size:
            break
        entries.append(data[start : start + size] + encode_back_length(size))
        end = start
    return entries[::-1]


def _entry_bytes(data: bytes, position: int) -> int:
    """Return the size of an entry without its backward length, or 0 if its first byte is invalid."""
    first = data[position]
    if first < 0x80:
        return 1
    if first < 0xC0:
        return 1 + (first & 0x3F)
    if first < 0xE0:
        return 2
    if first < 0xF0:
        return 2 + ((first & 0x0F) << 8 | data[position + 1])
    if first == 0xF0:
        return 5 + int.from_bytes(data[position + 1 : position + 5], "little")
    width = INTEGER_WIDTHS.get(first)
    return 0 if width is None else 1 + width
