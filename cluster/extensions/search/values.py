"""The values in results and expressions: strings, numbers, lists and null, with their conversions and their order."""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable
from typing import Any, Final, TypeAlias, TypeVar

from cluster.base.errors import CommandError
from cluster.store.sessions.arguments import strtod

Value: TypeAlias = bytes | float | list[Any] | None
Row: TypeAlias = dict[bytes, Value]
"""The properties of a document or a group. A missing property differs from one that is null."""

Item = TypeVar("Item")

VALUE_BYTES: Final = 80
"""The memory of a value in a row, without its text or elements."""
_INTEGER_MAX: Final = 2.0**63


def number_or_none(value: Value) -> float | None:
    """Return a value as a number, or None if it is none. The empty string is 0."""
    if isinstance(value, bytes):
        return strtod(value) if value else 0.0
    return value if isinstance(value, float) else None


def number_text(number: float, digits: int = 12) -> bytes:
    """Format a number as Redis does: an integer with all its digits, any other number with ``digits``."""
    if number.is_integer() and abs(number) < _INTEGER_MAX:
        return b"%d" % number
    return b"%.*g" % (digits, number)


def compare(left: Value, right: Value) -> int:
    """Return -1, 0 or 1. Beside a number, a string counts as a number; raises CommandError if it is none."""
    if isinstance(left, float) != isinstance(right, float) and None not in (left, right):
        left, right = number_or_none(left), number_or_none(right)
        if left is None or right is None:
            raise CommandError(b"Error converting string to number")
    if isinstance(left, float) and isinstance(right, float):
        return (left > right) - (left < right)
    first, second = order_of(left), order_of(right)
    return (first > second) - (first < second)


def order_of(value: Value) -> tuple[Any, ...]:
    """Return a key for a total order: null, NaN, numbers, strings, lists. Equal values have equal keys."""
    if isinstance(value, float):
        return (1,) if math.isnan(value) else (2, value)
    if isinstance(value, bytes):
        return (3, value)
    return (0,) if value is None else (4, *map(order_of, value))


def sort_key(value_of: Callable[[Item], Value], descends: bool) -> Callable[[Item], tuple[Any, ...]]:
    """Return the key for a sort by the items' values, in which null comes last in both directions."""
    last = (0,) if descends else (5,)
    return lambda item: last if (value := value_of(item)) is None else order_of(value)


def identity_of(value: Value) -> Hashable:
    """Return a hashable key that is equal for equal values."""
    return value if isinstance(value, bytes) else order_of(value)


def size_of(value: Value) -> int:
    """Estimate the bytes that a value takes in a row."""
    if isinstance(value, list):
        return VALUE_BYTES + sum(map(size_of, value))
    return VALUE_BYTES + len(value) if isinstance(value, bytes) else VALUE_BYTES
