"""Virtual time. Actions run in the order of their times, and those of one time in the order of their creation."""

from __future__ import annotations

import heapq
import sys
from collections.abc import Callable
from typing import Final, TypeAlias

Action: TypeAlias = Callable[[], None]

EPOCH_MS: Final = 1_000_000
"""The time at which a simulation begins. It is not 0, because that means "never" to the engines."""


class Scheduler:
    def __init__(self) -> None:
        self.now_ms = EPOCH_MS
        self._queue: list[tuple[int, int, Action]] = []
        self._issued = 0
        self.events_max = sys.maxsize
        """The number of actions after which the simulation fails. A loop of messages would not let it end."""
        self._failure: BaseException | None = None
        self.is_running = False
        """True within :meth:`run_until`."""
        self.on_return: Action = lambda: None
        """Called at the end of :meth:`run_until`."""

    def after(self, delay_ms: int, action: Action) -> None:
        self._issued += 1
        heapq.heappush(self._queue, (self.now_ms + delay_ms, self._issued, action))

    def run_until(self, end_ms: int, is_done: Callable[[], object] = bool) -> None:
        """Run all actions until ``end_ms``, or until ``is_done`` between two. No simulated process may call this."""
        was_running, self.is_running = self.is_running, True
        try:
            self.raise_failure()
            while self._queue and self._queue[0][0] <= end_ms:
                if is_done():
                    return
                self.now_ms, _, action = heapq.heappop(self._queue)
                action()
                self.raise_failure()
                if self._issued > self.events_max:
                    raise AssertionError(f"at {self.now_ms} ms: more than {self.events_max} events")
            self.now_ms = max(self.now_ms, end_ms)
        finally:
            self.is_running = was_running
            self.on_return()

    def guarded(self, check: Callable[..., object], *arguments: object) -> None:
        """Call ``check`` from within a simulated process. Its exception ends the simulation, and no node sees it."""
        try:
            check(*arguments)
        except Exception as failure:
            self.fail(failure)

    def fail(self, failure: BaseException) -> None:
        """Let the simulation raise ``failure`` as soon as the running process waits. The first failure counts."""
        self._failure = self._failure or failure

    def raise_failure(self) -> None:
        """Raise the failure that :meth:`fail` has got, if there is one."""
        if self._failure is not None:
            failure, self._failure = self._failure, None
            raise failure
