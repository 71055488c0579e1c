"""The RDB format: opcodes and type codes. base/native/rdb_strings.py encodes lengths, integers and strings.

The layout is: ``REDIS<4 digits of version>`` or ``VALKEY<3 digits>``, then opcodes and keys, then EOF (0xFF). Since
version 5, eight bytes of CRC64 over everything before follow (zero: not computed). Numbers are little-endian unless
stated otherwise.
"""

from __future__ import annotations

import enum
from typing import Final

from cluster.base.compat.families import Family
from cluster.base.errors import RdbError

MAGIC: Final = b"REDIS"
VALKEY_MAGIC: Final = b"VALKEY"
RDB_VERSION: Final = 10
"""The version that is written unless a hash field expires: that of Redis 7.0."""
REDIS_8_VERSION: Final = 12
VALKEY_9_VERSION: Final = 80
"""The two successors of version 11. Neither server reads that of the other."""
REDIS_8_10_VERSION: Final = 15
REDIS_8_12_VERSION: Final = 17
VALKEY_9_2_VERSION: Final = 81
REDIS_8_VERSIONS: Final = range(REDIS_8_VERSION, VALKEY_9_VERSION)
"""The versions that only Redis writes. Those after 12 add layouts, arrays, and data about keys."""
VALKEY_VERSIONS: Final = range(VALKEY_9_VERSION, 1000)
"""Both ranges include future versions, because a server adds type codes and does not redefine its existing ones."""
TEMPLATE_VERSIONS: Final = range(REDIS_8_10_VERSION, VALKEY_9_VERSION)
AFTER_REDIS_8_10: Final = range(REDIS_8_10_VERSION + 1, VALKEY_9_VERSION)
VERSION_WITH_EXPIRING_FIELDS: Final = {Family.REDIS: REDIS_8_VERSION, Family.VALKEY: VALKEY_9_VERSION}
FIRST_VERSION_WITH_CHECKSUM: Final = 5
BLESS_IS_IGNORED: Final = "Hashslot has no BLESS, so maxmemory-policy can evict the keys that it protects in Redis."


class Opcode(enum.IntEnum):
    """The codes that may stand in place of a key's type byte."""

    NO_EVICT = 241  # Redis 8.12: BLESS protects the next key from eviction. It has no content
    HASH_TEMPLATE = 242  # since version 15: the field names that several hashes share
    SLOT_IMPORT = 243  # Valkey: the name and the slot ranges of an atomic slot migration that is under way
    SLOT_INFO = 244  # a slot, and the numbers of its keys and expiries
    FUNCTION2 = 245  # a function library's source
    FUNCTION = 246  # the same in the release candidates of 7.0: name, engine, description, source
    MODULE_AUX = 247
    IDLE = 248  # seconds since the next key was used (LRU policies)
    FREQ = 249  # its access counter (LFU policies), one byte
    AUX = 250  # a name and a value about the file
    RESIZEDB = 251  # the numbers of keys and expiries in the database
    EXPIRETIME_MS = 252  # Unix ms, of the next key
    EXPIRETIME = 253  # Unix seconds, of the next key (before version 3)
    SELECTDB = 254
    EOF = 255


class RdbType(enum.IntEnum):
    """The layouts of values. Most data types have several, one for each encoding in the history of Redis."""

    STRING = 0
    LIST = 1
    SET = 2
    ZSET = 3  # scores as text
    HASH = 4
    ZSET_2 = 5  # scores as 8 byte doubles
    MODULE = 6
    MODULE_2 = 7
    HASH_ZIPMAP = 9
    LIST_ZIPLIST = 10
    SET_INTSET = 11
    ZSET_ZIPLIST = 12
    HASH_ZIPLIST = 13
    LIST_QUICKLIST = 14
    STREAM_LISTPACKS = 15
    HASH_LISTPACK = 16
    ZSET_LISTPACK = 17
    LIST_QUICKLIST_2 = 18
    STREAM_LISTPACKS_2 = 19
    SET_LISTPACK = 20  # since version 11
    STREAM_LISTPACKS_3 = 21  # since version 11
    VALKEY_HASH_2 = 22  # since version 80. In version 12, 22 and 23 belong to release candidates, and are not read
    HASH_METADATA = 24  # since version 12. This and the following codes are only those of Redis
    HASH_LISTPACK_EX = 25  # since version 12
    STREAM_LISTPACKS_4 = 26  # since version 13
    STREAM_LISTPACKS_5 = 27  # since version 14
    HASH_TEMPLATE_LISTPACK = 29  # These four since version 15; see hash_templates.py.
    HASH_TEMPLATE_LISTPACK_REF = 30
    HASH_TEMPLATE_ARRAY = 31
    HASH_TEMPLATE_ARRAY_REF = 32


