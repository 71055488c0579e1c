"""The clocks and sleeps of an application. They are those of its machine, in whole milliseconds."""

from __future__ import annotations

import datetime
import time
from collections.abc import Callable
from typing import Any, Final

from cluster.simulation.application.names import Patch, Patches, around, instead
from cluster.simulation.application.scheduling import ApplicationThread


def _unix_ns(thread: ApplicationThread) -> int:
    thread.count_call()
    return thread.host.unix_ns()


def _unix_s(thread: ApplicationThread) -> float:
    return _unix_ns(thread) / 1_000_000_000


def _monotonic_ns(thread: ApplicationThread) -> int:
    thread.count_call()
    return thread.host.monotonic_ns()


def _monotonic_s(thread: ApplicationThread) -> float:
    return _monotonic_ns(thread) / 1_000_000_000


def _clock_ns(thread: ApplicationThread, clock: int) -> int:
    return _unix_ns(thread) if clock == time.CLOCK_REALTIME else _monotonic_ns(thread)


def _sleep(thread: ApplicationThread, seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    thread.wait(bool, seconds)


def _of_seconds(thread: ApplicationThread, real: Callable[[float], object], seconds: float | None = None) -> object:
    return real(_unix_s(thread) if seconds is None else seconds)


def _of_fields(count: int) -> Patch:
    """Return the patch for a function whose last of ``count`` arguments is a local time, by default the present one."""
    return around(lambda _thread, real, *args: real(*args, time.localtime()) if len(args) < count else real(*args))


def _now(thread: ApplicationThread, kind: type[datetime.datetime], tz: datetime.tzinfo | None = None) -> Any:
    return kind.fromtimestamp(_unix_s(thread), tz)


PATCHES: Final[Patches] = {
    "time:time": instead(_unix_s),
    "time:time_ns": instead(_unix_ns),
    **dict.fromkeys(("time:monotonic", "time:perf_counter"), instead(_monotonic_s)),
    **dict.fromkeys(("time:monotonic_ns", "time:perf_counter_ns"), instead(_monotonic_ns)),
    "time:clock_gettime": instead(lambda thread, clock: _clock_ns(thread, clock) / 1_000_000_000),
    "time:clock_gettime_ns": instead(_clock_ns),
    "time:sleep": instead(_sleep),
    **dict.fromkeys(("time:gmtime", "time:localtime", "time:ctime"), around(_of_seconds)),
    "time:asctime": _of_fields(1),
    "time:strftime": _of_fields(2),
    "datetime:datetime.now": instead(_now),
    "datetime:datetime.utcnow": instead(lambda thread, kind: _now(thread, kind, datetime.UTC).replace(tzinfo=None)),
    "datetime:date.today": instead(lambda thread, kind: kind.fromtimestamp(_unix_s(thread))),
}
