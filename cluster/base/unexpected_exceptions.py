"""The two rules for unexpected exceptions, which come from bugs and from memory that the system refuses.

*Fail-stop*: if the exception interrupts a write, from its first change until the AOF and the replicas have it, the node
logs the cause and exits without saving (``Server.fail_stop``). Suppose that an MSET fails after half of its keys. If
the node went on, it would serve keys that no replica has, and WAIT would still succeed. After the exit, the AOF and the
replicas agree that the MSET never ran.

*Report and continue*: any other exception ends only the work on one request or item (``Server.report_exception``), so
periodic jobs call :func:`attempt` for each client, replica or peer. Tests use :func:`reraise` for both rules.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TypeAlias, TypeVar

ReportException: TypeAlias = Callable[[], None]
"""A function that is called while an unexpected exception is being handled."""

_Result = TypeVar("_Result")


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
