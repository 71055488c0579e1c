"""Compares the memory limit of the node's container or service with what the node may need.

A child process that saves shares the node's pages until one of the two touches them, so it can double the data. Even a
node without persistence saves for any replica that connects, and its heap fragments when the sizes of values change. At
the limit, the kernel kills the node or the child, and neither can log why. The node therefore warns in advance.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base.machine import MACHINE

if TYPE_CHECKING:
    from cluster.node.server import Server

_MIB: Final = 1 << 20


class RoomForSaves:
    """The result of the latest comparison, which INFO shows to ``doctor``."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.limit_bytes = 0
        """0 if there is no limit."""
        self._has_warned = False

    def needed_bytes(self) -> int:
        """Return the most memory that the node needs, now or at ``maxmemory``."""
        memory = self._server.memory
        return memory.program_bytes + 2 * max(memory.used_bytes(), self._server.settings.maxmemory)

    def safe_maxmemory_bytes(self) -> int:
        """Return the largest ``maxmemory`` that fits, or 0. It leaves 1 MB, by which the next start may differ."""
        return max((self.limit_bytes - self._server.memory.program_bytes - _MIB) // (2 * _MIB), 0) * _MIB

    def check(self) -> None:
        """Read the limit, which ``docker update`` can change, and warn once each time that it becomes too low."""
        self.limit_bytes = MACHINE.process.memory_limit_bytes()
        needed_bytes = self.needed_bytes() if self.limit_bytes else 0
        if needed_bytes > self.limit_bytes and not self._has_warned:
            self._has_warned = True
            safe_mib = self.safe_maxmemory_bytes() // _MIB
            self._server.log.warning(
                f"WARNING: The memory limit of this container or service is {self.limit_bytes // _MIB} MB, but this "
                f"node can need {needed_bytes // _MIB} MB: the program, and twice maxmemory or the data, because of "
                "saves, full syncs and fragmentation. The kernel may then kill it. Raise the limit"
                + (f", or set maxmemory to at most {safe_mib}mb." if safe_mib else ".")
            )
        elif needed_bytes * 10 <= self.limit_bytes * 9:  # Data that hovers at the threshold does not fill the log.
            self._has_warned = False
