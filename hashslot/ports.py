"""Reservation of ports for one test process.

A cluster node needs a client port, and the bus port 10000 above it. Client ports come from 10100..20099. So neither
they nor the bus ports collide with the kernel's ephemeral ports (from 32768). A reservation is a lock on a file with
the port's name. The kernel releases the lock when the process ends, even if it is killed.
"""

from __future__ import annotations

import contextlib
import errno
import os
import random
import socket
import sys
import tempfile
from pathlib import Path
from typing import Final

BUS_PORT_OFFSET: Final = 10_000
FIRST_PORT: Final = 10_100
LAST_PORT: Final = 20_099
_ATTEMPTS: Final = 1000
_AIRPLAY_PORTS: Final = (5000, 7000)
_WILDCARDS: Final = ("0.0.0.0", "::")
_CONNECT_TIMEOUT_S: Final = 0.5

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
        return _lease_range(first, count, host, with_bus)
    for _ in range(_ATTEMPTS):
        with contextlib.suppress(PortsTaken):
            return _lease_range(_random.randint(FIRST_PORT, LAST_PORT - count + 1), count, host, with_bus)
    raise PortsTaken(f"no {count} neighbouring ports are free in {FIRST_PORT}..{LAST_PORT}")


def _lease_range(first: int, count: int, host: str, with_bus: bool) -> PortRange:
    locks: list[int] = []
    try:
        for port in range(first, first + count):
            lock = _lock(port)
            if lock is not None:
                locks.append(lock)
            if lock is None or not is_free(host, port):
                is_airplay = sys.platform == "darwin" and port in _AIRPLAY_PORTS
                raise PortsTaken(f"port {port} is in use{', probably by AirPlay Receiver' if is_airplay else ''}")
            if with_bus and not is_free(host, port + BUS_PORT_OFFSET):
                raise PortsTaken(f"port {port + BUS_PORT_OFFSET}, the bus port of {port}, is in use")
    except OSError:
        PortRange(first, locks).release()
        raise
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
    """Return whether a server could listen on a port without sharing it.

    Binding is not proof enough, because macOS lets 127.0.0.1:7000 be bound while AirPlay listens on *:7000. So if a
    wildcard address is in use, a connection decides. It is the last resort and has a timeout, because in WSL's mirrored
    networking a closed port does not answer.
    """
    if not 0 < port <= 65_535 or _bind_error(host, port):
        return False
    if all(_bind_error(wildcard, port) != errno.EADDRINUSE for wildcard in _WILDCARDS):
        return True
    try:
        socket.create_connection((host, port), _CONNECT_TIMEOUT_S).close()
    except OSError:
        return True
    return False


def _bind_error(host: str, port: int) -> int | None:
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host, port))
    except OSError as failure:
        if failure.errno == errno.EMFILE:  # This says nothing about the port.
            raise
        return failure.errno
    return None