class ModuleOpcode(enum.IntEnum):
    """The field types of a module's data. With them a reader can skip an unknown module."""

    EOF = 0
    SINT = 1
    UINT = 2
    FLOAT = 3
    DOUBLE = 4
    STRING = 5


FIRST_OPCODE: Final = 192
"""Type codes count up from 0 and opcodes down from 255, so an unknown code from here on is not followed by a key."""
_REDIS_CODES: Final = frozenset((*RdbType, *Opcode)) - {RdbType.VALKEY_HASH_2}
_VALKEY_CODES: Final = frozenset(
    code for code in (*RdbType, *Opcode) if not RdbType.VALKEY_HASH_2 < code <= Opcode.HASH_TEMPLATE
)
_LACKING_OF_REDIS: Final = {
    28: "an array of Redis 8",
    33: "a rate limiter (GCRA) of Redis 8",
    Opcode.SLOT_IMPORT: "a module's data about a key of Redis 8",
}
_LACKING_OF_REDIS_8_12: Final = _LACKING_OF_REDIS | {
    33: "a compressed bitmap of Redis 8.12",
    **dict.fromkeys((34, 35), "a set with expiring members of Redis 8.12"),
}
_LACKING_OF_VALKEY: Final = {23: "a path hash of Valkey 9", 242: "the commands of a forkless full sync of Valkey 9"}

_MODULE_NAME_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"


def rdb_error(offset: int, reason: str) -> RdbError:
    """Return the error for damage at ``offset`` bytes from the start, with Redis's text."""
    return RdbError(f"Internal error in RDB reading offset {offset} -> {reason}")


def module_id(name: str, encoding: int) -> int:
    """Return the id of a module's type in one of its encodings."""
    number = 0
    for letter in name:
        number = number << 6 | _MODULE_NAME_ALPHABET.index(letter)
    return number << 10 | encoding


def module_type_name(module_id: int) -> str:
    """Return the name of a module type: the nine characters in the upper 54 bits of its 64-bit id."""
    return "".join(_MODULE_NAME_ALPHABET[module_id >> shift & 63] for shift in range(58, 9, -6))


def is_newer(version: int) -> bool:
    """Return whether a version of the format is later than the last one that is known of its server."""
    return version > (VALKEY_9_2_VERSION if version in VALKEY_VERSIONS else REDIS_8_12_VERSION)


def describe_newer(version: int) -> str:
    """Return the warning about data in such a version."""
    server = Family.VALKEY if version in VALKEY_VERSIONS else Family.REDIS
    return f"RDB version {version} of {server.value} is newer than Hashslot. It is read as long as its types are known."


def lacking_feature(code: int, version: int) -> str:
    """Return the name of what a code of a newer server holds, if a node cannot hold that; otherwise nothing."""
    if version <= REDIS_8_VERSION or version == VALKEY_9_VERSION:
        return ""
    is_valkey = version in VALKEY_VERSIONS
    of_redis = _LACKING_OF_REDIS_8_12 if version in AFTER_REDIS_8_10 else _LACKING_OF_REDIS
    if name := (_LACKING_OF_VALKEY if is_valkey else of_redis).get(code):
        return name
    if version > REDIS_8_10_VERSION and code not in (_VALKEY_CODES if is_valkey else _REDIS_CODES):
        return f"the {'type' if code < FIRST_OPCODE else 'opcode'} {code} of RDB version {version}"
    return ""
