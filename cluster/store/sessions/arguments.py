"""Parsers for arguments that many commands share, with Redis's error texts."""

from __future__ import annotations

import math
import re
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native import kernel
from cluster.store.keyspace.strings import INT64_MAX, INT64_MIN, parse_int64

INT32_MIN: Final = -(2**31)
INT32_MAX: Final = 2**31 - 1
_SAFE_AMOUNT: Final = 1 << 50
"""No smaller time overflows. The compiled build compares with this limit faster than with one of 64 bits."""
_simple_double: Final = kernel.simple_double


def parse_integer(text: bytes, message: bytes = errors.NOT_AN_INTEGER) -> int:
    """Parse a 64-bit integer as ``string2ll`` does. Raises CommandError(message)."""
    value = parse_int64(text)
    if value is None:
        raise CommandError(message)
    return value


def parse_bounded(text: bytes, low: int, high: int, message: bytes) -> int:
    """Parse an integer within bounds (getRangeLongFromObjectOrReply). Raises CommandError(message)."""
    value = parse_integer(text, message)
    if not low <= value <= high:
        raise CommandError(message)
    return value


def parse_int32(text: bytes, message: bytes | None = None) -> int:
    """Parse a C ``int`` (getIntFromObjectOrReply). Raises CommandError; ``message`` replaces all its texts."""
    value = parse_integer(text, message or errors.NOT_AN_INTEGER)
    if not INT32_MIN <= value <= INT32_MAX:
        raise CommandError(
            message or b"ERR value is out of range, value must between %d and %d" % (INT32_MIN, INT32_MAX)
        )
    return value


def parse_pop(arguments: list[bytes], one_end: bytes, other_end: bytes) -> tuple[list[bytes], bool, int]:
    """Parse ``numkeys key … one_end|other_end [COUNT count]``, as in LMPOP and ZMPOP.

    Returns the keys, whether ``one_end`` was named, and how many elements to pop. Raises CommandError.
    """
    number = parse_bounded(arguments[0], 1, INT64_MAX, b"ERR numkeys should be greater than 0")
    if number + 1 >= len(arguments):
        raise CommandError(errors.SYNTAX)
    end = arguments[number + 1].upper()
    if end not in (one_end, other_end):
        raise CommandError(errors.SYNTAX)
    count = 1
    options = arguments[number + 2 :]
    if options:
        if options[0].upper() != b"COUNT" or len(options) < 2:
            raise CommandError(errors.SYNTAX)
        count = parse_bounded(options[1], 1, INT64_MAX, b"ERR count should be greater than 0")
        if len(options) > 2:
            raise CommandError(errors.SYNTAX)
    return arguments[1 : number + 1], end == one_end, count


def parse_double(text: bytes, message: bytes = errors.NOT_A_FLOAT) -> float:
    """Parse a double as ``strtod`` does, without NaN, spaces or trailing bytes. Raises CommandError(message)."""
    value = read_double(text)
    if value is None:
        raise CommandError(message)
    return value


def read_double(text: bytes) -> float | None:
    """Parse a double as ``strtod`` does; None for NaN, spaces, trailing bytes and numbers out of range."""
    if (value := _simple_double(text)) is not None:
        return value
    if not text or text[:1].isspace() or text[-1:].isspace():
        return None
    value = strtod(text)
    if value is None:
        return None
    if math.isinf(value) and b"n" not in text.lower():
        return None  # strtod reports ERANGE, as for a number that is rounded to 0.
    if value == 0.0:
        lower = text.lower()
        mantissa = lower.partition(b"p" if b"x" in lower else b"e")[0]
        if mantissa.strip(b"+-0x."):
            return None
    return value


def strtod(text: bytes) -> float | None:
    """Parse a whole text as C's strtod does, with leading blanks allowed.

    Returns None for NaN and where strtod would stop before the end.
    """
    if (simple := _simple_double(text)) is not None:
        return simple
    if b"_" in text or text[-1:].isspace():
        return None
    try:
        value = float.fromhex(text.decode()) if b"x" in text or b"X" in text else float(text)
    except OverflowError:  # Python raises it before it has read the whole text.
        if not re.fullmatch(rb"(?i)\s*[+-]?0x[0-9a-f]*(\.[0-9a-f]*)?(p[+-]?[0-9]+)?", text):
            return None
        return -math.inf if text.lstrip().startswith(b"-") else math.inf
    except ValueError:
        return None
    return None if math.isnan(value) else value


def expire_time_ms(amount: int, *, in_seconds: bool, relative_to_ms: int, command: bytes) -> int:
    """Convert a command's argument to an absolute Unix time in ms. Raises CommandError if it is out of range."""
    at_ms = (amount * 1000 if in_seconds else amount) + relative_to_ms
    if abs(amount) > _SAFE_AMOUNT and (at_ms > INT64_MAX or at_ms - relative_to_ms < INT64_MIN):
        raise CommandError(b"ERR invalid expire time in '%b' command" % command)
    return at_ms
