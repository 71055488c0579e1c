"""Reads keys for indexes and replies. Nothing here counts a use of a key, or deletes what has expired."""

from __future__ import annotations

from typing import Any, Final

from cluster.documents.paths import compile_path
from cluster.documents.value import JsonValue
from cluster.keyspace.database import Database
from cluster.keyspace.expiring_hashes import ExpiringHash
from cluster.keyspace.field_expiry import live_fields
from cluster.keyspace.hashes import HashValue
from cluster.keyspace.packed import class_of, unpack

MISSING: Final = object()
"""The root of a key that holds no JSON document. None is JSON's null."""


def hash_fields(database: Database, key: bytes) -> dict[bytes, bytes] | None:
    """Return the fields of a hash that have not expired, or None if there are none. Do not change the result."""
    value = database.peek(key)
    if isinstance(value, ExpiringHash):
        return live_fields(database.keyspace, value) or None
    if class_of(value) is not HashValue:
        return None
    fields: dict[bytes, bytes] = (value if isinstance(value, HashValue) else unpack(value)).fields  # type: ignore[arg-type]
    return fields


def json_root(database: Database, key: bytes) -> Any:
    """Return the tree of a JSON document, or ``MISSING``. Do not change the result."""
    value = database.peek(key)
    return value.tree() if type(value) is JsonValue else MISSING


def matches(root: Any, path: bytes) -> list[Any]:
    """Return the values at a path. Raises CommandError."""
    return compile_path(path).find(root)
