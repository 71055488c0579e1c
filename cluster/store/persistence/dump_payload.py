"""The payloads of DUMP and RESTORE: one value outside of a file.

The layout is: type byte, the value as in an RDB file, two bytes of RDB version, and eight bytes of CRC64 over
everything before (little-endian). Redis: createDumpPayload and verifyDumpPayload in cluster.c.

:func:`restore` raises only RdbError. RESTORE answers its text after ``ERR``.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from cluster.base.compat.families import Family
from cluster.base.errors import RdbError
from cluster.base.native.rdb_strings import COMPRESS_MIN_BYTES, encode_string
from cluster.base.native.snapshots import rdb_runs, read_keys
from cluster.base.native.table import PackedValue
from cluster.base.settings import Settings
from cluster.store.keyspace.expiring_hashes import has_times
from cluster.store.keyspace.packed import MOST_BYTES, packing_limits
from cluster.store.persistence.added_types import added_type_in, module_id_in, shown_id
from cluster.store.persistence.collection_types import encode_value
from cluster.store.persistence.crc64 import EXTENSION_MISSING, crc64, short_crc64
from cluster.store.persistence.rdb_cursor import Cursor, ShortRead
from cluster.store.persistence.rdb_format import (
    RDB_VERSION,
    REDIS_8_VERSIONS,
    TEMPLATE_VERSIONS,
    VALKEY_VERSIONS,
    VERSION_WITH_EXPIRING_FIELDS,
    lacking_feature,
)
from cluster.store.persistence.rdb_values import DECODERS, DEFAULTS, EmptyValue
from cluster.store.persistence.value_reader import is_value_type, read_value

WRONG_VERSION_OR_CHECKSUM: Final = "DUMP payload version or checksum are wrong"
BAD_DATA_FORMAT: Final = "Bad data format"

FOOTER_BYTES: Final = 10
COMPRESS_MAX_BYTES: Final = 4096
"""Longer strings are not compressed, because that would block other clients. Any Redis reads both forms."""
_NO_CHECKSUM: Final = bytes(8)
_VERSION: Final = RDB_VERSION.to_bytes(2, "little")


def dump(value: Any, settings: Settings = DEFAULTS, family: Family | None = None, *, compress: bool = True) -> bytes:
    """Return the payload of ``value`` for DUMP and MIGRATE. ``family`` selects the layout of expiring hash fields."""
    if type(value) is bytes and (len(value) < COMPRESS_MIN_BYTES or not compress):
        # Most values are short texts, and resharding sends very many of them.
        return with_checksum(b"\0%b%b" % (encode_string(value, compress=False), _VERSION))
    compress_up_to = COMPRESS_MAX_BYTES if settings.rdbcompression and compress else 0
    if type(value) is PackedValue and len(value) <= COMPRESS_MAX_BYTES:
        ((entry, _count, _key, _value),) = rdb_runs({b"": value}, {}, MOST_BYTES, compress_up_to > 0)
        return with_checksum(entry[:1] + entry[2:] + _VERSION)  # Without the empty key.
    family = family or settings.compat_mode.family
    code, pieces = encode_value(value, settings, compress_up_to=compress_up_to, family=family)
    version = VERSION_WITH_EXPIRING_FIELDS[family].to_bytes(2, "little") if has_times(value) else _VERSION
    return with_checksum(b"".join((bytes((code,)), *pieces, version)))


def with_checksum(body: bytes) -> bytes:
    """Complete a payload that ends with its version."""
    return body + checksum(body).to_bytes(8, "little")


def checksum(body: bytes | memoryview) -> int:
    """Return the CRC64 of the payload before the checksum."""
    return crc64(body) if EXTENSION_MISSING or len(body) > MOST_BYTES else short_crc64(body, 0)


def version_of(payload: bytes) -> int:
    """Return the RDB version in the footer."""
    return payload[-10] | payload[-9] << 8 if len(payload) >= FOOTER_BYTES else 0


def only_reader(payload: bytes) -> Family | None:
    """Return the only family that accepts the version of a payload, or None if both do."""
    version = version_of(payload)
    if version <= RDB_VERSION:
        return None
    return Family.REDIS if version in REDIS_8_VERSIONS else Family.VALKEY if version in VALKEY_VERSIONS else None


def verify(payload: bytes, *, check_crc: bool = True) -> None:
    """Raise RdbError unless the footer has a readable version and the right checksum."""
    if len(payload) < FOOTER_BYTES:
        raise RdbError(WRONG_VERSION_OR_CHECKSUM)
    if version_of(payload) >= VALKEY_VERSIONS.stop:
        raise RdbError(WRONG_VERSION_OR_CHECKSUM)
    # Redis 8.10 replicates HIMPORT as RESTORE with a checksum of zero, which from then on means "none".
    has_crc = version_of(payload) not in TEMPLATE_VERSIONS or not payload.endswith(_NO_CHECKSUM)
    if check_crc and has_crc and checksum(payload):  # Bytes that end with their checksum have the checksum 0.
        raise RdbError(WRONG_VERSION_OR_CHECKSUM)


def restore(
    payload: bytes,
    settings: Settings = DEFAULTS,
    *,
    check_crc: bool = True,
    accepts_damage: bool = False,
    on_repair: Callable[[str], object] | None = None,
    may_pack: bool = False,
) -> Any:
    """Return the value of ``payload`` in the encoding that ``settings`` require.

    ``accepts_damage``: repair damage that only Redis's deep checks find (sanitize-dump-payload no). ``on_repair`` is
    called with the description of each repair. ``may_pack``: a small collection may stay packed, as it does in a file.
    """
    verify(payload, check_crc=check_crc)
    if may_pack and len(payload) <= MOST_BYTES and payload[0] in DECODERS:
        entry = payload[:1] + b"\0" + payload[1:-FOOTER_BYTES]  # An entry of a file, with an empty key.
        keys, end = read_keys(entry, 0, 1, packing_limits(settings) if payload[0] else None)
        if end == len(entry):
            return keys[0][1]
    if lacking := lacking_feature(payload[0], version_of(payload)):
        raise RdbError(f"{BAD_DATA_FORMAT}: Hashslot does not support {lacking}")
    cursor = Cursor(payload, 0, 0, accepts_damage)
    try:
        code = cursor.byte()
        if not is_value_type(code, version_of(payload)):
            raise RdbError(BAD_DATA_FORMAT)
        value = read_value(code, cursor, settings)
        if cursor.position > len(payload) - FOOTER_BYTES:  # Cutting the footer off would copy the payload.
            raise ShortRead(cursor.position - len(payload) + FOOTER_BYTES)
    except (RdbError, ShortRead, EmptyValue) as damage:
        raise RdbError(BAD_DATA_FORMAT + _about_module(payload)) from damage
    if on_repair is not None and cursor.repairs is not None:
        for what in cursor.repairs:
            on_repair(what)
    return value


def _about_module(payload: bytes) -> str:
    """Return the end of an error that names the unknown module type of a refused payload, or nothing.

    A payload of Redis 7.0 gets the error of that server.
    """
    found = module_id_in(payload)
    if found is None or added_type_in(payload) is not None or version_of(payload) == RDB_VERSION:
        return ""
    return f": Hashslot does not support the module type {shown_id(found)}"
