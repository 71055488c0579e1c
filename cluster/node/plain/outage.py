"""The duration of an outage, in which a node finds no master for new connections. It uses no clock.

A connection waits for an election. An outage that has lasted longer needs an operator, so clients get their error
quickly, and can try another address.

Units: monotonic ms.
"""

from __future__ import annotations

from typing import Final

ELECTION_MS: Final = 3000
"""The wait for a master takes cluster-node-timeout plus this time."""
_STALL_MS: Final = 2000
"""The cron runs at least once a second, so a longer gap means that this process was stalled."""


class Outage:
    """The present outage of one node."""

    def __init__(self) -> None:
        self._began_ms: int | None = None
        self._noted_ms = 0
        self._last_tick_ms = 0
        self._awake_ms = 0

    def tick(self, now_ms: int) -> None:
        """Note that this process runs. The time of its own stall does not count as an outage."""
        if now_ms - self._last_tick_ms > _STALL_MS:
            self._awake_ms, self._began_ms = now_ms, None
        self._last_tick_ms = now_ms

    def note(self, since_ms: int, now_ms: int, wait_ms: int) -> None:
        """Note that no master has served since ``since_ms``. Notes more than ``wait_ms`` apart do not add up."""
        if self._began_ms is None or now_ms - self._noted_ms > wait_ms:
            self._began_ms = now_ms
        self._began_ms = min(self._began_ms, max(since_ms, self._awake_ms))
        self._noted_ms = now_ms

    def end(self) -> None:
        """Note that a master serves."""
        self._began_ms = None

    def is_long(self, now_ms: int, wait_ms: int) -> bool:
        """Return whether the outage has lasted for more than ``wait_ms``."""
        return self._began_ms is not None and now_ms - self._noted_ms <= wait_ms < now_ms - self._began_ms
