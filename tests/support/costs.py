"""Cost of an operation in function calls or bytes. Unlike times, these figures do not depend on the machine's load.

    with counted_calls() as calls:
        value.slice(500_000, 500_600)
    assert calls.count < 50

`counted_calls` does not see the work inside one C function, nor loops without calls. `allocated_bytes` sees what such
code copies. A test that counts calls needs the marker `isolated`.
"""

from __future__ import annotations

import itertools
import operator
import sys
import tracemalloc
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

from cluster.store.keyspace.reclaim import RECLAIMER
from tests.support.isolation import require_own_process


class Calls:
    """A counter for calls of Python and C functions. It creates no numbers, which tracemalloc would trace."""

    def __init__(self, at_most: int) -> None:
        self._at_most = at_most
        self.allowed = itertools.repeat(True, at_most)

    @property
    def count(self) -> int:
        return self._at_most - operator.length_hint(self.allowed)


class TooManyCalls(AssertionError):
    """The error that stops an operation after too many calls."""


@contextmanager
def counted_calls(at_most: int = sys.maxsize) -> Iterator[Calls]:
    """Count the calls in the block. With `at_most`, raise TooManyCalls at the limit, so that a slow test ends."""
    calls = Calls(at_most)
    allowed = calls.allowed

    def note(_frame: FrameType, event: str, _argument: Any) -> None:
        if event in {"call", "c_call"} and not next(allowed, False):
            raise TooManyCalls(f"more than {at_most} calls")

    require_own_process()
    RECLAIMER.drain(60_000_000)  # A server would add the calls that free the values of the preparation.
    before = sys.getprofile()
    sys.setprofile(note)
    try:
        yield calls
    finally:
        sys.setprofile(before)


def allocated_bytes(steps: Iterable[Callable[[], object]]) -> int:
    """Return the sum of the steps' peaks of newly allocated memory.

    So a step that copies a whole value counts, even if it frees the old copy. A step that appends to a buffer with free
    room does not. The work of the iterable itself is not counted.
    """
    total = 0
    tracemalloc.start()
    try:
        for step in steps:
            before, _ = tracemalloc.get_traced_memory()
            tracemalloc.reset_peak()
            step()
            total += tracemalloc.get_traced_memory()[1] - before
    finally:
        tracemalloc.stop()
    return total


@contextmanager
def traced_memory() -> Iterator[Callable[[], int]]:
    """Yield a function that returns the bytes that Python has allocated in this block and not freed."""
    tracemalloc.start()
    try:
        yield lambda: tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
