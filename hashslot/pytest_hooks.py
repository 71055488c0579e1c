"""Wrappers of hooks for all versions of pluggy. Before 1.2, a wrapper gets an outcome in place of the result."""

from __future__ import annotations

import contextlib
import functools
import inspect
from collections.abc import Callable, Generator
from typing import Any, TypeVar, cast

import pytest

_Wrapper = TypeVar("_Wrapper", bound=Callable[..., Generator[None, Any, Any]])


def wrapper(*, tryfirst: bool = False) -> Callable[[_Wrapper], _Wrapper]:
    """Return ``pytest.hookimpl(wrapper=True)``, or a substitute. The wrapper must return the result that it gets."""
    try:
        return pytest.hookimpl(wrapper=True, tryfirst=tryfirst)
    except TypeError:
        mark = pytest.hookimpl(hookwrapper=True, tryfirst=tryfirst)
        return lambda function: mark(with_outcome(function))


def with_outcome(function: _Wrapper) -> _Wrapper:
    """Return a wrapper in the form for ``hookwrapper=True``."""

    @functools.wraps(function)
    def adapted(*arguments: Any) -> Generator[None, Any, None]:
        steps = function(*arguments)
        next(steps)
        outcome = yield
        try:
            with contextlib.suppress(StopIteration):
                if outcome.excinfo is None:
                    steps.send(outcome.get_result())
                else:
                    steps.throw(outcome.excinfo[1])
        except BaseException as failure:
            # If this wrapper raised the exception, pluggy would not finish the wrappers of other plugins.
            outcome._excinfo = (type(failure), failure, failure.__traceback__)

    vars(adapted)["__signature__"] = inspect.signature(function)  # pluggy 0.13 does not follow functools.wraps.
    return cast("_Wrapper", adapted)
