"""The crash report: the log lines when a fatal signal ends the process (sigsegvHandler in debug.c).

No Python code can run after a fault of the interpreter or of C code, so ``faulthandler`` writes that report, without
the log's line format. It cannot open a file at that moment, and therefore gets a descriptor in advance.
"""

from __future__ import annotations

import contextlib
import faulthandler
import os
import signal
import traceback
from types import FrameType
from typing import TYPE_CHECKING, Final

from cluster.base.machine import MACHINE
from cluster.base.machine.process import FAULT_SIGNALS
from cluster.base.settings import encode_text

if TYPE_CHECKING:
    from cluster.base.settings import Settings
    from cluster.node.monitoring.log import Log

_STANDARD_OUTPUT: Final = 1


class CrashReport:
    """The handlers of the fatal signals."""

    def __init__(self, settings: Settings, log: Log) -> None:
        self._settings = settings
        self._log = log
        self._is_installed = False
        self._descriptor = _STANDARD_OUTPUT

    def install(self) -> None:
        faulthandler.disable()  # When it has reported a signal, it calls the handler that preceded it.
        for number in FAULT_SIGNALS:
            MACHINE.process.end_at_signal(number)
        MACHINE.process.on_signal(signal.SIGABRT, self._report_abort)
        self._is_installed = True
        self.refresh()

    def refresh(self) -> None:
        """Follow a rotation of the log, and a change of ``crash-log-enabled``. The cron calls this."""
        if not self._is_installed:
            return
        if not self._settings.crash_log_enabled:
            faulthandler.disable()
            return
        former = self._descriptor
        with contextlib.suppress(OSError, ValueError):  # The former descriptor is better than none.
            if (path := encode_text(self._settings.logfile)) and not self._is_open(path):
                self._descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o666)
        faulthandler.enable(self._descriptor)
        if former not in (self._descriptor, _STANDARD_OUTPUT):
            os.close(former)

    def _is_open(self, path: bytes) -> bool:
        return os.path.exists(path) and os.path.samestat(os.fstat(self._descriptor), os.stat(path))

    def _report_abort(self, number: int, frame: FrameType | None) -> None:
        """Log a SIGABRT that was sent to the process as Redis does, then let it end the process."""
        if self._settings.crash_log_enabled:
            self._log.warning("=== REDIS BUG REPORT START: Cut & paste starting from here ===")
            self._log.warning(f"Hashslot crashed by signal: {number}, si_code: 0")
            self._log.warning("------ STACK TRACE ------")
            for entry in traceback.format_stack(frame):
                for line in entry.rstrip().splitlines():
                    self._log.warning(line)
            self._log.warning("=== REDIS BUG REPORT END. Make sure to include from START to END. ===")
        MACHINE.process.die_by_signal(number)
