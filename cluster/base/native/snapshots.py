"""Many keys or elements of a snapshot in one call, and packed values.

The C reads and writes the usual keys, and leaves each other key to its caller in ``cluster/store/persistence``. The
references leave more keys to the caller: they read only short values, write no key and pack no value.
"""

from __future__ import annotations

import contextlib
import marshal
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from cluster.base.native.choice import chosen
from cluster.base.native.listpack_entries import encode_in_python
from cluster.base.native.table import PackedValue

Piece = tuple[bytes | list[bytes], int, int]
"""A node of a stored list, and the start and the end of some elements in it. Bytes are a marshalled list."""
Run = tuple[bytes, int, bytes | None, Any]
"""Encoded keys and their number; then a key that the caller must encode, or None, and its value."""

_STRING_TYPE: Final = 0
_ONE_STRING_TYPES: Final = frozenset({_STRING_TYPE, 11, 16, 17, 20})
"""Strings, intsets, and the listpacks of hashes, sorted sets and sets."""
_IDLE_OPCODE, _FREQUENCY_OPCODE, _EXPIRY_OPCODE = 0xF8, 0xF9, 0xFC
_USE_OPCODES: Final = (_IDLE_OPCODE, _FREQUENCY_OPCODE)
_INTEGER, _COMPRESSED = 0xC0, 0xC3
_ENTRY_OVERHEAD_BYTES: Final = 8


def read_keys_in_python(
    data: bytes, position: int, most: int, _limits: Any, _uses: Any = None
) -> tuple[list[Any], int]:
    """Return up to ``most`` keys, each with its value and expiry time, and the position after them.

    Reading stops at a key that is incomplete, corrupt or of a rare type. The C code packs the collections within the
    limits. If ``uses`` is a list, the C code also reads keys with an idle time or a frequency, and adds both with the
    key to it.
    """
    keys: list[Any] = []
    size = len(data)
    while len(keys) < most and position + 2 < size and data[position] == _STRING_TYPE and data[position + 1] < 64:
        key_end = position + 2 + data[position + 1]
        if key_end + 1 >= size or data[key_end] >= 128:
            break
        start, value_size = key_end + 1, data[key_end]
        if value_size >= 64:
            start, value_size = start + 1, (value_size & 0x3F) << 8 | data[start]
        if start + value_size > size:
            break
        keys.append((data[position + 2 : key_end], data[start : start + value_size], None))
        position = start + value_size
    return keys, position


def cut_entries_in_python(
    data: bytes, position: int, most: int, database: int, version: int, *_chunking: object
) -> tuple[list[Any], int, int]:
    """Implement :data:`cut_entries` for short names whose value is stored as one short string. It makes no chunks."""
    rows: list[Any] = []
    with contextlib.suppress(IndexError):
        while len(rows) != most:
            at, expire_ms = position, None
            if data[at] == _EXPIRY_OPCODE:
                at, expire_ms = at + 9, int.from_bytes(data[at + 1 : at + 9], "little", signed=True)
            if data[at] in _USE_OPCODES:
                at = at + 2 if data[at] == _FREQUENCY_OPCODE else _short_length(data, at + 1)[1]
            if data[at] not in _ONE_STRING_TYPES:
                break
            key_size, key_start = (data[at + 1], at + 2) if data[at + 1] < 64 else _short_length(data, at + 1)
            start = key_start + key_size
            if (size := data[start]) < 64:
                end = start + 1 + size
            else:
                size, end = _stored_string(data, start)
            if end > len(data):
                break
            body = data[at : at + 1] + data[start:end]
            rows.append(
                (database, data[key_start:start], body, version, None if expire_ms == -1 else expire_ms, size, 0)
            )
            position = end
    return rows, position, 0


def _short_length(data: bytes, at: int) -> tuple[int, int]:
    """Return a length of up to 14 bits, and the position after it. Raises IndexError for any other."""
    if data[at] >= 128:
        raise IndexError
    return (data[at], at + 1) if data[at] < 64 else ((data[at] & 0x3F) << 8 | data[at + 1], at + 2)


