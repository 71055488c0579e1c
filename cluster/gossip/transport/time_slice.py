"""The time slices in which the bus reads and writes its links, so that a burst of messages does not stall clients.

A slice counts CPU time. With elapsed time, a node on an overloaded host would end a batch whenever it is preempted, and
the additional saves of nodes.conf would add to the load.
"""

from __future__ import annotations

from typing import Final, final

from cluster.base import clock

SLICE_S: Final = 0.004
UNCOUNTED_NS: Final = 1_000_000
"""Nearly all batches end within this time, and so avoid the system call that reads the CPU clock."""


@final
class TimeSlice:
    """A time slice that begins when it is created."""

    def __init__(self) -> None:
        self._counts_from_ns = clock.monotonic_ns() + UNCOUNTED_NS
        self._ends_s = 0.0

    def has_time(self) -> bool:
        """Return whether another step may begin. The first call always returns True."""
        if clock.monotonic_ns() < self._counts_from_ns:
            return True
        spent_s = clock.SOURCE.thread_s()
        if self._ends_s == 0.0:
            self._ends_s = spent_s + SLICE_S
        return spent_s < self._ends_s
