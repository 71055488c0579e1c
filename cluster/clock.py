"""The clocks of a node. The engines (gossip, failover, replication) read none: they get the time as an argument.

``monotonic_ms`` is for elapsed time (time-outs, gossip, links). ``unix_ms`` and ``unix_us`` are for times that other
machines or later processes read (expiry, CLUSTER NODES, LASTSAVE). Tests of applications can move these two forward.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final


class _Shift:
    """The distance of the node's Unix time from the system's. Compiled code reads a field faster than a global."""

    def __init__(self) -> None:
        self.ahead_ms = 0


SHIFT: Final = _Shift()


class _Source:
    """The clocks of the machine. The simulator replaces them, as it does the parts of cluster/machine/."""

    def __init__(self) -> None:
        self.monotonic_ns: Callable[[], int] = time.monotonic_ns
        self.unix_ns: Callable[[], int] = time.time_ns
        self.thread_s: Callable[[], float] = time.thread_time
        """The processor time of the calling thread."""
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
    """Return the milliseconds since 1970, as expiry times are written in files and in commands."""
    return SOURCE.unix_ns() // 1_000_000 + SHIFT.ahead_ms


def system_unix_ms() -> int:
    """Return :func:`unix_ms` without the shift, for the cluster bus: nodes must not take a shift for silence."""
    return unix_ms() - SHIFT.ahead_ms


def unix_us() -> int:
    """Return the microseconds since 1970, for TIME and the log."""
    return SOURCE.unix_ns() // 1_000 + SHIFT.ahead_ms * 1000


def stand_still(seconds: float) -> None:
    """Block the calling thread. The CLI waits that way, and a node in DEBUG SLEEP and other test aids."""
    SOURCE.sleep(seconds)
