"""Long work as a generator. The caller may serve other clients at each ``yield``, so an index may change there."""

from __future__ import annotations

from collections.abc import Generator
from typing import TypeAlias, TypeVar

_Result = TypeVar("_Result")
Work: TypeAlias = Generator[None, None, _Result]


def finished(work: Work[_Result]) -> _Result:
    """Run work to its end without a pause, and return its result."""
    try:
        while True:
            next(work)
    except StopIteration as end:
        result: _Result = end.value
        return result
