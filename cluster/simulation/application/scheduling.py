"""Schedules the application's threads cooperatively. They are real threads, but only one runs at a time.

A thread's turn lasts until it blocks, and no virtual time passes meanwhile. The test's thread runs the scheduler
whenever it waits itself.

A thread of a killed process is not scheduled again until the run ends, so its ``finally`` blocks cannot affect what the
test sees. It is then unwound by raising ``Killed`` from each blocking call.
"""

from __future__ import annotations

import abc
import contextlib
import ctypes
import errno
import math
import sys
import threading
from _thread import get_ident
from collections.abc import Callable, Collection
from concurrent.futures import thread as executors
from typing import TYPE_CHECKING, Any, Final, NoReturn, TypeVar

from cluster.simulation.application import code_locations, seccomp
from cluster.simulation.application.refusals import CannotSimulate
from cluster.simulation.system.descriptors import Descriptor
from cluster.simulation.system.threads import NEVER_MS, BaseThread, Killed, acquire, release

if TYPE_CHECKING:
    from cluster.simulation.application.process import ApplicationProcess

CALLS_PER_MS: Final = 200
"""A thread that calls the system so often has used a millisecond. Otherwise its loop would stop the time."""
KILLS_MAX: Final = 200
"""A thread that catches ``Killed`` so often stays where it is for good."""
WATCHDOG_S = 1.0
WATCHDOG_CHECKS_MAX: Final = 30
"""The real time between checks of a thread that does not yield, and the number of checks after which the run fails."""
_THREADS: Final[dict[int, ApplicationThread]] = {}
_Result = TypeVar("_Result")


def caller() -> ApplicationThread | None:
    """Return the calling thread if it belongs to an application."""
    thread = _THREADS.get(get_ident())
    if thread is not None and thread.run.has_threaded_debugger and call_unpatched(code_locations.is_debugger_calling):
        return None
    return thread


def call_unpatched(function: Callable[..., _Result], *arguments: Any, **options: Any) -> _Result:
    """Call a function with the real system."""
    thread = _THREADS.pop(get_ident(), None)
    try:
        return function(*arguments, **options)
    finally:
        if thread is not None:
            _THREADS[get_ident()] = thread


class ApplicationThread(BaseThread):
    """A thread for which the system is simulated."""

    def __init__(self, process: ApplicationProcess, outer: threading.Thread) -> None:
        super().__init__(process)
        self.process, self.host, self.run = process, process.host, process.run
        self.outer = outer
        """The object by which the application knows the thread."""
        self._calls = self._calls_ms = self._busy_ms = self._busy_until_ms = 0

    @property
    @abc.abstractmethod
    def may_wait(self) -> bool:
        """False while other threads could not run meanwhile."""

    @property
    def waits_forever(self) -> bool:
        """True during a wait without a timeout."""
        return not self.is_active and self._alarm_ms == NEVER_MS

    def die(self) -> NoReturn:
        """Unwind the stack of a thread whose process has ended."""
        raise Killed

    def handle_signals(self) -> None:
        """React to the end of the process, and to its signals."""
        process = self.process
        if not process.is_alive:
            self.die()
        if process.signals and self is process.main and self.may_wait:
            process.call_handlers()

    def count_call(self) -> None:
        """Count a system call, and advance virtual time after many, in steps of a hundredth of the busy time."""
        now_ms = self._scheduler.now_ms
        if now_ms != self._calls_ms:
            self._calls, self._calls_ms = 0, now_ms
        self._calls += 1
        if self._calls > CALLS_PER_MS and self.may_wait:
            busy_ms = self._busy_ms if now_ms == self._busy_until_ms else 0
            step_ms = 1 + busy_ms // 100
            self._calls, self._busy_ms, self._busy_until_ms = 0, busy_ms + step_ms, now_ms + step_ms
            self._wait(bool, now_ms + step_ms, ())

    def wait(self, is_ready: Callable[[], object], seconds: float | None, watched: Collection[Descriptor] = ()) -> bool:
        """Wait until ``is_ready``, which a change of a watched object may make true. Return False after the timeout."""
        self.count_call()
        if seconds is None or seconds * 1000 >= NEVER_MS:
            return self._wait(is_ready, NEVER_MS, watched)
        duration_ms = max(1, math.ceil(seconds * 1000 - 1e-4)) if seconds > 0 else 0  # Sums of floats are inexact.
        return self._wait(is_ready, self.host.world_time_of(self.host.now_ms + duration_ms), watched)

    def _wait(self, is_ready: Callable[[], object], end_ms: int, watched: Collection[Descriptor]) -> bool:
        self.handle_signals()
        while not is_ready():
            if self._scheduler.now_ms >= end_ms:
                return False
            if not self.may_wait:
                raise OSError(errno.EDEADLK, "a finalizer, or an action of the simulator, cannot wait")
            for descriptor in watched:
                descriptor.watchers[self] = self.wake
            try:
                self.pause(end_ms)
            finally:
                for descriptor in watched:
                    descriptor.watchers.pop(self, None)
            self.handle_signals()
        return True

    def refuse(self, action: str, advice: str = "") -> NoReturn:
        """Fail the run, because this thread does something that the simulator does not support."""
        if not self.process.is_alive:
            self.die()
        lines = f"{self.host} {action}, which cannot be simulated", code_locations.of_thread(get_ident()), advice
        refusal = CannotSimulate("\n".join(filter(None, lines)))
        self.run.fail(refusal)
        raise refusal


