"""Chunks: many small keys in one payload, which ``RESTORE key 0 payload CHUNK`` loads.

A chunk consists of entries as in an RDB file, followed by the footer of a DUMP payload. An entry has an optional expiry
time, a type of Redis 7.2 other than a module's, the key and the value. Other values travel as commands.
On the link of an atomic slot migration, a chunk has no checksum, like those commands.
"""

from __future__ import annotations

import struct
from typing import Any, Final

from cluster.base.errors import RdbError
from cluster.base.native.rdb_strings import encode_string
from cluster.base.native.snapshots import read_keys
from cluster.base.settings import Settings
from cluster.store.keyspace.packed import packing_limits
from cluster.store.keyspace.streams import StreamValue
from cluster.store.keyspace.values import memory_bytes
from cluster.store.persistence.added_types import added_type_of
from cluster.store.persistence.collection_types import encode_value
from cluster.store.persistence.dump_payload import BAD_DATA_FORMAT, FOOTER_BYTES, verify, with_checksum
from cluster.store.persistence.rdb_cursor import Cursor, ShortRead
from cluster.store.persistence.rdb_format import Opcode, RdbType
from cluster.store.persistence.rdb_values import DECODERS, EmptyValue
from cluster.store.persistence.value_reader import read_value

CHUNK: Final = b"CHUNK"
CHUNK_TYPE: Final = Opcode.EOF
"""The type code of an Entry that stands for a chunk (rdb_entries.py). No value has it."""
SMALL_KEY_BYTES: Final = 16 << 10
CHUNK_BYTES: Final = 32 << 10
"""The largest key that the C extension puts into a chunk, and the size at which a chunk ends, without compression."""
CHUNK_BYTES_MAX: Final = 64 << 10
_VERSION: Final = (11).to_bytes(2, "little")
_NO_CRC: Final = _VERSION + bytes(8)
_TYPES: Final = DECODERS.keys() & {*range(RdbType.STREAM_LISTPACKS_3 + 1)} - {RdbType.MODULE, RdbType.MODULE_2}


def chunk_command(key: bytes, entries: bytes, *, has_crc: bool = True) -> tuple[bytes, ...]:
    """Return the command for some encoded entries. ``key`` only selects the node."""
    return b"RESTORE", key, b"0", with_checksum(entries + _VERSION) if has_crc else entries + _NO_CRC, CHUNK


def encode_entry(key: bytes, value: Any, expire_ms: int | None) -> bytes:
    """Return a key as an entry, or nothing if it suits no chunk. A stream could fail the checks of the reader."""
    if added_type_of(value) or type(value) is StreamValue or memory_bytes(value, samples=8) > 8 * CHUNK_BYTES:
        return b""
    code, pieces = encode_value(value, compress_up_to=0)
    expiry = b"" if expire_ms is None else struct.pack("<Bq", Opcode.EXPIRETIME_MS, expire_ms)
    entry = b"".join((expiry, b"%c" % code, encode_string(key, compress=False), *pieces))
    return entry if len(entry) < CHUNK_BYTES and code in _TYPES else b""


def read_chunk(payload: bytes, settings: Settings, *, has_crc: bool = True) -> list[tuple[bytes, Any, int | None]]:
    """Return the keys of a chunk, each with its value and expiry time. Raises RdbError for any damage."""
    if len(payload) > CHUNK_BYTES_MAX:
        raise RdbError(f"A chunk has at most {CHUNK_BYTES_MAX} bytes")
    verify(payload, check_crc=has_crc)
    cursor, limits = Cursor(payload[:-FOOTER_BYTES], 0, 0, False), packing_limits(settings)
    keys: list[tuple[bytes, Any, int | None]] = []
    try:
        while cursor.position < len(cursor.data):
            usual, cursor.position = read_keys(cursor.data, cursor.position, CHUNK_BYTES_MAX, limits)
            keys += usual or [_read_key(cursor, settings)]
        return keys
    except (RdbError, ShortRead, EmptyValue) as damage:
        raise RdbError(BAD_DATA_FORMAT) from damage


def _read_key(cursor: Cursor, settings: Settings) -> tuple[bytes, Any, int | None]:
    code, expire_ms = cursor.byte(), -1
    if code == Opcode.EXPIRETIME_MS:
        expire_ms, code = cursor.milliseconds(), cursor.byte()
    if code not in _TYPES:
        raise cursor.error(f"Unknown RDB encoding type {code}")
    return cursor.string(), read_value(code, cursor, settings), None if expire_ms == -1 else expire_ms
