"""Work in threads: waiting for a disk or another server, while the event loop serves clients.

The work may use no data of the server, because commands change it meanwhile. It must wait, not compute: a thread that
computes in Python takes the GIL from the event loop. If the system has no thread left, the event loop does the work
itself, and clients wait.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

from cluster.base.machine import MACHINE
from cluster.base.unexpected_exceptions import attempt

if TYPE_CHECKING:
    from cluster.node.clients.reactor import Reactor
    from cluster.node.server import Server

_Result = TypeVar("_Result")
REACTOR: Final = trio.lowlevel.RunVar["Reactor | None"]("reactor", default=None)
"""The reactor that shares this event loop."""


class AwaitedThread:
    """Tells the reactor about a thread, from the request until :meth:`close`.

    trio needs several rounds of its loop to start a thread and to deliver the result, and the reactor would take a
    whole time slice in each. So it yields after every event-loop iteration, except while the thread works.
    """

    def __init__(self, reactor: Reactor | None) -> None:
        self.is_working = False
        self._reactor = reactor
        if self._reactor is not None:
            self._reactor.threads.append(self)
            self._reactor.yield_at_once()

    def run(self, work: Callable[[], _Result]) -> _Result:
        """Return the result of ``work``. Call it in the thread."""
        self.is_working = True
        try:
            return work()
        finally:
            self.is_working = False
            if self._reactor is not None:
                self._reactor.yield_at_once()

    def close(self) -> None:
        if self._reactor is not None:
            self._reactor.threads.remove(self)


def start_thread(work: Callable[[], None], done: Callable[[], None]) -> None:
    """Call ``work`` in a thread that starts at once, then ``done`` in the event loop. Raises RuntimeError."""
    thread = AwaitedThread(REACTOR.get())

    def deliver() -> None:
        thread.close()
        done()

    try:
        MACHINE.loop.start_thread(partial(thread.run, work), deliver)
    except BaseException:
        thread.close()
        raise


async def only_in_thread(work: Callable[[], _Result], *, abandon_on_cancel: bool) -> _Result:
    """Return the result of ``work`` from a thread. Raises RuntimeError if the system has none."""
    with closing(AwaitedThread(REACTOR.get())) as thread:
        return await MACHINE.loop.in_thread(partial(thread.run, work), abandon_on_cancel=abandon_on_cancel)


async def in_thread(work: Callable[[], _Result], *, abandon_on_cancel: bool = False) -> _Result:
    """Return the result of ``work``, from a thread if the system has one."""
    has_begun = False

    def begin() -> _Result:
        nonlocal has_begun
        has_begun = True
        return work()

    try:
        return await only_in_thread(begin, abandon_on_cancel=abandon_on_cancel)
    except RuntimeError:  # "can't start new thread", unless it comes from the work.
        if has_begun:
            raise
    return work()


def start_thread_task(server: Server, task: Callable[[], Awaitable[None]]) -> None:
    """Start a task that awaits a thread, without the delay of a time slice."""
    upcoming = AwaitedThread(server.reactor)

    async def begin() -> None:
        upcoming.close()
        await task()

    server.nursery.start_soon(begin, name=task)


def start_in_thread(server: Server, work: Callable[[], _Result], done: Callable[[_Result | None], None]) -> None:
    """Start a task that runs :func:`run_in_thread`."""
    start_thread_task(server, partial(run_in_thread, server, work, done))


async def run_in_thread(server: Server, work: Callable[[], _Result], done: Callable[[_Result | None], None]) -> None:
    """Call ``work`` in a thread, and ``done`` with its result in the event loop.

    If ``work`` raises an exception, it is logged, and ``done`` gets None. It must not end the node.
    """
    result: _Result | None = None
    try:
        result = await in_thread(work, abandon_on_cancel=True)
    except Exception:
        server.report_exception()
    attempt(server.report_exception, done, result)
    server.reactor.request_flush()


class Resolver(trio.abc.HostnameResolver):
    """Looks up host names in a thread, for all functions of trio."""

    async def getaddrinfo(self, *arguments: Any) -> Any:
        host, port, family, _kind, _protocol, flags = arguments  # The server has only stream sockets.
        return await in_thread(lambda: MACHINE.network.getaddrinfo(host, port, family, flags), abandon_on_cancel=True)

    async def getnameinfo(self, *arguments: Any) -> tuple[str, str]:
        return await in_thread(lambda: socket.getnameinfo(*arguments), abandon_on_cancel=True)