class CallingThread(ApplicationThread):
    """The thread that has begun the run, as the main thread of the test's process."""

    def __init__(self, process: ApplicationProcess) -> None:
        super().__init__(process, threading.current_thread())
        self.is_active = True

    def __enter__(self) -> None:
        _THREADS[get_ident()] = self

    def __exit__(self, *_failure: object) -> None:
        del _THREADS[get_ident()]

    @property
    def may_wait(self) -> bool:
        return not self._scheduler.is_running

    def resume(self) -> None:
        self.is_active, self._alarm_ms = True, NEVER_MS

    def pause(self, until_ms: int = NEVER_MS) -> None:
        if (earlier := self.run.failure) is not None:
            raise earlier
        self.is_active = False
        self._set_alarm(until_ms)
        try:
            self._scheduler.run_until(NEVER_MS, lambda: self.is_active)
        except BaseException as failure:
            self.run.failure = self.run.failure or failure  # The code that has waited may catch it.
            raise
        finally:
            self.resume()


class SpawnedThread(ApplicationThread):
    """Any other thread. The seed decides when it begins. Make it through :func:`call_unpatched`."""

    def __init__(self, process: ApplicationProcess, outer: threading.Thread, work: Callable[[], object]) -> None:
        super().__init__(process, outer)
        self.end = Descriptor()
        """The object that tells its watchers of the end of the thread."""
        self.has_ended = False
        self.kills = 0
        """The number of times that the thread has got ``Killed``."""
        self._work = [work]
        self._is_abandoned = False
        self._turn, self._end_of_turn = threading.Lock(), threading.Lock()
        acquire(self._turn)
        acquire(self._end_of_turn)
        run, is_daemon = outer.run, outer.daemon
        outer.daemon = True  # The interpreter must not wait for it at its exit.
        vars(outer)["run"] = self._thread_main
        try:
            self._start(process, outer)
        except RuntimeError:
            vars(outer)["run"] = run  # The application may try again, or call it itself.
            raise
        finally:
            vars(outer)["_daemonic"] = is_daemon
        self.ident = outer.ident or 0
        self.run.threads[id(outer)] = self
        self._set_alarm(self._scheduler.now_ms + process.rng.randint(0, self.host.thread_ms))

    def _thread_main(self) -> None:
        acquire(self._turn)
        del vars(self.outer)["run"]
        _THREADS[self.ident] = self
        try:
            if not self.run.has_threaded_debugger:
                seccomp.install_filter(allows_send=bool(self.run.services.addresses))
            self._work.pop()()
        except BaseException as failure:
            if self.process.is_alive and not isinstance(failure, CannotSimulate):
                self._scheduler.fail(failure)
        finally:
            self.has_ended = True
            if self._is_abandoned:
                del _THREADS[self.ident]
            release(self._end_of_turn)

    @property
    def may_wait(self) -> bool:
        return not self.has_ended

    def die(self) -> NoReturn:
        self.kills += 1
        while self.may_wait and (not self.run.is_ending or self.kills > KILLS_MAX):
            self.pause()
        raise Killed

    def pause(self, until_ms: int = NEVER_MS) -> None:
        self._set_alarm(until_ms)
        release(self._end_of_turn)
        acquire(self._turn)

    def resume(self) -> None:
        if self.process.is_alive and not self.process.is_stopped:
            self._take_turn()

    def unwind(self) -> None:
        """Run the thread one last time at the end of the run, so that its stack unwinds."""
        self._take_turn()
        if not self.has_ended:
            executors._threads_queues.pop(self.outer, None)  # type: ignore[attr-defined]  # Joined at the exit.

    def _take_turn(self) -> None:
        if self.is_active or self.has_ended:
            return
        self.is_active, self._alarm_ms = True, NEVER_MS
        self.run.switch_to(self.process)
        release(self._turn)
        try:
            self._await_end_of_turn()
        except BaseException:
            if acquire(self._end_of_turn, True, WATCHDOG_S):  # After Ctrl-C, the thread still runs until it yields.
                self.is_active = False
                self._reap_if_ended()
            else:
                self._abandon()
            raise
        self.is_active = False
        self._reap_if_ended()

    def _await_end_of_turn(self) -> None:
        checks = 0
        while not acquire(self._end_of_turn, True, WATCHDOG_S):
            checks = 0 if code_locations.is_in_debugger(self.ident) else checks + 1
            if checks >= WATCHDOG_CHECKS_MAX:
                text = f"{self.host} has run for {checks * WATCHDOG_S:g} real seconds "
                text += "without calling the simulated system"
                causes = "It waits for something real, such as a lock in C, or it loops"
                refusal = CannotSimulate(f"{text}. {causes}\n{code_locations.of_thread(self.ident)}")
                self.run.failure = self.run.failure or refusal
                raise refusal

    def _abandon(self) -> None:
        """Kill the process of a thread that never yields. The thread stays active, so it is not scheduled again."""
        self._is_abandoned = True
        self.process.end()
        if self.has_ended:
            _THREADS.pop(self.ident, None)
        else:
            ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(self.ident), ctypes.py_object(Killed))
            acquire(self._end_of_turn, True, 1)

    def _reap_if_ended(self) -> None:
        if self.has_ended:
            # Finalize its thread-local values while it is still the running thread.
            call_unpatched(threading.Thread.join, self.outer)
            del _THREADS[self.ident], self.run.threads[id(self.outer)]
            self.process.threads.remove(self)
            self.end.notify()


def run_reporting(outer: threading.Thread, work: Callable[[], object], process: ApplicationProcess) -> None:
    """Do the work of a thread, and report its exception to the machine."""
    try:
        process.check_alive()
        with contextlib.suppress(SystemExit):
            work()
        process.report_return(outer)
    except CannotSimulate:
        pass
    except BaseException as failure:
        if process.is_alive and not process.report_uncaught(failure, f"thread {outer.name}"):
            threading.excepthook(threading.ExceptHookArgs((*sys.exc_info(), outer)))
