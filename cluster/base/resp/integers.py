"""Lenient parsing of integers, where Redis uses the C library for it."""

from typing import Final

from cluster.base.native import kernel

_BLANKS: Final = b" \t\n\v\f\r"


def atoi(text: bytes) -> int:
    """Return the 32-bit number at the start of a text like C's ``atoi``, which keeps the lower half of 64 bits."""
    number = atoll(text) & 0xFFFFFFFF
    return number - (1 << 32) if number >= 1 << 31 else number


def atoll(text: bytes) -> int:
    """Return the 64-bit number at the start of a text like C's ``atoll`` and ``strtoll``, or 0 if there is none."""
    if (usual := kernel.parse_int64(text)) is not None:
        return usual
    text = text.lstrip(_BLANKS)
    sign = -1 if text.startswith(b"-") else 1
    digits = text[1:] if text[:1] in (b"-", b"+") else text
    end = next((index for index, byte in enumerate(digits) if not 48 <= byte <= 57), len(digits))
    first = len(digits) - len(digits.lstrip(b"0"))
    number = sign * int(digits[first : min(end, first + 20)] or b"0")  # Numbers of 20 digits are always beyond 64 bits.
    return max(-(2**63), min(number, 2**63 - 1))
