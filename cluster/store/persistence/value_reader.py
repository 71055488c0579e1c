"""Reads a value of an RDB file or a DUMP payload as the keyspace stores it, and repairs what Redis loads unchecked."""

from __future__ import annotations

from collections.abc import Container
from typing import Any, Final

from cluster.base.errors import DeepDamage, RdbError
from cluster.base.settings import Settings
from cluster.store.keyspace.hashes import HashValue
from cluster.store.persistence.damaged_values import REPAIRERS
from cluster.store.persistence.expiring_hash_layout import READERS, read_expiring_hash
from cluster.store.persistence.hash_templates import TEMPLATE_TYPES, Templates, read_fields
from cluster.store.persistence.rdb_cursor import Cursor
from cluster.store.persistence.rdb_format import (
    REDIS_8_VERSIONS,
    TEMPLATE_VERSIONS,
    VALKEY_9_VERSION,
    VALKEY_VERSIONS,
    RdbType,
)
from cluster.store.persistence.rdb_values import DECODERS, DEFAULTS

_ONLY_IN_VERSIONS: Final[dict[int, Container[int]]] = {
    RdbType.VALKEY_HASH_2: VALKEY_VERSIONS,
    RdbType.HASH_METADATA: REDIS_8_VERSIONS,
    RdbType.HASH_LISTPACK_EX: REDIS_8_VERSIONS,
    RdbType.STREAM_LISTPACKS_4: range(VALKEY_9_VERSION),
    RdbType.STREAM_LISTPACKS_5: range(VALKEY_9_VERSION),
    **dict.fromkeys(TEMPLATE_TYPES, TEMPLATE_VERSIONS),
}
"""Redis and Valkey give different meanings to the codes from 22 on."""


def is_value_type(code: int, version: int) -> bool:
    """Return True if ``code`` is the type of a value in this version of the format, and not an opcode."""
    versions = _ONLY_IN_VERSIONS.get(code)
    return code in DECODERS if versions is None else version in versions


def read_value(code: int, cursor: Cursor, settings: Settings = DEFAULTS, templates: Templates | None = None) -> Any:
    """Read the value at the cursor as the keyspace stores it. ``code`` has passed :func:`is_value_type`.

    ``settings`` decide on its encoding. ``templates`` are those of the file. ``cursor.repairs`` names the repairs.
    """
    cursor.compact_hash_limit = settings.hash_max_listpack_entries
    position = cursor.position
    cursor.repairs = None
    if code in READERS:
        return read_expiring_hash(code, cursor, settings)
    if code in TEMPLATE_TYPES:
        return HashValue.of(read_fields(code, cursor, templates or {}), settings)
    read, build = DECODERS[code]
    try:
        decoded = read(cursor)
    except RdbError as refusal:
        if not isinstance(refusal.__cause__, DeepDamage):
            raise
        cursor.position = position
        cursor.repairs = None
        decoded = REPAIRERS[code](cursor)
    return build(decoded, settings)
