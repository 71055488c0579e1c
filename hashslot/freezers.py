"""The time of the test's own process: reading it, and changing it with time-machine or freezegun."""

from __future__ import annotations

import calendar
import datetime
import decimal
import numbers
import sys
import time
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

from hashslot import real_time
from hashslot.server_clocks import REAL, Setting

_TOLERANCE_US: Final = 1000
"""The difference up to which two running clocks count as the same."""
_TICK_US: Final = 5
"""The time in which a running clock changes visibly."""


def read(known: Setting) -> Setting:
    """Return the setting of the test's clock. For a running clock, return ``known`` if that still fits."""
    before_us = real_time.unix_us()
    if factories := _freezegun_stack():
        # time.time() would give some threads the real time, and would cause a step of auto_tick_seconds.
        runs = type(factories[-1]).__name__ == "TickingDateTimeFactory"
        now_us = unix_us_of(factories[-1]() if runs else factories[-1].time_to_freeze)
        after_us = real_time.unix_us()
    else:
        now_s: object = time.time()
        if not isinstance(now_s, numbers.Real | decimal.Decimal):
            return known  # A mock without a return value has no time to follow.
        now_us, after_us = round(float(now_s) * 1_000_000), real_time.unix_us()
        if before_us - 1 <= now_us <= after_us + 1:
            return REAL
        while 0 <= real_time.unix_us() - after_us < _TICK_US:
            pass
        runs = time.time() != now_s
    if now_us < 0:
        raise ValueError("the servers' clocks cannot show a time before 1970")
    if not runs:
        return Setting("STOPS", now_us)
    # The known lead may be too large twice: by the duration of its reading, and by rounding up.
    if known.runs and before_us - 2 * _TOLERANCE_US <= now_us - known.number * 1000 <= after_us + _TOLERANCE_US:
        return known
    if after_us - before_us > _TOLERANCE_US:
        return read(known)  # This thread was interrupted, so the lead is not exact.
    return Setting("RUNS", -((before_us - now_us) // 1000))


def unix_us_of(moment: datetime.datetime) -> int:
    """Return the microseconds since 1970. A time without a zone is UTC."""
    return calendar.timegm(moment.utctimetuple()) * 1_000_000 + moment.microsecond


def _freezegun_stack() -> list[Any]:
    return getattr(sys.modules.get("freezegun.api"), "freeze_factories", [])


class Freezer:
    """The package's own use of time-machine, or of freezegun if only that is installed."""

    def __init__(self) -> None:
        self._library: Any = None
        self._block: Any = None
        self._handle: Any = None
        self._setting = REAL

    def require_control(self) -> None:
        """Raise RuntimeError if the test has changed its time by itself. Two freezers would undo each other."""
        if any(factory is not self._handle for factory in _freezegun_stack()) or read(self._setting) != self._setting:
            raise RuntimeError("the test has frozen time itself: move it with that tool, and the servers follow")

    def move_to(self, unix_us: int, *, runs: bool) -> None:
        """Set the test's clock."""
        self._library = self._library or _import_library()
        zone = datetime.timezone(datetime.timedelta(hours=1))  # With UTC, time-machine would change the variable TZ.
        moment = datetime.datetime(1970, 1, 1, 1, tzinfo=zone) + datetime.timedelta(microseconds=unix_us)
        if runs == self._setting.runs and hasattr(self._handle, "move_to"):  # freezegun 1.2 moves only a stopped clock.
            self._handle.move_to(moment)
        else:
            self.release()
            begin = getattr(self._library, "travel", None) or self._library.freeze_time
            block = begin(moment, tick=runs)
            self._handle, self._block = block.start(), block
        self._setting = read(REAL)

    def release(self) -> None:
        """Give the test the real time again."""
        if self._block is not None:
            self._block.stop()
        self._block = self._handle = None
        self._setting = REAL


def _import_library() -> Any:
    for name in ("time_machine", "freezegun"):  # time-machine is quicker, and lets timeouts and asyncio run.
        if find_spec(name) is not None:
            return import_module(name)
    raise ImportError("to change the test's time, install time-machine or freezegun: pip install time-machine")
