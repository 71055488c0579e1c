"""The beginning of a snapshot file: its auxiliary fields, and whether anything follows them."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Final

import attrs

from cluster.base.errors import RdbError
from cluster.base.machine import MACHINE
from cluster.store.persistence.rdb_cursor import Cursor, ShortRead
from cluster.store.persistence.rdb_format import MAGIC, VALKEY_MAGIC, Opcode

HEAD_BYTES: Final = 4096
_SIGNATURE_BYTES: Final = 9


@attrs.frozen
class SnapshotHead:
    """The metadata in the first bytes of a snapshot."""

    is_snapshot: bool = False
    aux: Mapping[bytes, bytes] = attrs.field(factory=dict)
    is_empty: bool = False
    """True for a file without bytes, and for a snapshot that ends after its auxiliary fields."""


def read_head(path: str) -> SnapshotHead:
    """Read the beginning of a file, which may be damaged or not a snapshot. Raises OSError."""
    with MACHINE.files.open_file(path, "rb") as file:
        return parse_head(file.read(HEAD_BYTES))


def parse_head(data: bytes) -> SnapshotHead:
    """Parse the first bytes of a snapshot, up to any incomplete or damaged field."""
    if not data.startswith((MAGIC, VALKEY_MAGIC)):
        return SnapshotHead(is_empty=not data)
    cursor, aux, is_empty = Cursor(data, _SIGNATURE_BYTES), {}, False
    with contextlib.suppress(ShortRead, RdbError):
        while (code := cursor.byte()) == Opcode.AUX:
            name = cursor.string()
            aux[name] = cursor.string()
        is_empty = code == Opcode.EOF and len(data) - cursor.position <= 8  # Only the checksum follows.
    return SnapshotHead(True, aux, is_empty)
