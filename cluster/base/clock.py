"""The clocks of a node. The engines (gossip, failover, replication) read none: they get the time as an argument.

``monotonic_ms`` is for elapsed time (time-outs, gossip, links). ``unix_ms`` and ``unix_us`` are the time of the data
(expiry, streams, TIME). Tests of applications can set and stop that time. ``system_unix_ms`` and ``system_unix_us``
are for all other dates (gossip, save points, files, logs), which go on meanwhile.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final


class _Shift:
    """The difference of the data's time from the system's. Compiled code reads a field faster than a global."""

    def __init__(self) -> None:
        self.ahead_ms = 0
        """The lead of a running clock. It may be negative."""
        self.stopped_us = -1
        """The Unix time of a stopped clock, or -1."""


SHIFT: Final = _Shift()


class _Source:
    """The clocks of the machine. The simulator replaces them, as it does the parts of cluster/base/machine/."""

    def __init__(self) -> None:
        self.monotonic_ns: Callable[[], int] = time.monotonic_ns
        self.unix_ns: Callable[[], int] = time.time_ns
        self.thread_s: Callable[[], float] = time.thread_time
        """The CPU time of the calling thread."""
        self.sleep: Callable[[float], None] = time.sleep


SOURCE: Final = _Source()


def monotonic_ns() -> int:
    """Return the nanoseconds of the clock that :func:`monotonic_ms` reads."""
    return SOURCE.monotonic_ns()


def monotonic_s() -> float:
    """Return the seconds of the clock that :func:`monotonic_ms` reads."""
    return SOURCE.monotonic_ns() / 1e9


def monotonic_ms() -> int:
    """Return the milliseconds of a clock that never jumps. Its zero has no meaning."""
    return SOURCE.monotonic_ns() // 1_000_000


def monotonic_us() -> int:
    """Return the microseconds of the clock that :func:`monotonic_ms` reads."""
    return SOURCE.monotonic_ns() // 1_000


def unix_ms() -> int:
    """Return the data's milliseconds since 1970, as expiry times are written in files and in commands."""
    if SHIFT.stopped_us < 0:
        return SOURCE.unix_ns() // 1_000_000 + SHIFT.ahead_ms
    return SHIFT.stopped_us // 1000


def unix_us() -> int:
    """Return the microseconds of the clock that :func:`unix_ms` reads, for TIME."""
    if SHIFT.stopped_us < 0:
        return SOURCE.unix_ns() // 1_000 + SHIFT.ahead_ms * 1000
    return SHIFT.stopped_us


def is_shifted() -> bool:
    """Return whether a test has set or stopped the data's time."""
    return SHIFT.ahead_ms != 0 or SHIFT.stopped_us >= 0


def system_unix_ms() -> int:
    """Return the system's milliseconds since 1970, which no test changes."""
    return SOURCE.unix_ns() // 1_000_000


def system_unix_us() -> int:
    """Return the microseconds of the clock that :func:`system_unix_ms` reads."""
    return SOURCE.unix_ns() // 1_000


def next_beat(now_s: float, period_ms: int) -> float:
    """Return the next multiple of a period, on the clock of ``now_s``.

    Tasks with the same period thus wake the process together.
    """
    return (round(now_s * 1000) // period_ms + 1) * period_ms / 1000


def stand_still(seconds: float) -> None:
    """Block the calling thread. The CLI waits that way, and a node in DEBUG SLEEP and other test aids."""
    SOURCE.sleep(seconds)
