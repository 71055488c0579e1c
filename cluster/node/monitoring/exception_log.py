"""Unexpected exceptions in the server's log: each cause once, with its traceback.

A periodic job may fail ten times a second. An exception of the same type from the same lines of code is therefore
logged again only after REPEAT_MS. INFO (``unexpected_error_replies``) counts every exception.

Units: monotonic ms.
"""

from __future__ import annotations

import sys
import traceback
from typing import TYPE_CHECKING, Final

from cluster import clock

if TYPE_CHECKING:
    from cluster.node.monitoring.log import Log
    from cluster.sessions.statistics import Statistics

REPEAT_MS: Final = 3_600_000
_CAUSES_MAX: Final = 1000


class ExceptionLog:
    """The causes that one server has logged lately."""

    def __init__(self, log: Log, statistics: Statistics) -> None:
        self._log = log
        self._statistics = statistics
        self._logged_ms: dict[object, int] = {}

    def report(self) -> None:
        """Log the exception that is being handled, unless its cause was logged within REPEAT_MS."""
        self._statistics.internal_errors += 1
        kind, _exception, trace = sys.exc_info()
        cause = kind, tuple((frame.f_code, line) for frame, line in traceback.walk_tb(trace))
        now_ms = clock.monotonic_ms()
        logged_ms = self._logged_ms.get(cause)
        if logged_ms is not None and now_ms - logged_ms < REPEAT_MS:
            return
        if len(self._logged_ms) >= _CAUSES_MAX:
            self._logged_ms.clear()
        self._logged_ms[cause] = now_ms
        for line in traceback.format_exc().splitlines():
            self._log.warning(line)
