"""Zipmap, the compact encoding of hashes in Redis 2.4 and older. Read only.

The layout is a count byte (254: unknown). Then for each field: its length, the field, the value's length, the number of
unused bytes after the value, the value, the unused bytes. 0xFF at the end. A length is one byte, or 0xFE and four
bytes. Redis: zipmap.c.

:func:`entries` accepts what Redis's deep check accepts, and otherwise raises RdbError.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.base.errors import RdbError

_END: Final = 0xFF
_BIG: Final = 0xFE


def entries(data: bytes) -> Iterator[bytes]:
    """Yield fields and values, alternating. Damage may raise an error after some of them."""
    size = len(data)
    last = size - 1
    if size < 2 or data[last] != _END:
        raise RdbError("zipmap: no header or no end")
    count = 0
    position = 1
    try:
        while data[position] != _END:
            length, position = _decode_length(data, position)
            yield data[position : position + length]
            position += length
            length, position = _decode_length(data, position)
            unused = data[position]
            position += 1
            yield data[position : position + length]
            position += length + unused
            if position > last:
                raise RdbError("zipmap: entry leaves the buffer")
            count += 1
    except IndexError:
        raise RdbError("zipmap: ends inside an entry") from None
    if position != last or count == 0 or data[0] not in (_BIG, count):
        raise RdbError("zipmap: wrong count or ends early")


def _decode_length(data: bytes, position: int) -> tuple[int, int]:
    first = data[position]
    if first == _END:
        raise RdbError("zipmap: end mark instead of a length")
    if first != _BIG:
        return first, position + 1
    if position + 5 > len(data):
        raise IndexError(position)
    return int.from_bytes(data[position + 1 : position + 5], "little"), position + 5
