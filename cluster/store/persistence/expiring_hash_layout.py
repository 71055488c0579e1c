"""The layouts of hashes with expiring fields in an RDB file: two of Redis and one of Valkey.

* HASH_METADATA: the earliest time, a count, then for each field its time as a length, its name and its value. That
  length is 0 for no time, otherwise 1 more than the distance from the earliest time.
* HASH_LISTPACK_EX: the earliest time, then a listpack of name, value and time (0: none), ordered by time.
* VALKEY_HASH_2: a count, then for each field its name, its value and eight bytes of time (-1: none).

Expired fields are written and read like the others. A master deletes them later, and tells its replicas. Damage is
refused, never repaired.

Times are Unix milliseconds.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator
from itertools import zip_longest
from typing import Final

from cluster.base.compat.families import Family
from cluster.base.errors import RdbError
from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.rdb_strings import encode_length
from cluster.base.settings import Settings
from cluster.store.keyspace.expiring_hashes import ExpiringHash
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.strings import parse_int64
from cluster.store.persistence import listpack
from cluster.store.persistence.rdb_cursor import Cursor, ShortRead
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_layouts import Layout, hash_layout
from cluster.store.persistence.rdb_values import DAMAGED_HASH, EmptyValue
from cluster.store.persistence.rdb_writer import string_pieces

_TIME: Final = struct.Struct("<q")
_VALKEY_TYPE: Final = int(RdbType.VALKEY_HASH_2)
_REDIS_LATEST_MS: Final = 2**48 - 1
_DUPLICATE: Final = "Duplicate hash fields detected"

_Fields = Iterator[tuple[bytes, bytes, int | None]]
"""Names, values and expiry times."""


# Reading --------------------------------------------------------------------------------------------------------


def _redis_time(cursor: Cursor, at_ms: int) -> int | None:
    if not 0 <= at_ms <= _REDIS_LATEST_MS:
        raise cursor.error(f"invalid expireAt time: {at_ms}")
    return at_ms or None


def _read_redis_table(cursor: Cursor) -> _Fields:
    earliest_ms = cursor.milliseconds()
    for _ in range(cursor.length()):
        distance = cursor.length()
        yield cursor.string(), cursor.string(), _redis_time(cursor, earliest_ms + distance - 1) if distance else None


def _read_redis_listpack(cursor: Cursor) -> _Fields:
    cursor.milliseconds()
    entries = listpack.entries(cursor.string())
    previous = b""
    at_ms: int | None = None
    try:
        for field, text, time in zip_longest(entries, entries, entries, fillvalue=b""):
            if time != previous:
                previous, at_ms = time, parse_int64(time)
            if at_ms is None:
                raise RdbError("a field without a time")
            yield field, text, _redis_time(cursor, at_ms)
    except RdbError as damage:
        raise cursor.error(DAMAGED_HASH) from damage


def _read_valkey_table(cursor: Cursor) -> _Fields:
    previous, at_ms = b"", -1
    for _ in range(cursor.length()):
        field, text, time = cursor.string(), cursor.string(), cursor.take(8)
        if time != previous:
            previous, at_ms = time, _TIME.unpack(time)[0]
        if at_ms < -1:
            raise cursor.error(f"invalid expireAt time: {at_ms}")
        yield field, text, None if at_ms == -1 else at_ms


READERS: Final[dict[int, Callable[[Cursor], _Fields]]] = {
    int(RdbType.VALKEY_HASH_2): _read_valkey_table,
    int(RdbType.HASH_METADATA): _read_redis_table,
    int(RdbType.HASH_LISTPACK_EX): _read_redis_listpack,
}


def read_expiring_hash(code: int, cursor: Cursor, settings: Settings) -> HashValue:
    """Read a hash of one of the types in ``READERS``. It is an ordinary hash if no field has a time."""
    value = ExpiringHash(HashValue())
    value.is_compact = settings.compat_mode.family is Family.REDIS
    if not value.load(READERS[code](cursor), settings):
        raise cursor.error(_DUPLICATE)
    if not len(value):
        raise EmptyValue
    return value if len(value.times) else HashValue.of(value.fields, settings)


def skip_expiring_hash(code: int, cursor: Cursor) -> tuple[int, int]:
    """Check such a hash without building it. Return the size of its fields and values, and their number."""
    fields: set[bytes] = set()
    size = 0
    for field, text, _at_ms in READERS[code](cursor):
        count = len(fields)
        fields.add(field)
        if len(fields) == count:
            raise cursor.error(_DUPLICATE)
        size += len(field) + len(text)
    if not fields:
        raise EmptyValue
    return size, len(fields)


def cut_expiring_hashes(cursor: Cursor, most: int) -> list[tuple[bytes, bytes, int, int]]:
    """Pass the next keys of a file that have the type at the cursor, which is in ``READERS``: ``most`` unless negative.

    Return their names, their values with the type code, and the results of :func:`skip_expiring_hash`. The cursor stays
    before a key that is incomplete, damaged or empty.
    """
    data = cursor.data
    rows: list[tuple[bytes, bytes, int, int]] = []
    code = data[cursor.position]
    prefix = bytes([code])
    while len(rows) != most and cursor.position < len(data) and data[cursor.position] == code:
        start = cursor.position
        cursor.position += 1
        try:
            key = cursor.string()
            value_start = cursor.position
            size, members = skip_expiring_hash(code, cursor)
        except (ShortRead, RdbError, EmptyValue):
            cursor.position = start
            break
        rows.append((key, prefix + data[value_start : cursor.position], size, members))
    return rows


def have_all_fields_expired(body: bytes, now_ms: int) -> bool:
    """Return whether each field of such a hash has a time before ``now_ms``. ``body`` has its type code too."""
    if body[0] == _VALKEY_TYPE and len(body) > _TIME.size:  # It ends with the last field's time, which mostly decides.
        last_ms: int = _TIME.unpack_from(body, len(body) - _TIME.size)[0]
        if last_ms == -1 or last_ms >= now_ms:
            return False
    return all(at_ms is not None and at_ms < now_ms for _field, _text, at_ms in READERS[body[0]](Cursor(body, 1)))


# Writing --------------------------------------------------------------------------------------------------------


def expiring_hash_layout(value: ExpiringHash, compress_up_to: int, family: Family) -> Layout:
    """Lay out a hash for a server of this family, or for any server if no field has a time."""
    if not len(value.times):
        return hash_layout(value.fields, value.is_compact, compress_up_to)
    if family is Family.VALKEY:
        return RdbType.VALKEY_HASH_2, _valkey_table(value, compress_up_to)
    if value.is_compact:
        return RdbType.HASH_LISTPACK_EX, _redis_listpack(value, compress_up_to)
    return RdbType.HASH_METADATA, _redis_table(value, compress_up_to)


def _redis_listpack(value: ExpiringHash, compress_up_to: int) -> Iterable[bytes]:
    entries: list[bytes | float] = []
    for field in value.names_in_order():
        entries.append(field)
        entries.append(value.fields[field])
        entries.append(value.times.get(field) or b"0")  # A whole float is written as an integer.
    return _TIME.pack(value.earliest_ms()), *string_pieces(encode_listpack(entries), compress_up_to)


def _redis_table(value: ExpiringHash, compress_up_to: int) -> Iterator[bytes]:
    earliest_ms = value.earliest_ms()
    yield _TIME.pack(earliest_ms) + encode_length(len(value))
    for field, text in value.fields.items():
        at_ms = value.expire_at(field)
        yield encode_length(0 if at_ms is None else at_ms - earliest_ms + 1)
        yield from string_pieces(field, compress_up_to)
        yield from string_pieces(text, compress_up_to)


def _valkey_table(value: ExpiringHash, compress_up_to: int) -> Iterator[bytes]:
    yield encode_length(len(value))
    for field, text in value.fields.items():
        yield from string_pieces(field, compress_up_to)
        yield from string_pieces(text, compress_up_to)
        yield _TIME.pack(value.expire_at(field) or -1)
