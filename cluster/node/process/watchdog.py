"""The software watchdog: it logs a stack trace when the event loop is blocked for longer than ``watchdog-period``.

Each run of the cron postpones an alarm signal. With ``watchdog-period`` 0, the default, there is no alarm. The signal
interrupts the Python code that blocks the loop. A call into C is not interrupted: the report then follows at its end.

One report for each time the loop is blocked. Loading a data set counts as blocked, as in Redis, although the loop runs
meanwhile.

Source: applyWatchdogPeriod, watchdogSignalHandler in debug.c.
"""

from __future__ import annotations

import contextlib
import signal
import traceback
from types import FrameType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.node.server import Server


class Watchdog:
    """The watchdog of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def settings_changed(self) -> None:
        """Start the alarm, stop it, or change its period. A period that is too short for the cron is lengthened."""
        settings = self._server.settings
        if settings.watchdog_period:
            settings.fit_watchdog_period()
            signal.signal(signal.SIGALRM, self._expired)
            self._set_alarm(settings.watchdog_period)
        else:
            self.stop()
            if settings.compat_mode.reports_stack_on_sigalrm:
                signal.signal(signal.SIGALRM, self._expired)

    def stop(self) -> None:
        """Stop the alarm. After DEBUG RESTART it would end the process that replaces this one."""
        self._set_alarm(0)
        signal.signal(signal.SIGALRM, signal.SIG_IGN)

    def tick(self) -> None:
        """Postpone the alarm. The cron calls this in each run."""
        period_ms = self._server.settings.watchdog_period
        if period_ms and not self._server.loader.is_loading:
            self._set_alarm(period_ms)

    @staticmethod
    def _set_alarm(after_ms: int) -> None:
        with contextlib.suppress(OSError):  # Without a timer there is no report; the server works.
            signal.setitimer(signal.ITIMER_REAL, after_ms / 1000)

    def _expired(self, _number: int, frame: FrameType | None) -> None:
        say = self._server.log.from_handler
        settings = self._server.settings
        has_expired = settings.watchdog_period and not signal.getitimer(signal.ITIMER_REAL)[0]
        is_sent = settings.compat_mode.reports_stack_on_sigalrm and not has_expired
        say("Received SIGALRM" if is_sent else "--- WATCHDOG TIMER EXPIRED ---")
        for entry in traceback.format_stack(frame):
            for line in entry.rstrip().splitlines():
                say(line)
        say("--------")
