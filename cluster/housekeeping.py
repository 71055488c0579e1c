"""The rule for unexpected exceptions in periodic work: an exception ends the work on one item, not on the others.

Periodic jobs call :func:`attempt` for each client, key, replica or peer. A node reports the exception to its log. Tests
use :func:`reraise` instead, so that the exception ends them.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TypeAlias, TypeVar

ReportException: TypeAlias = Callable[[], None]
"""A function that is called while an unexpected exception is being handled."""

_Result = TypeVar("_Result")


def next_beat(now_s: float, period_ms: int) -> float:
    """Return the next multiple of a period, on the clock of ``now_s``.

    Tasks with the same period thus wake the process together.
    """
    return (round(now_s * 1000) // period_ms + 1) * period_ms / 1000


def reraise() -> None:
    """Raise the exception that is being handled once more."""
    exception = sys.exception()
    assert exception is not None
    raise exception


def attempt(report_exception: ReportException, action: Callable[..., _Result], *arguments: object) -> _Result | None:
    """Call ``action``; report its exception, if it raises one, and return None."""
    try:
        return action(*arguments)
    except Exception:
        report_exception()
        return None
