"""Time slices that grow with the client load, for input that another node produces at its own pace.

A fixed slice caps throughput. For example, a replica that applied 64 kB of its master's stream for each round of 50
busy readers would get a fiftieth of its CPU time for writes on which the master spends all of its own. Clients slow
down when they have to wait, but the master does not, so the lag would grow until it forces a full sync.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.base import clock

CATCH_UP_WEIGHT: Final = 8
"""Work that is behind runs this many times as long as the clients have run since its last slice."""
SLICE_NS_MAX: Final = 40_000_000


class TimeShare:
    """The slices of one job. ``client_ns`` returns the total time that the node has spent serving clients."""

    def __init__(self, client_ns: Callable[[], int], slice_ns_min: int) -> None:
        self._client_ns = client_ns
        self._slice_ns_min = slice_ns_min
        self._noted_ns: int | None = None
        self._deadline_ns = 0

    def begin_slice(self, weight: int = CATCH_UP_WEIGHT) -> None:
        """Begin a slice whose length is ``weight`` times the clients' time since the previous one."""
        client_ns = self._client_ns()
        earned_ns = 0 if self._noted_ns is None else (client_ns - self._noted_ns) * weight
        self._noted_ns = client_ns
        self._deadline_ns = clock.monotonic_ns() + min(max(earned_ns, self._slice_ns_min), SLICE_NS_MAX)

    def has_time(self) -> bool:
        return clock.monotonic_ns() < self._deadline_ns

    def reset(self) -> None:
        """Give the next slice the minimum length, because the job has caught up."""
        self._noted_ns = None
