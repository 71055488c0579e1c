"""Work on long lists that can pause: a generator that yields whenever its budget asks for that."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final, TypeVar

from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget
from cluster.extensions.search.values import Value, sort_key

Item = TypeVar("Item")
Result = TypeVar("Result")

BATCH: Final = 512
"""The items of cheap work between two looks at the clock."""


def paced(work: Work[Result], budget: Budget) -> Work[Result]:
    """Do work that yields often, and pause only when the budget asks for that."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            result: Result = end.value
            return result
        if budget.spend():
            yield


def watched(work: Work[Result], after_pause: Callable[[], None]) -> Work[Result]:
    """Do work, and call a function after each of its pauses."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            result: Result = end.value
            return result
        yield
        after_pause()


def in_batches(items: Iterable[Item], take: Callable[[list[Item]], object], budget: Budget) -> Work[None]:
    """Pass the items to a function in non-empty batches."""
    rest = iter(items)
    while batch := list(islice(rest, BATCH)):
        take(batch)
        if len(batch) < BATCH:
            return
        if budget.spend():
            yield


def listed(items: Iterable[Item], budget: Budget) -> Work[list[Item]]:
    """Return the items of a lazy iterable."""
    result: list[Item] = budget.new_list()
    yield from in_batches(items, result.extend, budget)
    return result


def ordered(
    items: list[Item], value_of: Callable[[Item], Value], descends: bool, budget: Budget
) -> Work[Iterator[Item]]:
    """Return the items lazily, sorted by their values. Ties keep their order."""
    key = sort_key(value_of, descends)
    if len(items) <= BATCH:
        return iter(sorted(items, key=key, reverse=descends))
    runs: list[list[Item]] = []
    yield from in_batches(items, lambda batch: runs.append(sorted(batch, key=key, reverse=descends)), budget)
    return heapq.merge(*runs, key=key, reverse=descends)
