"""Partial sorting with Redis's order of equal elements. The compiled build has it in partial_sort.c.

Redis sorts only the part of a result that it returns, with the quicksort of Bentley and McIlroy. This sort is not
stable: its choice of pivots decides which of several equal elements come first. If there are equal elements,
:func:`first_of` chooses the same pivots.

Source: pqsort.c.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from cluster.base.native.choice import chosen

_INSERTION_BELOW: Final = 7
_NINTHER_ABOVE: Final = 40


class _Pair(NamedTuple):
    key: float
    position: int


_Pairs = list[_Pair]


def sorted_positions(keys: list[float]) -> list[int]:
    """Return the positions of all keys in ascending order. Equal keys keep their order."""
    return sorted(range(len(keys)), key=keys.__getitem__)


def first_of(keys: list[float], wanted: int) -> list[int]:
    """Return the positions of the ``wanted`` smallest keys in ascending order. ``wanted`` is at least 1."""
    order = sorted_positions(keys)[: wanted + 1]
    if len({keys[position] for position in order}) == len(order):
        return order[:wanted]
    pairs = [_Pair(key, position) for position, key in enumerate(keys)]
    _sort(pairs, wanted)
    return [pair.position for pair in pairs[:wanted]]


def _sort(pairs: _Pairs, wanted: int) -> None:
    """Move the first ``wanted`` pairs to their final positions."""
    parts = [(0, len(pairs))]
    while parts:
        start, stop = parts.pop()
        if start >= wanted:
            continue
        if stop - start < _INSERTION_BELOW:
            pairs[start:stop] = sorted(pairs[start:stop], key=lambda pair: pair.key)
            continue
        less, greater = _partition(pairs, start, stop)
        parts += ((start, start + less), (stop - greater, stop))


def _partition(pairs: _Pairs, start: int, stop: int) -> tuple[int, int]:
    """Partition pairs around a pivot; return how many are less than it and how many are greater.

    Pairs equal to the pivot are collected at both ends during the search, and then moved to the middle.
    """
    pivot_at = _pivot(pairs, start, stop)
    pairs[start], pairs[pivot_at] = pairs[pivot_at], pairs[start]
    pivot = pairs[start].key
    equal_end = low = start + 1
    equal_begin = high = stop - 1
    while True:
        while low <= high and not pairs[low].key > pivot:  # NaN equals every key, as in the C code.
            if not pairs[low].key < pivot:
                pairs[equal_end], pairs[low] = pairs[low], pairs[equal_end]
                equal_end += 1
            low += 1
        while low <= high and not pairs[high].key < pivot:
            if not pairs[high].key > pivot:
                pairs[equal_begin], pairs[high] = pairs[high], pairs[equal_begin]
                equal_begin -= 1
            high -= 1
        if low > high:
            break
        pairs[low], pairs[high] = pairs[high], pairs[low]
        low += 1
        high -= 1
    less, greater = low - equal_end, equal_begin - high
    _exchange(pairs, start, low, min(equal_end - start, less))
    _exchange(pairs, low, stop, min(stop - equal_begin - 1, greater))
    return less, greater


def _exchange(pairs: _Pairs, begin: int, end: int, count: int) -> None:
    """Exchange the first and the last ``count`` pairs of a part."""
    first, last = slice(begin, begin + count), slice(end - count, end)
    pairs[first], pairs[last] = pairs[last], pairs[first]


def _pivot(pairs: _Pairs, start: int, stop: int) -> int:
    """Return the pivot's position: the middle, the median of three, or the median of three such medians."""
    count = stop - start
    middle = start + count // 2
    if count == _INSERTION_BELOW:
        return middle
    left, right = start, stop - 1
    if count > _NINTHER_ABOVE:
        step = count // 8
        left = _median(pairs, left, left + step, left + 2 * step)
        middle = _median(pairs, middle - step, middle, middle + step)
        right = _median(pairs, right - 2 * step, right - step, right)
    return _median(pairs, left, middle, right)


def _median(pairs: _Pairs, a: int, b: int, c: int) -> int:
    """Return the position of the median of three, with the comparisons that Redis uses for equal elements."""
    key_a, key_b, key_c = pairs[a].key, pairs[b].key, pairs[c].key
    if key_a < key_b:
        return b if key_b < key_c else (c if key_a < key_c else a)
    return b if key_b > key_c else (a if key_a < key_c else c)


FIRST_OF: Final = chosen("first_of", first_of)
"""The function in use: C in the compiled build, otherwise Python."""
