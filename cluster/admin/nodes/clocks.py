"""The wall clocks of nodes. Expiry times are absolute, so a node whose clock is ahead drops keys early."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from cluster.admin.connection import Link, read_info
from cluster.base.clock import unix_ms

TOLERANCE_MS: Final = 2000
"""The difference up to which two clocks, or two expiry times, count as equal."""


class Clock(NamedTuple):
    """The bounds of a clock's lead over that of the CLI. They are as far apart as the node took to answer."""

    least_ms: int
    most_ms: int

    def lead_ms(self, other: Clock) -> int:
        """Return how far this clock is certainly ahead of another, or 0 if that is within the tolerance."""
        lead_ms = self.least_ms - other.most_ms
        return lead_ms if lead_ms > TOLERANCE_MS else 0


OWN_CLOCK: Final = Clock(0, 0)


def read_with_clock(link: Link) -> tuple[dict[str, str], Clock | None]:
    """Return the INFO of a node, and its clock. Redis before 6.2 does not tell the time there."""
    asked_ms = unix_ms()
    info = read_info(link)
    return info, clock_in(info, asked_ms, unix_ms())


def clock_in(info: Mapping[str, str], asked_ms: int, answered_ms: int) -> Clock | None:
    """Return the clock that a node's INFO shows, given the CLI's Unix times of the request and of the reply."""
    if not (time_us := info.get("server_time_usec", "")).isdecimal():
        return None
    return Clock(int(time_us) // 1000 - answered_ms, int(time_us) // 1000 - asked_ms)
