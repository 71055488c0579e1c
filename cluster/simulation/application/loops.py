"""The event loops of an application: asyncio's own loop, on simulated sockets, clocks, threads and signals."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import functools
import itertools
import socket
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final
from unittest import mock

from cluster.simulation.application.call_sites import current_sites
from cluster.simulation.application.names import Patches, around, instead
from cluster.simulation.application.process import ApplicationProcess
from cluster.simulation.application.scheduling import ApplicationThread, SpawnedThread, call_unpatched, caller

_CLOSES_MAX: Final = 20
_CALLS_PER_CLOSE_MAX: Final = 5000


class _Numbered:
    """A future whose order in a set depends on the seed, not on its memory address."""

    number: int

    def __hash__(self) -> int:
        return self.number


class _Future(_Numbered, asyncio.Future[Any]):
    def __init__(self, loop: Loop) -> None:
        self.number = next(loop.process.numbers)
        super().__init__(loop=loop)


class _Task(_Numbered, asyncio.Task[Any]):
    def __init__(self, loop: Any, coroutine: Any, **options: Any) -> None:
        self.number = next(loop.process.numbers)
        self.call_sites = current_sites()
        options["name"] = options.get("name") or f"Task-{self.number}"
        super().__init__(coroutine, loop=loop, **options)
        loop.process.tasks[self.number] = self


class Loop(asyncio.SelectorEventLoop):
    """The loop of one process."""

    process: ApplicationProcess

    def create_future(self) -> asyncio.Future[Any]:
        return _Future(self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        if self.get_task_factory() is None and not self.is_closed():
            return _Task(self, coro, **options)
        return super().create_task(coro, **options)

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        return socket.getaddrinfo(host, port, **options)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if self.process.is_alive:
            super().call_exception_handler(context)

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Report the exception of a callback, or of a task that no code has awaited. Log all else."""
        failure, task = context.get("exception"), context.get("future")
        part = f"task {task.get_name()}" if isinstance(task, asyncio.Task) else "callback" * ("handle" in context)
        if failure is None or not part or not self.process.report_uncaught(failure, part):
            super().default_exception_handler(context)

    def close(self) -> None:
        """Close the loop. That of a killed process stays open for :func:`close_loops`."""
        if self.process.is_alive and not self.is_closed():
            super().close()
            if not asyncio.all_tasks(self):
                self.process.loops.remove(self)


def report_failed_tasks(process: ApplicationProcess) -> None:
    """Report the exceptions that no code has taken from their tasks. Python does that only when it frees a task."""
    for task in list(process.tasks.values()):
        if getattr(task, "_log_traceback", False):
            context = {"message": "Task exception was never retrieved", "exception": task.exception(), "future": task}
            task.get_loop().call_exception_handler(context)


def close_loops(process: ApplicationProcess) -> None:
    """End the tasks and loops of a process whose threads have unwound. Otherwise the collector would, at any time."""
    while process.loops:
        work = functools.partial(_close, process.loops.pop())
        call_unpatched(SpawnedThread, process, call_unpatched(threading.Thread), work).unwind()


def _close(loop: Any) -> None:
    thread = caller()
    assert isinstance(thread, SpawnedThread)
    coroutines = [each for task in asyncio.all_tasks(loop) for each in _chain_of(task.get_coro())]
    asyncio._set_running_loop(loop)  # From here on, Python 3.14 lists only the tasks that this thread has made.
    for coroutine in coroutines:
        thread.kills = 0
        if not any(_closes(thread, coroutine) for _ in range(_CLOSES_MAX)):
            # It catches every exception. If Python ever freed it, it would loop outside the run, and never return.
            ctypes.pythonapi.Py_IncRef(ctypes.py_object(coroutine))
    asyncio._set_running_loop(None)
    asyncio.SelectorEventLoop.close(loop)


def _chain_of(coroutine: Any) -> Iterator[Any]:
    """Yield a coroutine and those that it awaits. An inner one can outlast the closing of an outer one."""
    while hasattr(coroutine, "cr_await"):
        yield coroutine
        coroutine = coroutine.cr_await


def _closes(thread: SpawnedThread, coroutine: Any) -> bool:
    """Try to close a coroutine.

    Outside its task, a worker's retry loop can fail and retry forever without awaiting, as taskiq's does. It then gets
    ``Killed``, and if it catches that too, its thread stops for good. Python removes a hook that raises, hence two.
    """
    calls, events = itertools.count(), itertools.count()

    def kill(*_event: object) -> None:
        if next(calls) > _CALLS_PER_CLOSE_MAX:
            thread.die()

    def stop(*_event: object) -> None:
        while next(events) > 20 * _CALLS_PER_CLOSE_MAX:
            thread.pause()

    tracer, profiler = sys.gettrace(), sys.getprofile()
    try:
        sys.settrace(kill)
        sys.setprofile(stop)
        coroutine.close()
    except BaseException:
        return False
    finally:
        sys.settrace(tracer)
        sys.setprofile(profiler)
    return True


def without_present_loop() -> contextlib.AbstractContextManager[object]:
    """Hide the loop that ``get_event_loop`` has for the calling thread, and forget the one that the run sets."""
    get_policy = getattr(asyncio.events, "_get_event_loop_policy", None) or asyncio.get_event_loop_policy
    return mock.patch.dict(getattr(getattr(get_policy(), "_local", None), "__dict__", {}), clear=True)


def _start(thread: ApplicationThread, real: Callable[..., None], loop: Any, *args: object, **options: object) -> None:
    thread.handle_signals()
    if type(loop) is asyncio.SelectorEventLoop:
        loop.__class__, loop.process = Loop, thread.process  # type: ignore[attr-defined]
    real(loop, *args, **options)
    thread.process.loops.append(loop)


def _run(thread: ApplicationThread, real: Callable[[object], None], loop: asyncio.AbstractEventLoop) -> None:
    if loop not in thread.process.loops and not loop.is_closed():
        thread.refuse("runs an event loop that was created outside its process, for example at import time")
    real(loop)


def _all_tasks(_thread: ApplicationThread, real: Callable[..., set[object]], loop: object = None) -> set[object]:
    return set(sorted(real(loop), key=hash))  # noqa: C414 - The order of insertion decides between close hashes.


def _as_completed(
    _thread: ApplicationThread, real: Callable[..., object], fs: Iterable[Any], **options: object
) -> object:
    return real([asyncio.ensure_future(each) for each in dict.fromkeys(fs)], **options)


PATCHES: Final[Patches] = {
    "asyncio:SelectorEventLoop.__init__": around(_start),
    "asyncio:BaseEventLoop.run_forever": around(_run),
    "asyncio:all_tasks": around(_all_tasks),
    "asyncio:as_completed": around(_as_completed),
    "uvloop:Loop.__new__": instead(lambda _thread, _kind: asyncio.SelectorEventLoop()),
    "uvloop:run": instead(lambda _thread, main, **options: asyncio.run(main, debug=options.get("debug"))),
}
