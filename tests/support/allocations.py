"""Make an allocation fail inside a function in C. Tests that do so need the fixture ``uninterrupted``."""

from __future__ import annotations

import operator
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest


def call_with_failure(successes: int, function: Callable[..., Any], *arguments: Any) -> Any:
    """Call ``function``, and refuse the one allocation that follows the first ``successes``, if there is one.

    ``function`` must not call Python code or raise for another reason. Then no bytecode runs while the failure is
    pending. In CPython 3.13, once another thread has been traced, a failure in bytecode can escape ``try`` or hang.
    """
    hooks = pytest.importorskip("_testcapi", reason="this Python has no _testcapi, which lets allocations fail")
    start = partial(hooks.set_nomemory, successes, successes + 1)
    try:
        _, result, _ = map(operator.call, [start, partial(function, *arguments), hooks.remove_mem_hooks])
    finally:
        hooks.remove_mem_hooks()
    return result
