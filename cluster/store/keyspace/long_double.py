"""The x87 80-bit ``long double`` of INCRBYFLOAT, HINCRBYFLOAT and timeouts, computed with integers.

Redis adds with a mantissa of 64 bits and prints with ``%.17Lf`` without trailing zeros. Doubles or decimals would give
other digits (0.1 + 0.2 must be 0.3). Source: string2ld and ld2string (LD_STR_HUMAN) in util.c of Redis 7.0; strtold of
libc.

A number may have 5,119 characters, more than Python converts to or from an integer at once. Both conversions therefore
take two steps.
"""

from __future__ import annotations

import re
from fractions import Fraction
from typing import Final

from cluster.base.native import kernel

Number = tuple[int, int]
"""A finite number: a signed mantissa, and the exponent of the power of two that multiplies it."""

_MANTISSA_BITS: Final = 64
_MAX_EXPONENT: Final = 16384
_LEAST_EXPONENT: Final = -16446
"""Numbers up to this power of two, half of the smallest denormal, are rounded to zero."""
TOO_LONG_BYTES: Final = 5 * 1024
"""No text of this length is a number (MAX_LONG_DOUBLE_CHARS)."""
_DIGITS_AT_ONCE: Final = 4000
_LARGE: Final[int] = pow(10, _DIGITS_AT_ONCE)
_PRINTED_UNITS: Final = 10**17

INFINITY: Final = Fraction(pow(2, _MAX_EXPONENT))
"""The fraction that stands for infinity: the first power of two beyond the range."""
GREATEST: Final = INFINITY - INFINITY / (1 << _MANTISSA_BITS)

_SHORT_DECIMAL: Final = re.compile(rb"-?\d{1,30}(?:\.\d{0,30})?").fullmatch
_DECIMAL: Final = re.compile(rb"([+-]?)(\d*)(?:\.(\d*))?(?:[eE]([+-]?)0*(\d+))?\Z")
_HEXADECIMAL: Final = re.compile(rb"([+-]?)0[xX]([0-9a-fA-F]*)(?:\.([0-9a-fA-F]*))?(?:[pP]([+-]?)0*(\d+))?\Z")
_INFINITY: Final = re.compile(rb"[+-]?inf(?:inity)?\Z", re.IGNORECASE)
_add_decimals: Final = kernel.add_decimals


def is_finite(text: bytes) -> bool:
    """Return whether a text spells a finite long double."""
    return _SHORT_DECIMAL(text) is not None or _parse(text) is not None


def is_infinite(text: bytes) -> bool:
    """Return whether a text spells infinity, with or without a sign."""
    return _INFINITY.match(text) is not None


def is_number(text: bytes) -> bool:
    """Return whether a text spells a long double, finite or not."""
    return is_finite(text) or is_infinite(text)


def add(left: bytes, right: bytes) -> bytes | None:
    """Return the text of the sum, or None unless both numbers and their sum are finite."""
    text = _add_decimals(left, right)
    return add_in_python(left, right) if text is None else text


def add_in_python(left: bytes, right: bytes) -> bytes | None:
    """Like :func:`add` without C's ``long double``."""
    first, second = _parse(left), _parse(right)
    if first is None or second is None:
        return None
    exponent = min(first[1], second[1])
    total = _nearest((first[0] << first[1] - exponent) + (second[0] << second[1] - exponent), 1, exponent)
    return None if total is None else _format(total)


def exact(text: bytes) -> Fraction | None:
    """Return the long double that a text spells, or None."""
    if is_infinite(text):
        return -INFINITY if text.startswith(b"-") else INFINITY
    number = _parse(text)
    return None if number is None else _fraction(number)


def rounded(value: Fraction) -> Fraction:
    """Return the nearest long double."""
    number = _nearest(value.numerator, value.denominator, 0)
    return _fraction(number) if number is not None else -INFINITY if value < 0 else INFINITY


