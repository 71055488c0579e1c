"""Arithmetic in documents, and the narrow floats of ``JSON.SET … FPHA``."""

from __future__ import annotations

import math
import operator
import struct
from collections.abc import Callable
from typing import Any, Final

from cluster.base.errors import CommandError
from cluster.extensions.documents.work import Work

_OVERFLOW: Final = b"ERR numeric overflow"
_INT64: Final = range(-(2**63), 2**63)

FLOAT_TYPES: Final = {b"FP16": b"F16", b"BF16": b"BF16", b"FP32": b"F32", b"FP64": b"F64"}
"""The names in errors, by the names in the option."""
_PACKINGS: Final = {b"FP16": "<e", b"BF16": "<f", b"FP32": "<f", b"FP64": "<d"}
_STEPS_TO_NARROW: Final = 4


def power(base: Any, exponent: Any) -> Any:
    """Raise to a power, but compute no huge integer."""
    if type(base) is not int:
        return math.pow(base, exponent)
    if exponent < 0 or (abs(base) > 1 and exponent >= 64):
        raise CommandError(_OVERFLOW)
    return operator.pow(base, exponent)


def calculate(operation: Callable[[Any, Any], Any], one: Any, other: Any) -> Any:
    """Calculate with two signed integers of 64 bits, or else with doubles. Raises CommandError."""
    if type(one) is int and type(other) is int and one in _INT64 and other in _INT64:
        if (result := operation(one, other)) not in _INT64:
            raise CommandError(_OVERFLOW)
        return result
    try:
        result = operation(float(one), float(other))
    except (OverflowError, ValueError):
        result = math.nan
    if not math.isfinite(result):
        raise CommandError(b"ERR result is not a number")
    return result


def narrow_arrays(tree: Any, float_type: bytes, work: Work) -> None:
    """Round all arrays that have only numbers to a type of floats. Raises CommandError."""
    if type(tree) is list and all(type(element) in (int, float) for element in tree):
        work.spend(_STEPS_TO_NARROW * len(tree))
        try:
            tree[:] = [shortest(float(element), float_type) for element in tree]
        except OverflowError:
            raise CommandError(b"value out of range for " + FLOAT_TYPES[float_type]) from None
    elif type(tree) in (dict, list):
        for child in tree.values() if type(tree) is dict else tree:
            narrow_arrays(child, float_type, work)


def shortest(number: float, float_type: bytes) -> float:
    """Return the number with the fewest digits that has the same value in the narrow type."""
    if math.isinf(narrow := _rounded(number, float_type)):
        raise OverflowError
    # Any six digits survive the rounding to a normal FP32, so fewer need no try. Snapshots can have millions.
    first = 5 if float_type == b"FP32" and abs(narrow) > 1e-37 else 0
    shorter = (float(f"{narrow:.{digits}e}") for digits in range(first, 9))
    return next((candidate for candidate in shorter if _rounded(candidate, float_type) == narrow), narrow)


def _rounded(number: float, float_type: bytes) -> float:
    try:
        packed = struct.pack(_PACKINGS[float_type], number)
    except OverflowError:
        return math.inf
    if float_type == b"BF16":  # The upper half of a float, rounded to even.
        bits = int.from_bytes(packed, "little")
        packed = ((bits + 0x7FFF + (bits >> 16 & 1)) & 0xFFFF0000).to_bytes(4, "little")
    return float(struct.unpack(_PACKINGS[float_type], packed)[0])
