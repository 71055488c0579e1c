"""Make an allocation fail inside a function in C. Tests that do so need the fixture ``uninterrupted``."""

from __future__ import annotations

import operator
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest


def call_with_failure(successes: int, function: Callable[..., Any], *arguments: Any) -> Any:
    """Call ``function``, and refuse the one allocation that follows the first ``successes``, if there is one.

    No bytecode runs while the failure is pending. In CPython 3.13, bytecode can allocate once any thread has been
    traced, and a failure there raises outside the ``try`` block or loops forever.
    """
    hooks = pytest.importorskip("_testcapi", reason="this Python has no _testcapi, which lets allocations fail")
    start = partial(hooks.set_nomemory, successes, successes + 1)
    try:
        _, result, _ = map(operator.call, [start, partial(function, *arguments), hooks.remove_mem_hooks])
    finally:
        hooks.remove_mem_hooks()
    return result
