"""The trio calls that the simulator replaces: starting the event loop, waiting for descriptors, and threads."""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable
from typing import TypeAlias, TypeVar

import trio

Waitable: TypeAlias = socket.socket | int
_Result = TypeVar("_Result")


class Loop:
    """The event loop of this process. The methods act like trio's functions with the same names."""

    def run(self, main: Callable[[], Awaitable[int]]) -> int:
        return trio.run(main)

    def wait_readable(self, descriptor: Waitable) -> Awaitable[None]:
        return trio.lowlevel.wait_readable(descriptor)

    def wait_writable(self, descriptor: Waitable) -> Awaitable[None]:
        return trio.lowlevel.wait_writable(descriptor)

    def notify_closing(self, descriptor: Waitable) -> None:
        trio.lowlevel.notify_closing(descriptor)

    def in_thread(self, work: Callable[[], _Result], *, abandon_on_cancel: bool) -> Awaitable[_Result]:
        return trio.to_thread.run_sync(work, abandon_on_cancel=abandon_on_cancel)
