"""Work on long lists that can pause: a generator that yields whenever its budget asks for that."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, Final, TypeVar

from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget
from cluster.extensions.search.values import Value, order_of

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
    """Return the items lazily, in the order of ``sort_by``."""
    last = (0,) if descends else (5,)

    def key(item: Item) -> tuple[Any, ...]:
        value = value_of(item)
        return last if value is None else order_of(value)

    if len(items) <= BATCH:
        return iter(sorted(items, key=key, reverse=descends))
    runs: list[list[Item]] = []
    yield from in_batches(items, lambda batch: runs.append(sorted(batch, key=key, reverse=descends)), budget)
    return heapq.merge(*runs, key=key, reverse=descends)
