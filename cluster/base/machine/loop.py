"""The trio calls that the simulator replaces: starting the event loop, waiting for descriptors, and threads."""

from __future__ import annotations

import contextlib
import mmap
import random
import socket
import threading
from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias, TypeVar

import trio

from cluster.base import clock

Waitable: TypeAlias = socket.socket | int
_Result = TypeVar("_Result")
STACK_BYTES: Final = 8 << 20
"""The stack of each thread, as is usual with glibc. musl's default of 128 KiB overflows in nested imports."""
_BESIDES_STACK_BYTES: Final = 1 << 20


def _check_room_for_thread() -> None:
    """Raise RuntimeError, as ``Thread.start`` does, unless the system grants a thread's stack and some more memory.

    If only the stack fits, the new thread dies before it reports its start, and ``Thread.start`` waits forever.
    """
    try:
        mmap.mmap(-1, STACK_BYTES + _BESIDES_STACK_BYTES, mmap.MAP_PRIVATE).close()
    except OSError:
        raise RuntimeError("can't start new thread") from None


class _OwnPhaseClock(trio.abc.Clock):
    """A monotonic clock with a random offset, so that the ticks of two nodes do not coincide.

    trio's default clock has the same offset in all processes that are forked from one parent, as test servers are. Two
    replicas whose election delays end within one tick would then request votes at the same moment, and split them.
    """

    def __init__(self) -> None:
        self._offset_s = random.SystemRandom().uniform(10_000, 20_000)

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return self._offset_s + clock.monotonic_s()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - self.current_time()


class Loop:
    """The event loop of this process. The methods act like trio's functions with the same names."""

    def run(self, main: Callable[[], Awaitable[int]]) -> int:
        threading.stack_size(STACK_BYTES)
        return trio.run(main, clock=_OwnPhaseClock())

    def wait_readable(self, descriptor: Waitable) -> Awaitable[None]:
        return trio.lowlevel.wait_readable(descriptor)

    def wait_writable(self, descriptor: Waitable) -> Awaitable[None]:
        return trio.lowlevel.wait_writable(descriptor)

    def notify_closing(self, descriptor: Waitable) -> None:
        trio.lowlevel.notify_closing(descriptor)

    def start_thread(self, work: Callable[[], None], done: Callable[[], None]) -> None:
        """Call ``work`` in a thread that starts at once, then ``done`` in the event loop. Simulations never call it."""
        token = trio.lowlevel.current_trio_token()

        def deliver(_outcome: object) -> None:
            with contextlib.suppress(trio.RunFinishedError):
                token.run_sync_soon(done)

        _check_room_for_thread()
        trio.lowlevel.start_thread_soon(work, deliver)

    def in_thread(self, work: Callable[[], _Result], *, abandon_on_cancel: bool) -> Awaitable[_Result]:
        _check_room_for_thread()
        return trio.to_thread.run_sync(work, abandon_on_cancel=abandon_on_cancel)