def text_of(value: Fraction) -> bytes:
    """Format a finite result of :func:`exact` or :func:`rounded` as :func:`add` does."""
    return _format((value.numerator, 1 - value.denominator.bit_length()))


def _fraction(number: Number) -> Fraction:
    mantissa, exponent = number
    return Fraction(mantissa << max(exponent, 0), 1 << max(-exponent, 0))


def milliseconds(text: bytes) -> int | None:
    """Convert seconds to milliseconds, rounded up; None if the text is no number. Infinity gives ±2**64."""
    whole = kernel.parse_int64(text)
    if whole is not None and 0 <= whole < 1 << 50:
        return whole * 1000
    seconds = _parse(text)
    if seconds is None and not is_infinite(text):
        return None
    product = None if seconds is None else _nearest(seconds[0] * 1000, 1, seconds[1])
    if product is None:
        return -(2**64) if text.startswith(b"-") else 2**64
    mantissa, exponent = product
    return mantissa << exponent if exponent >= 0 else -(-mantissa >> -exponent)


def _divide(dividend: int, divisor: int) -> int:
    """Return the integer that is nearest to the quotient; ties go to the even one."""
    quotient, rest = divmod(dividend, divisor)
    return quotient + 1 if 2 * rest + (quotient & 1) > divisor else quotient


def _nearest(dividend: int, divisor: int, exponent: int) -> Number | None:
    """Return the long double that is nearest to ``dividend / divisor * 2**exponent``, or None beyond the range."""
    shift = _MANTISSA_BITS - dividend.bit_length() + divisor.bit_length()
    dividend, divisor = dividend << max(shift, 0), divisor << max(-shift, 0)
    if abs(dividend) >> _MANTISSA_BITS >= divisor:
        divisor, shift = 2 * divisor, shift - 1
    mantissa = _divide(dividend, divisor)
    return None if mantissa.bit_length() + exponent - shift > _MAX_EXPONENT else (mantissa, exponent - shift)


def _parse(text: bytes) -> Number | None:
    """Return the finite long double that a text spells, or None."""
    if len(text) >= TOO_LONG_BYTES:
        return None
    decimal = _DECIMAL.match(text)
    match = decimal or _HEXADECIMAL.match(text)
    if match is None:
        return None
    sign, whole, fraction, exponent_sign, exponent_digits = match.groups(b"")
    if not whole and not fraction:
        return None
    dividend, divisor = _to_integer(whole + fraction) if decimal else int(whole + fraction, 16), 1
    if not dividend:
        return 0, 0
    if len(exponent_digits) > 5 or abs(exponent := int(exponent_sign + (exponent_digits or b"0"))) > 50_000:
        return None  # The number is out of range, whatever its digits are.
    exponent -= len(fraction) if decimal else 4 * len(fraction)
    if decimal:  # A power of ten is that of five times that of two.
        dividend, divisor = dividend * 5 ** max(exponent, 0), 5 ** max(-exponent, 0)
    above_least = exponent - _LEAST_EXPONENT
    if exponent < -1000 and dividend << max(above_least, 0) <= divisor << max(-above_least, 0):
        return None
    return _nearest(-dividend if sign == b"-" else dividend, divisor, exponent)


def _to_integer(digits: bytes) -> int:
    if len(digits) <= _DIGITS_AT_ONCE:
        return int(digits)
    return int(digits[:-_DIGITS_AT_ONCE]) * _LARGE + int(digits[-_DIGITS_AT_ONCE:])


def _format(number: Number) -> bytes:
    """Format a number with ``%.17Lf`` and remove trailing zeros."""
    mantissa, exponent = number
    units = _divide(abs(mantissa) * _PRINTED_UNITS << max(exponent, 0), 1 << max(-exponent, 0))
    head, tail = divmod(units, _LARGE)
    digits = f"{head}{tail:04000}" if head else f"{tail:018}"
    text = f"{digits[:-17]}.{digits[-17:]}".rstrip("0").rstrip(".").encode()
    return b"-" + text if mantissa < 0 and units else text
