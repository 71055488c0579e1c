"""Reservation of ports for one test process.

A cluster node needs a client port, and the bus port 10000 above it. Client ports come from 10100..20099. So neither
they nor the bus ports collide with the kernel's ephemeral ports (from 32768). A reservation is a lock on a file with
the port's name. The kernel releases the lock when the process ends, even if it is killed.
"""

from __future__ import annotations

import os
import random
import socket
import tempfile
from pathlib import Path
from typing import Final

BUS_PORT_OFFSET: Final = 10_000
FIRST_PORT: Final = 10_100
LAST_PORT: Final = 20_099
_ATTEMPTS: Final = 1000

_random = random.SystemRandom()  # Different processes must not try the ports in the same order.


class PortsTaken(OSError):
    """The error for ports that are in use."""


class PortRange:
    """The reservation of consecutive client ports from ``first`` on, and of their bus ports, until ``release``."""

    def __init__(self, first: int, locks: list[int]) -> None:
        self.first = first
        self._locks = locks

    def __getitem__(self, index: int) -> int:
        return self.first + index

    def release(self) -> None:
        """End the reservation, so that other processes can use the ports."""
        while self._locks:
            os.close(self._locks.pop())


def lease_ports(count: int, host: str, first: int | None = None, *, with_bus: bool = True) -> PortRange:
    """Reserve ``count`` consecutive client ports, beginning with ``first`` if given. Raises PortsTaken."""
    if first is not None:
        lease = _try_range(first, count, host, with_bus)
        if lease is None:
            ports = f"a port of {first}..{first + count - 1}" if count > 1 else f"port {first}"
            raise PortsTaken(f"{ports}{', or its bus port 10000 above,' if with_bus else ''} is in use")
        return lease
    for _ in range(_ATTEMPTS):
        lease = _try_range(_random.randint(FIRST_PORT, LAST_PORT - count + 1), count, host, with_bus)
        if lease is not None:
            return lease
    raise PortsTaken(f"no {count} neighbouring ports are free in {FIRST_PORT}..{LAST_PORT}")


def _try_range(first: int, count: int, host: str, with_bus: bool) -> PortRange | None:
    locks: list[int] = []
    for port in range(first, first + count):
        lock = _lock(port)
        if lock is not None:
            locks.append(lock)
        if lock is None or not is_free(host, port) or (with_bus and not is_free(host, port + BUS_PORT_OFFSET)):
            PortRange(first, locks).release()
            return None
    return PortRange(first, locks)


def _lock(port: int) -> int | None:
    """Lock the file of a port. Return its descriptor, or None if another process has the lock."""
    import fcntl  # Windows lacks it, and must be able to import this module.

    directory = Path(tempfile.gettempdir()) / f"hashslot-test-ports-{os.getuid()}"
    directory.mkdir(mode=0o700, exist_ok=True)
    descriptor = os.open(directory / str(port), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        return None
    return descriptor


def is_free(host: str, port: int) -> bool:
    """Return whether a server could listen on a port."""
    if not 0 < port <= 65_535:
        return False
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
    return True


def is_served(host: str, port: int) -> bool:
    """Return whether a server listens on a port. On macOS, a port looks free if its server listens on all addresses."""
    if not is_free(host, port):
        return True
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
        return probe.connect_ex((host, port)) == 0
