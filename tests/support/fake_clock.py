"""A clock that only the test advances. It replaces the time of `cluster.clock` in the test's process.

The result of a test then does not depend on the machine's load. The fixture `still_time` installs the clock for one
test. Units: ms.
"""

from __future__ import annotations

UNIX_START_MS = 1_700_000_000_000
MONOTONIC_START_MS = 1_000_000


class FakeClock:
    """The replacement for the functions of `cluster.clock.SOURCE`."""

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
