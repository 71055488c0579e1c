"""A pool of connections that starts requests at a fixed rate, and the percentiles of their latencies, in ms."""

from __future__ import annotations

import selectors
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

import attrs
import hiredis

from tests.support.waiting import PATIENCE
from tests.support.wire import RawConnection

RATE: Final = 500
"""Requests per second."""
POOL_SIZE: Final = 50


@attrs.define(eq=False)
class Lane:
    """One member of the pool: a request, and the connection on which its outcome arrives."""

    sender: RawConnection
    request: bytes
    replies: int = 1
    listener: RawConnection | None = None
    """A subscriber or blocked client. If there is one, the latency ends with its reply."""
    next_wait: bytes = b""
    """The request with which the listener blocks again."""
    _reader: hiredis.Reader = attrs.field(factory=hiredis.Reader, init=False)
    _missing: int = attrs.field(default=0, init=False)

    @property
    def awaited(self) -> RawConnection:
        return self.listener or self.sender

    def start(self) -> None:
        self._missing = self.replies
        self.sender.sendall(self.request)

    def receive(self) -> bool:
        """Read what has arrived, and return whether the outcome is complete."""
        data = self.awaited.recv()
        assert data, "the server has closed the connection"
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            assert not isinstance(reply, Exception), reply
            self._missing -= 1
        return not self._missing

    def finish(self) -> None:
        if self.listener is not None:
            self.sender.reply()
            self.listener.sendall(self.next_wait)


def latencies(lanes: Sequence[Lane], is_over: Callable[[], bool]) -> list[float]:
    """Start requests at RATE until ``is_over``, which must not wait. Return their latencies.

    No request waits for the reply to an earlier one while the pool has a free connection. Otherwise it counts from the
    time at which it was due, so a stall counts for all requests that fall into it.
    """
    free, backlog, began = deque(lanes), deque[float](), dict[Lane, float]()
    found: list[float] = []
    due, has_ended = time.perf_counter(), False
    with selectors.SelectSelector() as selector:  # epoll would round each timeout up to a millisecond.
        while not has_ended or began or backlog:
            now = time.perf_counter()
            if not has_ended and now >= due:
                backlog.append(now)  # A late wake-up of this client is not the server's delay.
                due = max(due + 1 / RATE, now)
            while backlog and free:
                lane = free.popleft()
                began[lane] = backlog.popleft()
                lane.start()
                selector.register(lane.awaited.sock, selectors.EVENT_READ, lane)
            ready = selector.select(PATIENCE if has_ended else max(due - time.perf_counter(), 0))
            assert ready or not has_ended, "the server does not reply"
            for lane in [key.data for key, _ in ready if key.data.receive()]:
                found.append(1000 * (time.perf_counter() - began.pop(lane)))
                selector.unregister(lane.awaited.sock)
                lane.finish()
                free.append(lane)
            has_ended = has_ended or is_over()
    return found


def for_seconds(seconds: float) -> Callable[[], bool]:
    """Return an ``is_over`` for a measurement that begins now."""
    ends = time.perf_counter() + seconds
    return lambda: time.perf_counter() > ends


def percentile(samples: Sequence[float], share: float) -> float:
    return sorted(samples)[min(int(share * len(samples)), len(samples) - 1)]