def _stored_string(data: bytes, at: int) -> tuple[int, int]:
    """Return the size of a short string without compression, and the position after it. Raises IndexError."""
    if data[at] == _COMPRESSED:
        stored, at = _short_length(data, at + 1)
        size, at = _short_length(data, at)
        return size, at + stored
    if _INTEGER <= data[at] < _COMPRESSED:
        end = at + 1 + (1 << data[at] - _INTEGER)
        return len(str(int.from_bytes(data[at + 1 : end], "little", signed=True))), end
    size, at = _short_length(data, at)
    return size, at + size


def one_by_one(values: dict[bytes, Any], *_options: object) -> Iterator[Run]:
    """Leave each key to the caller."""
    for key, value in values.items():
        yield b"", 0, key, value


def _in_runs(encode: Callable[..., Any], values: dict[bytes, Any], *options: object) -> Iterator[Run]:
    position = 0
    while position >= 0:
        chunk, count, position, other_key, other_value = encode(values, position, *options)
        yield chunk, count, other_key, other_value


def runs_of(encode: Callable[..., Any] | None) -> Callable[..., Iterator[Run]]:
    """Return a function that encodes a dict of keys with this function in C, if there is one."""
    return one_by_one if encode is None else partial(_in_runs, encode)


def _elements(pieces: list[Piece]) -> Iterator[bytes]:
    for node, first, stop in pieces:
        yield from (marshal.loads(node) if isinstance(node, bytes) else node)[first:stop]


def list_bounds_in_python(pieces: list[Piece], node_bytes: int, node_entries: int) -> list[int]:
    """Return the end of each node that a list has in a file. An entry limit of 0 means none."""
    bounds: list[int] = []
    position = size = count = 0
    for element in _elements(pieces):
        added = len(element) + _ENTRY_OVERHEAD_BYTES
        if count and (size + added > node_bytes or count == node_entries):
            bounds.append(position)
            size = count = 0
        position, size, count = position + 1, size + added, count + 1
    return [*bounds, position] if count else bounds


def list_node_in_python(pieces: list[Piece]) -> bytes:
    """Return the elements as a listpack."""
    return encode_in_python(_elements(pieces))


def _no_nodes(_listpack: bytes) -> list[tuple[bytes, int]] | None:
    return None


def _keep_tracked(elements: list[bytes]) -> list[bytes]:
    return elements


def _pack_nothing(_code: int, _entries: Any) -> PackedValue | None:
    return None


def _unpack_nothing(_packed: PackedValue) -> list[Any]:
    raise TypeError("the Python build has no packed values")


read_keys: Final = chosen("read_keys", read_keys_in_python)
cut_entries: Final = chosen("cut_entries", cut_entries_in_python)
"""``cut_entries(data, position, most, database, version)`` returns the fields of the next usual keys as in
rdb_entries.py, the position after them, and the bytes that the following key is known to lack. With ``routes``,
``now_ms`` and ``chunked_slots`` of EntryParser as further arguments, it adds chunks, which can exceed ``most``."""
rdb_runs: Final = runs_of(chosen("encode_entries", None))
"""``rdb_runs(values, expires, chunk_bytes, compresses)`` encodes keys for an RDB file."""
command_runs: Final = runs_of(chosen("encode_commands", None))
"""``command_runs(values, expires, chunk_bytes)`` encodes keys as commands."""
list_bounds: Final = chosen("list_bounds", list_bounds_in_python)
list_node: Final = chosen("list_node", list_node_in_python)
packed_nodes: Final = chosen("packed_nodes", _no_nodes)
"""``packed_nodes(listpack)`` returns the elements as packed nodes of a list, each with its size. It returns None if the
listpack is corrupt, or if its elements are few or long."""
untrack_list: Final = chosen("untrack_list", _keep_tracked)
"""``untrack_list(elements)`` hides a list from the garbage collector, and returns it. The list must only ever contain
bytes, so that it cannot be part of a reference cycle."""
pack_entries: Final = chosen("pack_entries", _pack_nothing)
"""``pack_entries(code, entries)`` returns a packed collection (store/keyspace/packed.py); None if it stays unpacked."""
unpack_entries: Final = chosen("unpack_entries", _unpack_nothing)
