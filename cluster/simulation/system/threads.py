"""The threads of simulated processes. They are real threads, so their code can block anywhere. Only one runs at a time.

A thread runs from :meth:`Thread.resume` until it waits, and no virtual time passes meanwhile. So the seed alone decides
the order of all steps. While it runs, ``MACHINE`` and the clocks are those of its process.
"""

from __future__ import annotations

import _thread
import abc
import resource
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.base.machine.loop import STACK_BYTES
from cluster.store.keyspace.reclaim import RECLAIMER

if TYPE_CHECKING:
    from cluster.simulation.system.process import SimulatedProcess

NEVER_MS: Final = 1 << 60
_LAST_TURN_S: Final = 5
"""The real time for which an interrupt waits for the running thread to yield."""
acquire: Final = _thread.LockType.acquire
release: Final = _thread.LockType.release
"""The real methods of a lock. While an application runs, they are monkey-patched."""


class Killed(BaseException):
    """The error of every call of a process that has ended. Its threads unwind without any effect on others."""


def swap_machine(parts: tuple[Any, ...]) -> tuple[Any, ...]:
    """Put the ``parts`` of a process in the place of ``MACHINE``'s fields and of the clocks. Return the former ones."""
    source = clock.SOURCE
    before = vars(MACHINE), source.monotonic_ns, source.unix_ns, source.thread_s, source.sleep
    MACHINE.__dict__, source.monotonic_ns, source.unix_ns, source.thread_s, source.sleep = parts
    return before


def start_with_large_stack(thread: threading.Thread) -> None:
    """Start a thread with the stack of a real server's thread, or with a larger one that the user has set."""
    limit = resource.getrlimit(resource.RLIMIT_STACK)[0]  # With glibc, `ulimit -s` is the default for threads.
    before = threading.stack_size()
    try:
        threading.stack_size(max(STACK_BYTES, before or (0 if limit == resource.RLIM_INFINITY else limit)))
        threading.Thread.start(thread)
    finally:
        threading.stack_size(before)


class RealThread(threading.Thread):
    """A thread of the simulator. It starts for real, even if an application's thread starts it."""


class BaseThread(abc.ABC):
    """The scheduler's view of a thread: something that pauses, with an alarm."""

    def __init__(self, process: SimulatedProcess) -> None:
        self._scheduler = process.host.scheduler
        self.is_active = False
        self._alarm_ms = NEVER_MS
        self._planned_ms: set[int] = set()
        process.threads.append(self)

    @abc.abstractmethod
    def resume(self) -> None:
        """End the thread's pause now."""

    @abc.abstractmethod
    def pause(self, until_ms: int = NEVER_MS) -> None:
        """Wait, in this thread, until that time of the world or until :meth:`wake`."""

    def wake(self) -> None:
        """End the thread's pause at the present time."""
        if not self.is_active:
            self._set_alarm(self._scheduler.now_ms)

    def _start(self, process: SimulatedProcess, thread: threading.Thread) -> None:
        try:
            start_with_large_stack(thread)
        except RuntimeError:
            process.threads.remove(self)  # The end of the process would wait for it forever.
            raise

    def _set_alarm(self, at_ms: int) -> None:
        self._alarm_ms = at_ms
        if at_ms != NEVER_MS and at_ms not in self._planned_ms:
            self._planned_ms.add(at_ms)
            self._scheduler.after(at_ms - self._scheduler.now_ms, self._on_alarm)

    def _on_alarm(self) -> None:
        self._planned_ms.discard(self._scheduler.now_ms)
        if self._alarm_ms <= self._scheduler.now_ms:
            self.resume()


class Thread(BaseThread):
    """One thread of a process. It begins as soon as the scheduler comes to it."""

    def __init__(self, process: SimulatedProcess, work: Callable[[], object]) -> None:
        super().__init__(process)
        self._process = process
        self._turn, self._end_of_turn = threading.Lock(), threading.Lock()
        acquire(self._turn)
        acquire(self._end_of_turn)
        self._start(process, RealThread(target=self._live, args=(work,), daemon=True))
        self.wake()

    def _live(self, work: Callable[[], object]) -> None:
        acquire(self._turn)
        try:
            self._process.check_alive()
            work()
        except BaseException as failure:
            if self._process.is_alive:
                self._scheduler.fail(failure)
        finally:
            self._process.threads.remove(self)
            release(self._end_of_turn)

    def resume(self) -> None:
        """Run the thread now, until it waits or ends. Does nothing while its process is stopped."""
        process = self._process
        if self.is_active or process.is_stopped or self not in process.threads:
            return
        self.is_active, self._alarm_ms = True, NEVER_MS
        interrupted, process.running = process.running, self
        before = swap_machine(process.parts)
        try:
            if RECLAIMER:
                RECLAIMER.drain(NEVER_MS)  # All nodes share it, and none may count the garbage of another.
            freed_by_others, RECLAIMER.freed_objects = RECLAIMER.freed_objects, process.freed_objects
            try:
                release(self._turn)
                acquire(self._end_of_turn)
            except BaseException:  # Ctrl-C, or a test's timeout. The node must not run on with the real machine.
                if acquire(self._end_of_turn, True, _LAST_TURN_S):
                    self.is_active, process.running = False, interrupted
                raise
            # The rest is freed when the thread next runs.
            process.freed_objects = RECLAIMER.freed_objects + RECLAIMER.pending_objects
            RECLAIMER.freed_objects = freed_by_others
            self.is_active, process.running = False, interrupted
            if process.is_alive:
                self._scheduler.guarded(process.on_wait)
        finally:
            swap_machine(before)

    def pause(self, until_ms: int = NEVER_MS) -> None:
        self._set_alarm(until_ms)
        release(self._end_of_turn)
        acquire(self._turn)
