"""Reads keys for indexes and replies. Nothing here counts a use of a key, or deletes what has expired."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from cluster.extensions.documents.paths import compile_path
from cluster.extensions.documents.value import JsonValue
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.expiring_hashes import ExpiringHash
from cluster.store.keyspace.field_expiry import is_expired, live_fields
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.packed import class_of, unpack

MISSING: Final = object()
"""The root of a key that holds no JSON document. None is JSON's null."""


def hash_fields(database: Database, key: bytes, names: Iterable[bytes] | None = None) -> dict[bytes, bytes] | None:
    """Return all fields of a hash that have not expired, or those with these names. None if it has none at all."""
    value: Any = database.peek(key)
    if class_of(value) not in (HashValue, ExpiringHash):
        return None
    if not isinstance(value, HashValue):
        value = unpack(value)
    keyspace, fields, has_times = database.keyspace, value.fields, isinstance(value, ExpiringHash)
    if names is None:
        return (live_fields(keyspace, value) or None) if has_times else dict(fields.items())
    if has_times and all(is_expired(keyspace, value, name) for name in fields):
        return None
    return {
        name: fields[name] for name in names if name in fields and not (has_times and is_expired(keyspace, value, name))
    }


def json_root(database: Database, key: bytes) -> Any:
    """Return the tree of a JSON document, or ``MISSING``. Do not change the result."""
    value = database.peek(key)
    return value.tree() if type(value) is JsonValue else MISSING


def matches(root: Any, path: bytes) -> list[Any]:
    """Return the values at a path. Raises CommandError."""
    return compile_path(path).find(root)
