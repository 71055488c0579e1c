"""The RDB format: opcodes, type codes, and the encoding of lengths, integers and strings.

Layout      ``REDIS<4 digits of version>`` or ``VALKEY<3 digits>``, then opcodes and keys, then EOF (0xFF). Since
            version 5, eight bytes of CRC64 over everything before follow (zero: not computed). Numbers are
            little-endian unless stated otherwise.
Lengths     ``00LLLLLL``; ``01LLLLLL LLLLLLLL``; 0x80 + 4 bytes and 0x81 + 8 bytes, both big-endian. ``11EEEEEE``
            announces an encoded string (8, 16 or 32 bit integer, or LZF).
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Sequence
from typing import Final

from cluster.dialects.families import Family
from cluster.errors import RdbError
from cluster.native import lzf
from cluster.persistence.native import KERNEL

MAGIC: Final = b"REDIS"
VALKEY_MAGIC: Final = b"VALKEY"
RDB_VERSION: Final = 10
"""The version that is written unless a hash field expires: that of Redis 7.0."""
REDIS_8_VERSION: Final = 12
VALKEY_9_VERSION: Final = 80
"""The two successors of version 11. Neither server reads that of the other."""
VERSION_WITH_EXPIRING_FIELDS: Final = {Family.REDIS: REDIS_8_VERSION, Family.VALKEY: VALKEY_9_VERSION}
FIRST_VERSION_WITH_CHECKSUM: Final = 5


class Opcode(enum.IntEnum):
    """The codes that may stand in place of a key's type byte."""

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
    VALKEY_HASH_2 = 22  # in version 80. In version 12, 22 and 23 belong to release candidates, and are not read
    HASH_METADATA = 24  # in version 12
    HASH_LISTPACK_EX = 25  # in version 12


class StringEncoding(enum.IntEnum):
    """The lower six bits of a length byte that begins with 11."""

    INT8 = 0
    INT16 = 1
    INT32 = 2
    LZF = 3


class ModuleOpcode(enum.IntEnum):
    """The field types of a module's data. With them a reader can skip an unknown module."""

    EOF = 0
    SINT = 1
    UINT = 2
    FLOAT = 3
    DOUBLE = 4
    STRING = 5


LENGTH_32BIT: Final = 0x80
LENGTH_64BIT: Final = 0x81
COMPRESS_MIN_BYTES: Final = 21
"""Compressing shorter strings never saves space."""
_INTEGER_TEXT_MAX_BYTES: Final = 11
_FEW: Final = 4

_LENGTH32 = struct.Struct(">BI")
_LENGTH64 = struct.Struct(">BQ")
_INT8 = struct.Struct("<Bb")
_INT16 = struct.Struct("<Bh")
_INT32 = struct.Struct("<Bi")
SMALL_LENGTHS: Final = tuple(bytes((length,)) for length in range(64))

_MODULE_NAME_ALPHABET: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"


def rdb_error(offset: int, reason: str) -> RdbError:
    """Return the error for damage at ``offset`` bytes from the start, with Redis's text."""
    return RdbError(f"Internal error in RDB reading offset {offset} -> {reason}")


def encode_length(length: int) -> bytes:
    """Encode a length, a count or another unsigned number of up to 64 bits."""
    if length < 64:
        return SMALL_LENGTHS[length]
    if length < 16384:
        return bytes((0x40 | length >> 8, length & 0xFF))
    if length <= 0xFFFFFFFF:
        return _LENGTH32.pack(LENGTH_32BIT, length)
    return _LENGTH64.pack(LENGTH_64BIT, length)


def encode_integer(number: int) -> bytes | None:
    """Encode ``number`` as a string of 2, 3 or 5 bytes; return None if it needs more than 32 bits."""
    if -0x80 <= number <= 0x7F:
        return _INT8.pack(0xC0 | StringEncoding.INT8, number)
    if -0x8000 <= number <= 0x7FFF:
        return _INT16.pack(0xC0 | StringEncoding.INT16, number)
    if -0x80000000 <= number <= 0x7FFFFFFF:
        return _INT32.pack(0xC0 | StringEncoding.INT32, number)
    return None


def encode_text(text: bytes) -> bytes | None:
    """Encode a text as an integer if it is the canonical text of one with up to 32 bits; otherwise return None."""
    if not 0 < len(text) <= _INTEGER_TEXT_MAX_BYTES:
        return None
    digits = text[1:] if text[0] == 0x2D else text
    if not digits.isdigit():
        return None
    number = int(text)
    # int() also accepts "007" and "-0", which would change when read back.
    return encode_integer(number) if b"%d" % number == text else None


def encode_string(text: bytes, *, compress: bool) -> bytes:
    """Encode a string in the shortest of its three forms: integer, LZF, or length and bytes."""
    if KERNEL is not None:
        encoded_text: bytes = KERNEL.encode_strings((text,), compress)
        return encoded_text
    size = len(text)
    if size <= _INTEGER_TEXT_MAX_BYTES:
        # No integer begins with a byte above "9", but most short strings do.
        encoded = encode_text(text) if text < b":" else None
        if encoded is not None:
            return encoded
    elif compress and size >= COMPRESS_MIN_BYTES:
        # The header of a compressed string has two lengths. It must therefore save at least four bytes.
        packed = lzf.compress(text, size - 4)
        if packed is not None:
            return b"".join((b"\xc3", encode_length(len(packed)), encode_length(size), packed))
    return (SMALL_LENGTHS[size] if size < 64 else encode_length(size)) + text


def encode_strings(texts: Sequence[bytes], compress: bool) -> bytes:
    """Encode several strings, one behind the other."""
    if KERNEL is not None:
        encoded: bytes = KERNEL.encode_strings(texts, compress)
        return encoded
    heads = SMALL_LENGTHS
    # A text that is too short to compress and no integer only needs its length before it.
    if len(texts) > _FEW and max(map(len, texts)) < COMPRESS_MIN_BYTES and min(texts) >= b":":
        parts = [b""] * (2 * len(texts))
        parts[::2] = map(heads.__getitem__, map(len, texts))
        parts[1::2] = texts
        return b"".join(parts)
    return b"".join(
        [
            heads[len(text)] + text
            if len(text) < COMPRESS_MIN_BYTES and text >= b":"
            else encode_string(text, compress=compress)
            for text in texts
        ]
    )


def encode_members(members: dict[bytes, None], longest: int, compress: bool) -> bytes | None:
    """Encode the members of a small set; return None if one of them has more than ``longest`` bytes."""
    if KERNEL is not None:
        encoded: bytes | None = KERNEL.encode_members(members, longest, compress)
        return encoded
    return encode_strings(list(members), compress) if max(map(len, members)) <= longest else None


def module_type_name(module_id: int) -> str:
    """Return the name of a module type: the nine characters in the upper 54 bits of its 64-bit id."""
    letters = []
    number = module_id >> 10
    for _ in range(9):
        letters.append(_MODULE_NAME_ALPHABET[number & 63])
        number >>= 6
    return "".join(reversed(letters))


def type_name(code: int) -> str:
    """Return a readable name for a type code, such as ``HASH_LISTPACK (16)``."""
    try:
        return f"{RdbType(code).name} ({code})"
    except ValueError:
        return f"unknown ({code})"
