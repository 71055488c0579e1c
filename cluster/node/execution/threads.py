"""Work in threads: waiting for a disk or another server, while the event loop serves clients.

The work may use no data of the server, because commands change it meanwhile. It must wait, not compute: a thread that
computes in Python takes the GIL from the event loop. If the system has no thread left, the event loop does the work
itself, and clients wait.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

import trio

from cluster.machine import MACHINE
from cluster.unexpected_exceptions import attempt

if TYPE_CHECKING:
    from cluster.node.server import Server

_Result = TypeVar("_Result")


async def in_thread(work: Callable[[], _Result], *, abandon_on_cancel: bool = False) -> _Result:
    """Return the result of ``work``, from a thread if the system has one. Only late imports start theirs elsewhere."""
    has_begun = False

    def begin() -> _Result:
        nonlocal has_begun
        has_begun = True
        return work()

    try:
        return await MACHINE.loop.in_thread(begin, abandon_on_cancel=abandon_on_cancel)
    except RuntimeError:  # "can't start new thread", unless it comes from the work.
        if has_begun:
            raise
    return work()


def start_in_thread(server: Server, work: Callable[[], _Result], done: Callable[[_Result | None], None]) -> None:
    """Start a task that runs :func:`run_in_thread`."""
    server.nursery.start_soon(run_in_thread, server, work, done)
    server.reactor.let_tasks_run()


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
