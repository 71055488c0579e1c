"""A merge sort for SORT that keeps long inputs serialized, because a Python object for each element would be larger."""

from __future__ import annotations

import heapq
import marshal
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Any, Final

RUN: Final = 8192
"""The number of items that are sorted as objects."""
_BLOCK: Final = 64
"""The number of a run's items that are objects during the merge."""


def in_order(items: Iterable[Any], key: Callable[[Any], Any] | None, descending: bool) -> Iterable[Any]:
    """Return the same items as ``sorted``. They must be bytes, numbers or tuples of those."""
    rest = iter(items)
    runs: list[Iterator[Any]] = []
    while run := sorted(islice(rest, RUN), key=key, reverse=descending):
        if not runs and len(run) < RUN:
            return run
        blocks = [marshal.dumps(run[at : at + _BLOCK]) for at in range(0, len(run), _BLOCK)]
        runs.append(chain.from_iterable(map(marshal.loads, blocks)))
        run.clear()
    return heapq.merge(*runs, key=key, reverse=descending)
