"""Reuses local ports for proxied connections, to avoid ephemeral port exhaustion.

The side that closes first keeps its port in TIME_WAIT for a minute, and that is usually the proxying node. The kernel
does not choose such a port, but Linux lets a socket that asks for the port use it again. So short connections share a
few ports, and leave the others to replication and the cluster bus.

That needs TCP timestamps, which are on by default. A connection whose port is refused takes a new one.

Units: monotonic ms.
"""

from __future__ import annotations

import contextlib
import socket
from collections import deque
from typing import Final

from cluster.base import clock
from cluster.base.machine import MACHINE

REUSE_DELAY_MS: Final = 100
"""The time in which the master closes its side of a connection. Until then, the kernel refuses the port."""


class LinkPorts:
    """The ports of closed connections."""

    def __init__(self) -> None:
        self._closed: deque[tuple[int, int]] = deque()
        """The times and the ports, oldest first."""
        self.most = MACHINE.network.local_port_count() * 3 // 4
        """The number of connections that may be open together."""

    def take(self) -> int:
        """Return the port for a new connection; 0 lets the kernel choose."""
        if self._closed and clock.monotonic_ms() - self._closed[0][0] >= REUSE_DELAY_MS:
            return self._closed.popleft()[1]
        return 0

    def give_back(self, link: socket.socket) -> None:
        """Keep the port of a connection, which the caller closes next."""
        with contextlib.suppress(OSError):
            name = link.getsockname()
            if isinstance(name, tuple):
                self._closed.append((clock.monotonic_ms(), name[1]))
