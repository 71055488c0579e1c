"""Rounding to C's single precision.

redis-cli computes its plans with C floats. To move the same slots, the plans here are rounded at the same places.

``single`` gives exactly the result of C for one addition, subtraction, multiplication or division of two
single-precision numbers, because a Python float has more than twice the digits.
"""

from __future__ import annotations

import struct

_FLOAT = struct.Struct("f")


def single(number: float) -> float:
    """Round ``number`` to a C float."""
    rounded: float = _FLOAT.unpack(_FLOAT.pack(number))[0]
    return rounded
