"""String values and their encodings as Redis reports them.

A string is stored in the form that takes the least memory and is the fastest to send. The Python type is the encoding,
so no string needs a wrapper object:

* ``bytes``: as the client sent it ("int" if it is the canonical text of a 64-bit integer, else "embstr" or "raw");
* ``PlainText``: bytes that are never "int", whatever they spell (the result of INCRBYFLOAT);
* ``int``: the result of INCR and similar commands (always "int");
* ``bytearray``: changed in place by APPEND, SETRANGE, SETBIT (always "raw").

Other modules store and read strings with the functions below. Units: bytes.
"""

from __future__ import annotations

from typing import Any, Final, TypeGuard

from cluster.base.native import kernel
from cluster.base.native.table import PackedValue

EMBSTR_MAX_BYTES: Final = 44
"""OBJ_ENCODING_EMBSTR_SIZE_LIMIT of object.c."""

INT64_MIN: Final = -(2**63)
INT64_MAX: Final = 2**63 - 1
_SMALL: Final = 1 << 60
parse_int64: Final = kernel.parse_int64


StringValue = bytes | int | bytearray


def as_int64(number: int) -> int:
    """Convert a number to a signed 64-bit integer; greater numbers overflow as in C."""
    if -_SMALL < number < _SMALL:  # The arithmetic of large numbers is slow.
        return number
    return (number - INT64_MIN) % (1 << 64) + INT64_MIN


def is_string(value: Any) -> TypeGuard[StringValue]:
    """Return True for each of the forms of a string value."""
    return type(value) is bytes or (isinstance(value, (bytes, int, bytearray)) and type(value) is not PackedValue)


def to_bytes(value: StringValue) -> bytes:
    """Return the content of a string value as bytes to keep. Copies a string that can change in place."""
    if type(value) is bytes:
        return value
    if type(value) is int:
        return b"%d" % value
    return bytes(value)


def content_of(value: StringValue) -> bytes | bytearray:
    """Return the content of a string value without a copy. The caller must not keep it."""
    return b"%d" % value if type(value) is int else value  # type: ignore[return-value]


def string_length(value: StringValue) -> int:
    """Return the length in bytes (STRLEN)."""
    return len(b"%d" % value) if type(value) is int else len(value)  # type: ignore[arg-type]


def encoding(value: StringValue) -> bytes:
    """Return the encoding of a string value (OBJECT ENCODING)."""
    if type(value) is int:
        return b"int"
    if type(value) is bytearray:
        return b"raw"
    if type(value) is bytes and parse_int64(value) is not None:
        return b"int"
    return b"embstr" if len(value) <= EMBSTR_MAX_BYTES else b"raw"  # type: ignore[arg-type]
