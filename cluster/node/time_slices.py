"""Cooperative time slicing, which keeps a busy node responsive to the cluster bus and to its replicas.

Other nodes and Sentinels fail over a master that does not answer. If master A ran a long pipeline of slow commands
without interruption, B and C would mark it as failed although it is only busy. Therefore only a single command may
block a node. A transaction or script counts as one command, together with the blocked clients that it serves.

The reactor, the timers and the link to the master work in time slices. After WORK_NS, a slice starts no further
request, timer, replicated command or large reply, and the event-loop iteration ends as usual. A break of BREAK_ROUNDS
scheduler rounds follows, in which the bus is read and only other trio tasks run, such as the cron. Then the waiting
tasks get their slices in order. Replicas and Sentinels use the client port, so run_queue.py gives them priority.

Units: monotonic ns.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

import trio

from cluster.base import clock

WORK_NS: Final = 50_000_000
"""Half a tick of the cluster bus.

Ordinary event-loop iterations are much shorter, so their writes still share one fsync and one log marker.
"""
FLUSH_BYTES: Final = 2 << 20
"""The size of the replies after which an event-loop iteration serves no further client, but sends them first."""
BREAK_ROUNDS: Final = 16
"""Rounds of trio's scheduler between time slices. A PING on an open link needs one, and a new link several."""
BREAK_S_MIN: Final = 0.02
"""A break ends early after as much CPU time as the slice before it has used, or this much if that is more. Each round
can take several time slices of the bus during a burst, and a slice also expires if the process is only preempted."""
_CPU_READING_NS: Final = 10_000_000
"""The interval between readings of the CPU clock, which cost a system call."""
NEVER_NS: Final = 1 << 61


@final
class TimeSlices:
    """The time slices of one server. A task ends its time slice before it awaits anything."""

    def __init__(self) -> None:
        self.ends_ns: int = NEVER_NS
        """The end of the current time slice; NEVER_NS between slices."""
        self.is_over = False
        """True once the time slice is used up. It is set by code that has to read the clock anyway."""
        self.must_yield = False
        self._break_s: float = BREAK_S_MIN
        self._began_cpu_s = 0.0
        """The CPU clock at the beginning of the current slice, or up to _CPU_READING_NS before."""
        self._next_reading_ns = 0
        self.query_slice_ms = 5
        """The time after which a search query yields to other clients (extensions/search/long_queries.py)."""
        self.during_break: Callable[[], object] = lambda: None
        """Called in each round of a break, to read the cluster bus while the reactor waits."""
        self._order = trio.StrictFIFOLock()

    def begin(self, now_ns: int) -> None:
        """Begin a time slice. It expires at once if a break is due, so a task calls :meth:`wait` first."""
        self.ends_ns = now_ns + WORK_NS
        self.is_over = self.must_yield
        if now_ns >= self._next_reading_ns:
            self._next_reading_ns = now_ns + _CPU_READING_NS
            self._began_cpu_s = clock.SOURCE.thread_s()

    def end(self, now_ns: int) -> None:
        if now_ns > self.ends_ns:
            self.must_yield = True
            self._break_s = max(clock.SOURCE.thread_s() - self._began_cpu_s, BREAK_S_MIN)
        self.ends_ns = NEVER_NS
        self.is_over = False

    def is_used_up(self) -> bool:
        """Read the clock, and return whether the current time slice has expired."""
        return self.ends_ns != NEVER_NS and clock.monotonic_ns() > self.ends_ns

    async def wait(self) -> None:
        """Wait for any break that is due, and for the time slices of the tasks ahead in the queue."""
        if await self._take_break():
            await self._take_break()  # The tasks that have come during the break go first.

    async def _take_break(self) -> bool:
        """Wait for the tasks that are ahead, then take a break if one is still due. Return whether it was."""
        async with self._order:
            was_due = self.must_yield
            if was_due:
                ends_s = clock.SOURCE.thread_s() + self._break_s
                for _ in range(BREAK_ROUNDS):
                    await trio.lowlevel.checkpoint()
                    self.during_break()
                    if clock.SOURCE.thread_s() > ends_s:
                        break
                self.must_yield = False
        return was_due

    def run_at_once(self, work: Callable[[], None]) -> None:
        """Give a time slice to work that cannot wait. During a break, the slice starts out expired."""
        self.begin(clock.monotonic_ns())
        try:
            work()
        finally:
            self.end(clock.monotonic_ns())
