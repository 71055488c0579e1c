"""Finds the end of a stream in an RDB file without decoding it. stream_layout.py describes the layout."""

from __future__ import annotations

from typing import Final

from cluster.store.persistence.rdb_cursor import Cursor, ShortRead
from cluster.store.persistence.rdb_format import RdbType

STREAM_VERSIONS: Final[dict[int, int]] = {
    RdbType.STREAM_LISTPACKS: 1,  # Redis 5 and 6
    RdbType.STREAM_LISTPACKS_2: 2,  # Redis 7.0
    RdbType.STREAM_LISTPACKS_3: 3,  # Redis 7.2
    RdbType.STREAM_LISTPACKS_4: 4,  # Redis 8.6
    RdbType.STREAM_LISTPACKS_5: 5,  # Redis 8.8
}
_ID_BYTES: Final = 16
_TIME_BYTES: Final = 8
_ONE_BYTE_LENGTHS: Final = 0x40


def skip_stream(cursor: Cursor, version: int) -> None:
    """Move the cursor past the nodes and groups of a stream. Raises ShortRead, or RdbError for some damage."""
    for _ in range(2 * cursor.length()):
        cursor.string()
    _skip_lengths(cursor, 8 if version >= 2 else 3)
    for _ in range(cursor.length()):
        cursor.string()
        _skip_lengths(cursor, 3 if version >= 2 else 2)
        _skip_pending_entries(cursor)
        for _consumer in range(cursor.length()):
            cursor.string()
            cursor.take(_TIME_BYTES * (2 if version >= 3 else 1))
            _skip_ids(cursor)
        if version >= 5:
            _skip_ids(cursor)


def _skip_lengths(cursor: Cursor, count: int) -> None:
    for _ in range(count):
        cursor.length()


def _skip_ids(cursor: Cursor) -> None:
    size = cursor.length() * _ID_BYTES
    _require(cursor, size)
    cursor.position += size


def _skip_pending_entries(cursor: Cursor) -> None:
    """Skip entries of an id, a time and a delivery count, which nearly always takes one byte."""
    size = _ID_BYTES + _TIME_BYTES + 1
    count = cursor.length()
    _require(cursor, count * size)
    end = cursor.position + count * size
    if max(cursor.data[cursor.position + size - 1 : end : size], default=0) < _ONE_BYTE_LENGTHS:
        cursor.position = end
        return
    for _ in range(count):
        cursor.position += size - 1
        cursor.length()


def _require(cursor: Cursor, size: int) -> None:
    missing = cursor.position + size - len(cursor.data)
    if missing > 0:
        raise ShortRead(missing)
