"""A clock that only the test advances. It replaces the time of `cluster.base.clock` in the test's process.

The result of a test then does not depend on the machine's load. `ServerHarness` freezes the clock while it is open, and
the fixture `still_time` gives the test that same clock. Units: ms.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator

from cluster.base.clock import SOURCE

UNIX_START_MS = 1_700_000_000_000
MONOTONIC_START_MS = 1_000_000


class FakeClock:
    """The replacement for the functions of `cluster.base.clock.SOURCE`."""

    def __init__(self) -> None:
        self._passed_ns = 0
        self.per_look_ms = 0
        """The time by which each query advances the clock."""

    @property
    def unix_ms(self) -> int:
        """The Unix time. This query does not advance the clock."""
        return UNIX_START_MS + self._passed_ns // 1_000_000

    def pass_ms(self, duration_ms: int) -> None:
        """Advance the clock."""
        self._passed_ns += duration_ms * 1_000_000

    def monotonic_ns(self) -> int:
        """Return the monotonic time, in place of `time.monotonic_ns`."""
        self.pass_ms(self.per_look_ms)
        return MONOTONIC_START_MS * 1_000_000 + self._passed_ns

    def time_ns(self) -> int:
        """Return the Unix time, in place of `time.time_ns`."""
        self.pass_ms(self.per_look_ms)
        return UNIX_START_MS * 1_000_000 + self._passed_ns

    def sleep(self, seconds: float) -> None:
        """Advance the clock without waiting, in place of `time.sleep`."""
        self.pass_ms(round(seconds * 1000))


_users: dict[object, FakeClock] = {}
"""Those who keep the clock frozen. They all share one."""


def freeze(user: object) -> FakeClock:
    """Stop the clock until all users have called `thaw`. A replacement that the test has installed itself stays."""
    frozen = _users[user] = next(iter(_users.values()), None) or FakeClock()
    for name, (real, fake) in _functions(frozen).items():
        if getattr(SOURCE, name) is real:
            setattr(SOURCE, name, fake)
    return frozen


def thaw(user: object) -> None:
    """Return to the real clock, if ``user`` is the last one."""
    if (frozen := _users.pop(user, None)) and not _users:
        for name, (real, fake) in _functions(frozen).items():
            if getattr(SOURCE, name) == fake:
                setattr(SOURCE, name, real)


_REAL = {"monotonic_ns": time.monotonic_ns, "unix_ns": time.time_ns}
"""Sleeps stay real, because a server sleeps to wait for its forked children, and those to take a certain time."""


def _functions(frozen: FakeClock) -> dict[str, tuple[object, object]]:
    return {name: (real, getattr(frozen, real.__name__)) for name, real in _REAL.items()}


@contextlib.contextmanager
def restored() -> Iterator[None]:
    """Return to the present clock after the block, even if a server in it was never closed."""
    functions, users = dict(vars(SOURCE)), dict(_users)
    try:
        yield
    finally:
        vars(SOURCE).update(functions)
        _users.clear()
        _users.update(users)
        for frozen in users.values():  # The clock of a server that a whole file shares.
            frozen.per_look_ms = 0
