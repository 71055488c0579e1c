"""Reads the cluster bus efficiently under heavy Pub/Sub traffic, and flushes client output after each batch.

One wait through trio costs more than delivering several messages. So while PUBLISH or SPUBLISH messages from other
nodes arrive in quick succession, the bus task "lingers": it polls for the next ones directly instead of yielding to
trio. This delays no client, because the poll returns as soon as any of the reactor's sockets is ready. After BURST_NS,
the task yields so that other tasks can run.

Units: monotonic ns.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster import clock
from cluster.node.clients.poller import LINGER_S, READ, Poller, new_poller
from cluster.node.time_share import TimeShare

if TYPE_CHECKING:
    from cluster.node.clients.reactor import Reactor

GAP_NS: Final = 1_000_000
"""After a longer pause between two batches of Pub/Sub messages, a wait of LINGER_S would probably be in vain."""
BURST_NS: Final = 5_000_000
"""The time after which the task begins no further wait."""


class BusInput:
    """The caller of the function that reads one server's bus."""

    def __init__(self, reactor: Reactor, client_ns: Callable[[], int]) -> None:
        self._share = TimeShare(client_ns, 0)
        self._reactor = reactor
        self._published_ns = -GAP_NS
        """The end of the last batch with Pub/Sub messages."""
        self._both: Poller | None = None
        """The poller that watches the pollers of the bus and of the reactor. The first wait creates it."""

    def read(self, bus_fd: int, read_batch: Callable[[], bool]) -> None:
        """Call ``read_batch``, which returns whether it has found publications. Repeat that while they keep coming."""
        began_ns = clock.monotonic_ns()
        may_linger = began_ns - self._published_ns < GAP_NS
        self._share.begin_slice()
        while self._reactor.call_and_flush(read_batch):
            self._published_ns = clock.monotonic_ns()
            if self._share.has_time():
                # With one batch for each time slice of busy clients, publications would pile up at their sender.
                continue
            if not may_linger or self._published_ns - began_ns >= BURST_NS:
                return
            if not self._reactor.is_idle() or not self._linger(bus_fd):
                return

    def close(self) -> None:
        """Close the poller, if there is one."""
        both, self._both = self._both, None
        if both is not None:
            both.close()

    def _linger(self, bus_fd: int) -> bool:
        """Wait for up to LINGER_S. Return True if the bus has input, and the reactor has none."""
        both = self._both
        if both is None:
            try:
                both = self._both = new_poller()
                both.register(bus_fd, READ)
                both.register(self._reactor.poller.fileno(), READ)
            except OSError:  # The process has no descriptor left. Trio can wait without one.
                self.close()
                return False
        ready = both.poll(LINGER_S, 2)
        return len(ready) == 1 and ready[0][0] == bus_fd
