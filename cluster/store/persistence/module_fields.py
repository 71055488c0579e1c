"""Encodes and reads the fields of a module value in RDB format: integers and strings, each after its opcode."""

from __future__ import annotations

from typing import Final

from cluster.base.native.rdb_strings import encode_length, encode_string
from cluster.store.persistence.rdb_cursor import Cursor
from cluster.store.persistence.rdb_format import ModuleOpcode

DAMAGED: Final = "The value of a module is damaged."


def encode_fields(*fields: int | bytes) -> bytes:
    return b"".join(
        b"%c%b" % (ModuleOpcode.UINT, encode_length(field))
        if isinstance(field, int)
        else b"%c%b" % (ModuleOpcode.STRING, encode_string(field, compress=False))
        for field in fields
    )


def read_number(cursor: Cursor, lowest: int = 0, highest: int = 2**64 - 1) -> int:
    if cursor.length() != ModuleOpcode.UINT or not lowest <= (number := cursor.length()) <= highest:
        raise cursor.error(DAMAGED)
    return number


def read_text(cursor: Cursor) -> bytes:
    if cursor.length() != ModuleOpcode.STRING:
        raise cursor.error(DAMAGED)
    return cursor.string()
