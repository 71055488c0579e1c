"""Make an allocation fail inside a function in C. Tests that do so need the marker `isolated`."""

from __future__ import annotations

import operator
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from tests.support.isolation import require_own_process


def call_with_failure(successes: int, function: Callable[..., Any], *arguments: Any, refusals: int = 1) -> Any:
    """Call ``function``, and refuse up to ``refusals`` allocations in a row after the first ``successes``.

    ``function`` must not call Python code or raise for another reason. Then no bytecode runs while the failure is
    pending. In CPython 3.13, once another thread has been traced, a failure in bytecode can escape ``try`` or hang.
    """
    require_own_process()
    hooks = pytest.importorskip("_testcapi", reason="this Python has no _testcapi, which lets allocations fail")
    start = partial(hooks.set_nomemory, successes, successes + refusals)
    try:
        _, result, _ = map(operator.call, [start, partial(function, *arguments), hooks.remove_mem_hooks])
    finally:
        hooks.remove_mem_hooks()
    return result
