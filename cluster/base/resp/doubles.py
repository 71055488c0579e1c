"""The format of doubles since Redis 7.2: the fewest digits that identify the number (d2string in util.c)."""

from __future__ import annotations

import math
from decimal import Decimal
from typing import Final

from cluster.base.native import kernel

INTEGER_MAX: Final = float(1 << 62)
_with_17_digits: Final = kernel.format_double


def short_double(value: float) -> bytes:
    """Format a double as Redis 8 and Valkey do, such as ``1.1``, ``100``, ``1e+30`` or ``1.5e-7``."""
    size = abs(value)
    if size == 0 or math.isinf(size) or math.isnan(size):
        return _with_17_digits(value)
    if size <= INTEGER_MAX and size % 1 == 0:
        return _with_17_digits(value) if size < 1e17 else b"%d" % int(value)
    text = repr(value)
    if size >= 1e-3 and (size < 1e4 or (size < 1e16 and "." in text[-7:])):
        return text.encode()
    number = Decimal(text)
    last_digit_exponent = int(number.as_tuple().exponent)
    return format(number, "f" if -7 < last_digit_exponent < 8 else "e").encode()
