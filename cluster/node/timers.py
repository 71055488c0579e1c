"""Timers with a precision of a millisecond: one trio task that sleeps until the earliest is due.

The 100 ms housekeeping is too coarse for time-outs of blocked clients, the end of a pause, and delays of a full sync.
A cancelled timer drops its callback at once, and leaves the heap soon. So clients that are served long before their
time-out do not fill the heap. Units: monotonic ms (the clock of :mod:`cluster.base.clock`).
"""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable

import attrs
import trio

from cluster.base import clock
from cluster.node.time_slices import TimeSlices

_CANCELLED_MAX = 64
"""The number of cancelled timers that may always stay in the heap. More may stay while they are at most half of it."""


@attrs.define(eq=False)
class Timer:
    """A callback that is due at a certain time."""

    _timers: Timers
    _callback: Callable[[], None] | None

    def cancel(self) -> None:
        """Cancel the callback. Does nothing if it has run already."""
        if self._callback is not None:
            self._callback = None
            self._timers.note_cancelled()

    def take(self) -> Callable[[], None] | None:
        """Return the callback and forget it; None if it was cancelled."""
        callback, self._callback = self._callback, None
        return callback

    @property
    def is_pending(self) -> bool:
        """True until the callback is run or cancelled."""
        return self._callback is not None


class Timers:
    """A heap of timers. A callback runs at most once, in the timer task, and must not block.

    If a callback raises an exception, ``report`` is called while it is being handled, and the other timers go on.
    """

    def __init__(self, report: Callable[[], None], time_slices: TimeSlices | None = None) -> None:
        self._report = report
        self._time_slices = time_slices or TimeSlices()
        self._heap: list[tuple[int, int, Timer]] = []
        self._ticket = itertools.count()
        self._cancelled = 0
        self._changed = trio.Event()

    def call_at(self, at_ms: int, callback: Callable[[], None]) -> Timer:
        """Call ``callback`` at or just after the monotonic time ``at_ms``, unless the timer is cancelled before."""
        timer = Timer(self, callback)
        heapq.heappush(self._heap, (at_ms, next(self._ticket), timer))
        if self._heap[0][2] is timer:
            self._changed.set()
        return timer

    def first_before(self, limit_ms: int) -> int:
        """Return the time of the first timer, or ``limit_ms`` if that is earlier."""
        return min(self._heap[0][0], limit_ms) if self._heap else limit_ms

    def note_cancelled(self) -> None:
        """Count a cancelled timer in the heap; remove the cancelled timers once there are too many."""
        self._cancelled += 1
        if self._cancelled > max(_CANCELLED_MAX, len(self._heap) // 2):
            self._heap = [entry for entry in self._heap if entry[2].is_pending]
            heapq.heapify(self._heap)
            self._cancelled = 0

    def __len__(self) -> int:
        """Return the size of the heap, cancelled timers included."""
        return len(self._heap)

    async def run(self) -> None:
        """Run the callbacks when they are due, until this task is cancelled."""
        while True:
            self._changed = trio.Event()
            wait_ms = self._heap[0][0] - clock.monotonic_ms() if self._heap else None
            if wait_ms is None:
                await self._changed.wait()
            elif wait_ms > 0:
                with trio.move_on_after(wait_ms / 1000):
                    await self._changed.wait()
            if self._time_slices.must_yield:
                await self._time_slices.wait()
            now_ns = clock.monotonic_ns()
            self._time_slices.begin(now_ns)
            self.run_due(now_ns // 1_000_000)
            self._time_slices.end(clock.monotonic_ns())
            await trio.lowlevel.checkpoint()

    def run_due(self, now_ms: int) -> None:
        """Run the callbacks that are due, until the time slice is used up."""
        while self._heap and self._heap[0][0] <= now_ms:
            _at_ms, _ticket, timer = heapq.heappop(self._heap)
            callback = timer.take()
            if callback is None:
                self._cancelled = max(self._cancelled - 1, 0)
                continue
            try:
                callback()
            except Exception:
                self._report()
            if self._time_slices.is_used_up():
                return
