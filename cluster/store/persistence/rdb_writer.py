"""Writes the RDB format through a function that takes bytes.

:class:`RdbWriter` writes the header, aux fields, databases and the checksum. It gets a table that maps the class of a
value to the function that encodes it (collection_types.ENCODERS).

The output is written in order, in chunks of about ``CHUNK_BYTES``. Each call of ``write`` must write its whole chunk or
raise an exception. Only one chunk and the current value are in memory. redis-server 7.0 can load version 10.

See rdbSaveRio in rdb.c.

``expire_ms`` is in Unix milliseconds, ``idle_s`` is in seconds.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from cluster.base.native.rdb_strings import (
    COMPRESS_MIN_BYTES,
    encode_integer,
    encode_length,
    encode_string,
    encode_strings,
)
from cluster.base.native.snapshots import rdb_runs
from cluster.base.native.table import PlainText, Table
from cluster.base.settings import Settings
from cluster.store.persistence.crc64 import bulk_crc64
from cluster.store.persistence.rdb_format import MAGIC, RDB_VERSION, VALKEY_9_VERSION, VALKEY_MAGIC, Opcode, RdbType

CHUNK_BYTES: Final = 1 << 16
NO_LIMIT: Final = 1 << 62
"""A value for ``compress_up_to`` that allows any size."""

_KEYS_AT_ONCE: Final = 1024
_BYTES: Final = [bytes((number,)) for number in range(256)]
_EXPIRE: Final = struct.Struct("<Bq")

Encoder = Callable[[Any, int, Settings], tuple[int, Iterable[bytes]]]
"""A function ``encoder(value, compress_up_to, settings)`` that returns (type code, pieces). The pieces may be a
generator, so that no copy of a large value is made. Strings in the value are compressed if they have at most
``compress_up_to`` bytes (0: never)."""


def string_pieces(text: bytes, compress_up_to: int) -> Iterable[bytes]:
    """Encode a string in the shortest form; do not copy a long one."""
    size = len(text)
    if size < CHUNK_BYTES or size <= compress_up_to:
        return (encode_string(text, compress=COMPRESS_MIN_BYTES <= size <= compress_up_to),)
    return (encode_length(size), text)


def _encode_bytes(value: bytes, compress_up_to: int, settings: Settings) -> tuple[int, Iterable[bytes]]:
    return RdbType.STRING, string_pieces(value, compress_up_to)


def _encode_bytearray(value: bytearray, compress_up_to: int, settings: Settings) -> tuple[int, Iterable[bytes]]:
    return RdbType.STRING, string_pieces(bytes(value), compress_up_to)


def _encode_int(value: int, compress_up_to: int, settings: Settings) -> tuple[int, Iterable[bytes]]:
    encoded = encode_integer(value)
    if encoded is None:
        text = b"%d" % value
        encoded = encode_length(len(text)) + text
    return RdbType.STRING, (encoded,)


STRING_ENCODERS: Final[dict[type, Encoder]] = {
    bytes: _encode_bytes,
    PlainText: _encode_bytes,
    bytearray: _encode_bytearray,
    int: _encode_int,
}


class RdbWriter:
    """The writer of one RDB file: call :meth:`aux`, :meth:`select`, :meth:`entry` … and at last :meth:`finish`."""

    def __init__(
        self,
        write: Callable[[bytes], object],
        encoders: dict[type, Encoder],
        settings: Settings,
        *,
        checksum: bool = True,
        compress: bool = True,
        version: int = RDB_VERSION,
    ) -> None:
        self.write = write
        self.encoders = encoders
        self.settings = settings
        self.checksum = checksum
        self.compress_up_to = NO_LIMIT if compress else 0
        self._crc = 0
        self._update_crc = bulk_crc64()
        self._parts: list[bytes] = []
        self._size = 0
        self._put(VALKEY_MAGIC + b"%03d" % version if version == VALKEY_9_VERSION else MAGIC + b"%04d" % version)

    def _put(self, piece: bytes) -> None:
        if len(piece) >= CHUNK_BYTES:
            self.flush()  # A large piece is written separately, so that it is not copied into a chunk.
        self._parts.append(piece)
        self._size += len(piece)
        if self._size >= CHUNK_BYTES:
            self.flush()

    def flush(self) -> None:
        if not self._parts:
            return
        chunk = self._parts[0] if len(self._parts) == 1 else b"".join(self._parts)
        self._parts = []
        self._size = 0
        if self.checksum:
            self._crc = self._update_crc(chunk, self._crc)
        self.write(chunk)

    def _put_string(self, text: bytes) -> None:
        for piece in string_pieces(text, self.compress_up_to):
            self._put(piece)

    def aux(self, name: bytes, text: bytes) -> None:
        """Write a name and a value that describe the file."""
        self._put(bytes((Opcode.AUX,)))
        self._put_string(name)
        self._put_string(text)

    def function(self, source: bytes) -> None:
        """Write a function library."""
        self._put(bytes((Opcode.FUNCTION2,)))
        self._put_string(source)

    def select(self, database: int, keys: int, expires: int) -> None:
        """Begin a database. ``keys`` and ``expires`` are the numbers of its keys and of those that expire."""
        self._put(bytes((Opcode.SELECTDB,)) + encode_length(database))
        self._put(bytes((Opcode.RESIZEDB,)) + encode_length(keys) + encode_length(expires))

    def entry(
        self,
        key: bytes,
        value: Any,
        expire_ms: int | None = None,
        idle_s: int | None = None,
        frequency: int | None = None,
    ) -> None:
        """Write a key."""
        small = type(value) is bytes and len(value) < CHUNK_BYTES and len(key) < CHUNK_BYTES
        if small and idle_s is None and frequency is None:  # The most frequent case, in one step.
            record = b"\0" + encode_strings((key, value), self.compress_up_to > 0)
            self._put(record if expire_ms is None else _EXPIRE.pack(Opcode.EXPIRETIME_MS, expire_ms) + record)
            return
        if expire_ms is not None:
            self._put(_EXPIRE.pack(Opcode.EXPIRETIME_MS, expire_ms))
        if idle_s is not None:
            self._put(bytes((Opcode.IDLE,)) + encode_length(idle_s))
        if frequency is not None:
            self._put(bytes((Opcode.FREQ, frequency)))
        encoder = self.encoders.get(type(value)) or self.encoders[object]
        code, pieces = encoder(value, self.compress_up_to, self.settings)
        if len(key) < CHUNK_BYTES:
            head = _BYTES[code] + encode_strings((key,), self.compress_up_to > 0)
            if type(pieces) is tuple and len(pieces) == 1 and len(pieces[0]) < CHUNK_BYTES:
                self._put(head + pieces[0])
                return
            self._put(head)
        else:
            self._put(bytes((code,)))
            self._put_string(key)
        for piece in pieces:
            self._put(piece)

    def table(self, values: dict[bytes, Any], expires: dict[bytes, int]) -> Iterator[int]:
        """Write the keys of a dict with their values and expiry times. Yield the number of written keys now and then.

        Do not change the dict meanwhile.
        """
        runs = rdb_runs(values, expires, CHUNK_BYTES, self.compress_up_to > 0)
        for chunk, count, other_key, other_value in runs:
            if chunk:
                self._put(chunk)
            if other_key is not None:
                self.entry(other_key, other_value, expires.get(other_key))
            yield count + (other_key is not None)

    def simple_keys(
        self, table: Table, usage: int, text_types: dict[str, int]
    ) -> Iterator[tuple[int, dict[bytes, Any], dict[bytes, int]]]:
        """Write the keys that a table encodes itself; see ``Table.encode_part``.

        After each run of them, yield their number, and the values and expiry times of keys that the caller must write.
        """
        first = 0
        while first < len(table):
            chunk, count, values, expires = table.encode_part(
                first, _KEYS_AT_ONCE, CHUNK_BYTES, self.compress_up_to > 0, usage, text_types
            )
            if chunk:
                self._put(chunk)
            first += count + len(values)
            yield count, values, expires

    def finish(self) -> None:
        """Write the end mark and the checksum (zero if it is off)."""
        self._put(bytes((Opcode.EOF,)))
        self.flush()
        self.write(self._crc.to_bytes(8, "little"))
