"""The time-slicing rule: between two pieces of work, a node serves its bus and its replicas when they are due.

Reason      Other nodes and Sentinels replace a master that does not answer, however much it works. Only one single
            command may keep a node from answering. A transaction or a script counts as one.
Turns       The reactor, the timers and the link to the master work in turns. After WORK_NS, a time slice begins no
            further piece of work: no request, timer, command of the master, or large reply. The event-loop iteration
            ends as usual.
Breaks      A break follows such a time slice. No turn begins during it, so only the other trio tasks run: the bus, its
            ticks and the cron. Then the tasks that have waited for a time slice get one, in order.
Replicas    Replicas and Sentinels talk to the client port. run_queue.py lets their requests go first.
Units       Monotonic ns.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import trio

from cluster import clock

WORK_NS: Final = 50_000_000
"""Half a tick of the bus. Ordinary passes are much shorter, so their writes still share one fsync and one mark."""
BREAK_ROUNDS: Final = 16
"""The rounds of trio's scheduler in a break. A PING on an open link needs one, and a new link needs several."""
NEVER_NS: Final = 1 << 61


class TimeSlices:
    """The turns of one server. A task ends its time slice before it awaits anything."""

    def __init__(self) -> None:
        self.ends_ns: int = NEVER_NS
        """The time at which the open turn is used up; NEVER_NS between turns."""
        self.is_over = False
        """True if no further piece of work may begin. Code that reads the clock anyway sets it."""
        self.owes_break = False
        self.query_slice_ms = 5
        """The time after which a search query lets other clients in (search/long_queries.py)."""
        self._order = trio.StrictFIFOLock()

    def begin(self, now_ns: int) -> None:
        """Begin a time slice. While a break is owed, it is over at once: a task calls :meth:`wait` before."""
        self.ends_ns = now_ns + WORK_NS
        self.is_over = self.owes_break

    def end(self, now_ns: int) -> None:
        """End the open turn."""
        if now_ns > self.ends_ns:
            self.owes_break = True
        self.ends_ns = NEVER_NS
        self.is_over = False

    def is_used_up(self) -> bool:
        """Read the clock, and return whether the open turn has had its time."""
        return self.ends_ns != NEVER_NS and clock.monotonic_ns() > self.ends_ns

    async def wait(self) -> None:
        """Wait for the break that is owed, and for the turns of the tasks that are ahead."""
        if await self._take_break():
            await self._take_break()  # The tasks that have come during the break go first.

    async def _take_break(self) -> bool:
        """Wait for the tasks that are ahead, then take a break if one is still owed. Return whether it was."""
        async with self._order:
            was_owed = self.owes_break
            if was_owed:
                for _ in range(BREAK_ROUNDS):
                    await trio.lowlevel.checkpoint()
                self.owes_break = False
        return was_owed

    def run_at_once(self, work: Callable[[], None]) -> None:
        """Give a time slice to work that cannot wait. During a break, that turn is over from its beginning."""
        self.begin(clock.monotonic_ns())
        try:
            work()
        finally:
            self.end(clock.monotonic_ns())
