"""Reads the keys of an RDB file with their values as bytes, for a program that passes them on to a server.

Values of the usual types are skipped, not decoded, so only the file's checksum detects their corruption. Memory is
needed for one chunk of the file and the keys in it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from itertools import groupby, repeat
from operator import attrgetter
from typing import BinaryIO, Final, NamedTuple

from cluster.base.errors import RdbError
from cluster.base.native.rdb_strings import StringEncoding, encode_length, encode_string
from cluster.base.native.snapshots import cut_entries
from cluster.store.persistence.chunks import CHUNK_TYPE
from cluster.store.persistence.expiring_hash_layout import READERS, cut_expiring_hashes, skip_expiring_hash
from cluster.store.persistence.hash_templates import TEMPLATE_TYPES, read_fields
from cluster.store.persistence.rdb_cursor import Cursor, ShortRead
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_reader import LoadPolicy, RdbParser, RdbSink, load_slices
from cluster.store.persistence.rdb_values import EmptyValue, read_count
from cluster.store.persistence.value_reader import is_value_type, read_value

_KEYS_AT_ONCE: Final = 1024
_ANY_DATABASE: Final = 1 << 31
_SHORT: Final = 0x40
_ENCODED: Final = 0xC0
_COMPRESSED: Final = _ENCODED | StringEncoding.LZF
_SCORE_BYTES: Final = 8


class Entry(NamedTuple):
    """A key with its value in the layout of an RDB file."""

    database: int
    key: bytes
    body: bytes  # The type code and the value: a payload of DUMP without its footer.
    version: int  # Of the RDB format.
    expire_ms: int | None
    size: int  # The bytes of the value without compression.
    members: int = 0  # The elements that a server stores in a hash table.

    @property
    def is_chunk(self) -> bool:
        """Whether this is a chunk (chunks.py) of ``members`` keys instead, of which ``key`` is the first."""
        return self.body[0] == CHUNK_TYPE


def _skip_string(cursor: Cursor) -> int:
    """Skip a string, and return its size without compression."""
    first = cursor.byte()
    if first < _SHORT:
        stored = size = first
    elif first == _COMPRESSED:
        stored, size = cursor.length(), cursor.length()
    else:
        cursor.position -= 1
        if first >= _ENCODED:
            return len(cursor.string())
        stored = size = cursor.length()
    cursor.position += stored
    if cursor.position > len(cursor.data):
        raise ShortRead(cursor.position - len(cursor.data))
    return size


def _skip_blob(cursor: Cursor) -> tuple[int, int]:
    return _skip_string(cursor), 0


def _skip_set(cursor: Cursor) -> tuple[int, int]:
    count = read_count(cursor)
    return sum(_skip_string(cursor) for _ in range(count)), count


def _skip_hash(cursor: Cursor) -> tuple[int, int]:
    count = read_count(cursor)
    return sum(_skip_string(cursor) for _ in range(2 * count)), count


def _skip_sorted_set(cursor: Cursor) -> tuple[int, int]:
    count = read_count(cursor)
    return sum(_skip_string(cursor) + len(cursor.take(_SCORE_BYTES)) for _ in range(count)), count


def _skip_list(cursor: Cursor) -> tuple[int, int]:
    size = 0
    for _ in range(read_count(cursor)):
        cursor.length()  # The kind of the node.
        size += _skip_string(cursor)
    return size, 0


def _skip_module(cursor: Cursor) -> tuple[int, int]:
    start = cursor.position
    cursor.length()
    cursor.skip_module_data()
    return cursor.position - start, 0


_SKIPPERS: Final[dict[int, Callable[[Cursor], tuple[int, int]]]] = {
    RdbType.STRING: _skip_blob,
    RdbType.SET: _skip_set,
    RdbType.HASH: _skip_hash,
    RdbType.ZSET_2: _skip_sorted_set,
    RdbType.MODULE_2: _skip_module,
    RdbType.SET_INTSET: _skip_blob,
    RdbType.HASH_LISTPACK: _skip_blob,
    RdbType.ZSET_LISTPACK: _skip_blob,
    RdbType.LIST_QUICKLIST_2: _skip_list,
    RdbType.SET_LISTPACK: _skip_blob,
    **{code: partial(skip_expiring_hash, code) for code in READERS},
}
"""The functions that skip a value. Each returns ``size`` and ``members`` of its Entry."""
SKIPPED_TYPES: Final = frozenset(_SKIPPERS)


def _as_usual_hash(fields: dict[bytes, bytes]) -> tuple[bytes, int, int]:
    """Return ``body``, ``size`` and ``members`` of a hash in a layout that needs no template of the file."""
    texts = [text for pair in fields.items() for text in pair]
    strings = b"".join(encode_string(text, compress=False) for text in texts)
    return b"%c%b%b" % (RdbType.HASH, encode_length(len(fields)), strings), sum(map(len, texts)), len(fields)


class _Libraries(RdbSink):
    def __init__(self) -> None:
        self.sources: list[bytes] = []

    def function(self, source: bytes) -> None:
        self.sources.append(source)


class SkippingParser(RdbParser):
    """A parser that checks a file's structure, types and checksum, but passes no key to its sink.

    It decodes only values that cannot be skipped, and the first one of each module type.
    """

    def __init__(self, sink: RdbSink, policy: LoadPolicy) -> None:
        super().__init__(sink, policy)
        self._module_ids: set[int] = set()

    def _entry(self) -> bool:
        """Try the native reader first. Python would rescan a large collection with each chunk that arrives."""
        if self._is_at_expiring_hash():
            return super()._entry()
        count, missing_bytes = self._cut(1)
        if missing_bytes and not count:
            raise ShortRead(missing_bytes)
        return count > 0 or super()._entry()

    def _run_of_keys(self, limit: int) -> int:
        if self.done:
            return 0
        return self._cut_expiring_hashes(limit) if self._is_at_expiring_hash() else self._cut(limit)[0]

    def _is_at_expiring_hash(self) -> bool:
        """Return whether the next key has a type that the native reader lacks, and that can fill a whole file."""
        cursor = self._cursor
        if cursor.position >= len(cursor.data):
            return False
        code = cursor.data[cursor.position]
        return code in READERS and is_value_type(code, self.version)

    def _cut_expiring_hashes(self, most: int) -> int:
        """Pass the next keys of such a type, and return their number."""
        return len(cut_expiring_hashes(self._cursor, most))

    def _cut(self, most: int) -> tuple[int, int]:
        """Pass the next usual keys. Return their number, and the bytes that the following key is known to lack."""
        cursor = self._cursor
        rows, cursor.position, missing = cut_entries(cursor.data, cursor.position, most, self._database, self.version)
        return len(rows), missing

    def _key(self, code: int) -> None:
        cursor = self._cursor
        cursor.string()
        with contextlib.suppress(EmptyValue):
            if code == RdbType.MODULE_2:
                self._pass_module()
            elif code in _SKIPPERS:
                _SKIPPERS[code](cursor)
            else:
                read_value(code, cursor, templates=self._templates)

    def _pass_module(self) -> None:
        cursor = self._cursor
        start, module_id = cursor.position, cursor.length()
        cursor.skip_module_data()
        if module_id not in self._module_ids:
            cursor.position = start
            read_value(RdbType.MODULE_2, cursor)
            self._module_ids.add(module_id)


class EntryParser(SkippingParser):
    """A parser of one file. With ``decodes`` it checks every value, as a file without a checksum needs it.

    ``routes`` has a byte for each slot. The C extension joins the small keys of slots with the same byte into chunks,
    unless that byte is 0, or the key has expired by ``now_ms``.
    """

    def __init__(self, total_bytes: int, *, decodes: bool = False, routes: bytes = b"", now_ms: int = 0) -> None:
        sink = _Libraries()
        super().__init__(sink, LoadPolicy(database_count=_ANY_DATABASE, total_bytes=total_bytes, accepts_damage=False))
        self.libraries = sink.sources
        """The sources of the function libraries that were read."""
        self._decodes = decodes
        self._entries: list[Entry] = []
        self.chunked_slots = bytearray(len(routes))
        """A byte for each slot, which is 1 once a key of the slot has gone into a chunk."""
        self._chunking = routes, now_ms, self.chunked_slots

    def portions(self, file: BinaryIO) -> Iterator[list[Entry]]:
        """Yield the keys in portions of one database. Raises RdbError; a wrong checksum shows only at the end."""
        for _ in load_slices(self, file, _KEYS_AT_ONCE):
            entries, self._entries = self._entries, []
            yield from (list(portion) for _, portion in groupby(entries, attrgetter("database")))

    def _may_cut(self) -> bool:
        """Return whether the next key needs no decoding, and has no expiry time or usage that was read before it."""
        return not self._decodes and self._expire_ms is self._idle_s is self._frequency is None

    def _cut_expiring_hashes(self, most: int) -> int:
        rows = cut_expiring_hashes(self._cursor, most) if self._may_cut() else []
        database, version, new = self._database, self.version, tuple.__new__
        self._entries += [new(Entry, (database, key, body, version, None, size, n)) for key, body, size, n in rows]
        return len(rows)

    def _cut(self, most: int) -> tuple[int, int]:
        if not self._may_cut():
            return 0, 0
        cursor = self._cursor
        rows, cursor.position, missing = cut_entries(
            cursor.data, cursor.position, most, self._database, self.version, *self._chunking
        )
        self._entries += map(tuple.__new__, repeat(Entry), rows)  # Entry(*row) would run Python for each key.
        return min(len(rows), most), missing

    def _key(self, code: int) -> None:
        cursor = self._cursor
        key = cursor.string()
        start = cursor.position
        try:
            if code in TEMPLATE_TYPES:
                body, size, members = _as_usual_hash(read_fields(code, cursor, self._templates))
            else:
                size, members = self._pass_value(code)
                body = b"%c%b" % (code, cursor.data[start : cursor.position])
        except EmptyValue:
            pass  # Servers skip such a key too.
        except RdbError as error:
            raise RdbError(f"key '{key.decode('utf-8', 'backslashreplace')}': {error}") from error
        else:
            self._entries.append(Entry(self._database, key, body, self.version, self._expire_ms, size, members))
        self._expire_ms = self._idle_s = self._frequency = None

    def _pass_value(self, code: int) -> tuple[int, int]:
        cursor = self._cursor
        start, skip = cursor.position, _SKIPPERS.get(code)
        if skip is None:
            read_value(code, cursor)
            return cursor.position - start, 0
        if self._decodes and code != RdbType.MODULE_2:
            read_value(code, cursor)
            cursor.position = start
        return skip(cursor)
