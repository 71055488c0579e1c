"""The event loop of a simulated process: trio itself, with the machine's clock.

When trio has nothing to run, it would wait for the real system. An instrument lets the thread wait for the simulated
one first, so trio's own wait always ends at once.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, TypeVar

import trio
from trio._core import _run

from cluster.base.machine.loop import Loop, Waitable
from cluster.simulation.system.descriptors import BROKEN, READ, WRITE, Descriptor
from cluster.simulation.system.threads import NEVER_MS, Killed, Thread

if TYPE_CHECKING:
    from cluster.simulation.system.process import SimulatedProcess

_Result = TypeVar("_Result")


def seed_trio(seed: int) -> None:
    """Let a seed decide the order of trio's tasks. Hypothesis and pytest-trio use the same two private names."""
    _run._ALLOW_DETERMINISTIC_SCHEDULING = True  # type: ignore[misc]
    _run._r.seed(seed)


class _Flag(Descriptor):
    """An object that becomes readable once."""

    is_set = False

    def events(self) -> int:
        return READ if self.is_set else 0


class SimulatedLoop(Loop, trio.abc.Clock, trio.abc.Instrument):
    def __init__(self, process: SimulatedProcess) -> None:
        self._process = process
        self._scope = trio.CancelScope()
        self._waiting: dict[tuple[Descriptor, int], trio.lowlevel.Task] = {}
        self._touched: dict[tuple[Descriptor, int], None] = {}
        self._closed: set[trio.lowlevel.Task] = set()
        self._calls: list[Callable[[], object]] = []
        self._deadline: float | None = None
        """The time until which trio has nothing to do; None while it has tasks to run."""
        self.is_idle = False
        """True while the loop waits between two iterations. Otherwise the process may be in the middle of a command."""
        self._reached = 0.0
        """The last deadline that has come. A time in milliseconds can be a rounding error short of it."""

    def call_soon(self, call: Callable[[], object]) -> None:
        """Call a function in the loop, between two steps of tasks."""
        self._calls.append(call)
        self._wake()

    def _wake(self) -> None:
        if self._process.threads:
            self._process.threads[0].wake()

    # -- the node's side --------------------------------------------------------------------------------

    def run(self, main: Callable[[], Awaitable[int]]) -> int:
        async def until_killed() -> int:
            with self._scope:
                return await main()
            raise Killed

        return trio.run(until_killed, clock=self, instruments=[self])

    def wait_readable(self, descriptor: Waitable) -> Awaitable[None]:
        return self._wait(self._find(descriptor), READ)

    def wait_writable(self, descriptor: Waitable) -> Awaitable[None]:
        return self._wait(self._find(descriptor), WRITE)

    def notify_closing(self, descriptor: Waitable) -> None:
        for mask in (READ, WRITE):
            if (task := self._forget((self._find(descriptor), mask))) is not None:
                self._closed.add(task)
                trio.lowlevel.reschedule(task)

    def start_thread(self, work: Callable[[], None], done: Callable[[], None]) -> None:
        raise NotImplementedError("a simulated node imports in place, because it shares its interpreter")

    async def in_thread(self, work: Callable[[], _Result], *, abandon_on_cancel: bool) -> _Result:
        await trio.lowlevel.checkpoint_if_cancelled()
        done, results, failures = _Flag(), [], []
        host = self._process.host

        def run() -> None:
            self._process.sleep(host.rng.randint(0, host.thread_ms) / 1000)
            try:
                results.append(work())
            except Exception as failure:
                failures.append(failure)
            done.is_set = True
            done.notify()

        Thread(self._process, run)
        with trio.CancelScope(shield=not abandon_on_cancel):
            await self._wait(done, READ)
        if failures:
            raise failures[0]
        return results[0]

    def _find(self, descriptor: Waitable) -> Descriptor:
        return self._process.get(descriptor if isinstance(descriptor, int) else descriptor.fileno())

    async def _wait(self, descriptor: Descriptor, mask: int) -> None:
        key, task = (descriptor, mask), trio.lowlevel.current_task()
        self._process.check_alive()
        if key in self._waiting:
            raise trio.BusyResourceError("another task waits for this descriptor")

        def check() -> None:
            if descriptor.events() & (mask | BROKEN):
                self._touched[key] = None
                self._wake()

        def abort(_raise_cancel: object) -> trio.lowlevel.Abort:
            self._forget(key)
            return trio.lowlevel.Abort.SUCCEEDED

        self._waiting[key], descriptor.watchers[key] = task, check
        check()
        await trio.lowlevel.wait_task_rescheduled(abort)
        self._process.check_alive()
        if task in self._closed:
            self._closed.remove(task)
            raise trio.ClosedResourceError("another task has closed this descriptor")

    def _forget(self, key: tuple[Descriptor, int]) -> trio.lowlevel.Task | None:
        key[0].watchers.pop(key, None)
        self._touched.pop(key, None)
        return self._waiting.pop(key, None)

    # -- trio's side ------------------------------------------------------------------------------------

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return max(self._process.host.now_ms / 1000, self._reached)

    def deadline_to_sleep_time(self, deadline: float) -> float:
        self._deadline = deadline
        return 0

    def before_io_wait(self, timeout: float) -> None:
        process, host = self._process, self._process.host
        deadline, self._deadline = self._deadline, None
        if deadline is None or self._touched or self._calls or not process.is_alive or _has_callbacks():
            process.spin()
        else:
            due_ms = NEVER_MS if deadline == math.inf else math.ceil(deadline * 1000 - 0.001)
            if due_ms > host.now_ms:
                self.is_idle = True
                process.pause(host.world_time_of(due_ms))
                self.is_idle = False
            else:
                process.spin()
            if due_ms <= host.now_ms:
                self._reached = max(self._reached, deadline)
        if not process.is_alive:
            self._scope.cancel()
            self._touched, self._calls = dict.fromkeys(self._waiting), []
            if deadline is not None and deadline != math.inf:
                self._reached = max(self._reached, deadline)  # Ends the sleep of a shielded task.
        for key in list(self._touched):
            if (task := self._forget(key)) is not None:
                trio.lowlevel.reschedule(task)
        while self._calls:
            trio.lowlevel.current_trio_token().run_sync_soon(self._calls.pop(0))


def _has_callbacks() -> bool:
    return _run.GLOBAL_RUN_CONTEXT.runner.entry_queue.size() > 0  # current_statistics() computes much more.
