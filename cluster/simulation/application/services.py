"""Connects the application to the real local services that a test has named, such as a database or an HTTP stub.

Virtual time stands still while a service works, so its speed does not affect the run. A service that stays silent may
be waiting for another instance, for example for a row lock, so after ``PATIENCE_S`` the simulation continues. It then
runs no faster than real time for a while, so that a slow reply does not cause a false timeout.
"""

from __future__ import annotations

import _socket
import contextlib
import errno
import select
import socket
import ssl
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, TypeVar

from cluster.simulation.application.scheduling import call_unpatched
from cluster.simulation.system.descriptors import READ, WRITE, Descriptor
from cluster.simulation.system.network import LOOPBACK, Control, Endpoint
from cluster.simulation.system.scheduler import Scheduler

PATIENCE_S = 0.5
POLL_MS: Final = 10
_PACED_REQUEST_MS: Final = 10_000
_PACED_REPLY_MS: Final = 100
"""How long virtual time is held to real time after a request, and after a reply that may be incomplete."""
_GAP_S: Final = 0.005
"""Parts of a reply that follow each other within this time arrive together."""
_TIMEOUT_S: Final = 10
_Result = TypeVar("_Result")


class Services:
    def __init__(self) -> None:
        self.addresses: set[int | str] = set()
        """Ports of localhost, and paths of Unix sockets."""
        self.cleanup = contextlib.ExitStack()
        """Closes the real connections after the run."""
        self._connector = self.cleanup.enter_context(ThreadPoolExecutor(1))

    def add(self, address: int | str) -> None:
        """Allow a service. The test's thread calls this, so the connector thread inherits no seccomp filter."""
        self.addresses.add(address)
        self.connect(bool)

    def connect(self, call: Callable[[], _Result]) -> _Result:
        """Run a function that opens a real connection, which the threads of an instance cannot do."""
        return call_unpatched(lambda: self._connector.submit(call).result())

    def has_path(self, path: str) -> bool:
        """Return whether a Unix socket is allowed. PostgreSQL's port also stands for its socket."""
        return any(path == each or path.endswith(f"/.s.PGSQL.{each}") for each in self.addresses)

    def has_socket(self, fd: int) -> bool:
        """Return whether a real descriptor is either end of a connection to a service."""
        with contextlib.suppress(OSError, ValueError), borrowed_socket(fd) as sock:
            return self._has_address(sock.getsockname()) or self._has_address(sock.getpeername())
        return False

    def _has_address(self, address: Any) -> bool:
        if isinstance(address, tuple):
            return address[0].removeprefix("::ffff:") in (LOOPBACK, "::1") and address[1] in self.addresses
        return self.has_path(str(address))


@contextlib.contextmanager
def borrowed_socket(fd: int) -> Iterator[_socket.socket]:
    """Provide a socket object for a real descriptor, which stays open."""
    sock = call_unpatched(_socket.socket, fileno=fd)
    try:
        yield sock
    finally:
        sock.detach()


def real_events(fd: int, mask: int, seconds: float) -> int:
    """Wait in real time for a real descriptor, and return its events."""
    poll = call_unpatched(select.poll)
    poll.register(fd, mask)
    return sum(events for _, events in poll.poll(seconds * 1000))


class RealDescriptor(Descriptor):
    """A real connection to a service, for the duration of one ``select`` or ``poll``."""

    def __init__(self, fd: int, scheduler: Scheduler) -> None:
        super().__init__()
        self._fd, self._scheduler, self.users = fd, scheduler, 1

    def events(self) -> int:
        self._scheduler.after(POLL_MS, self.notify)
        return real_events(self._fd, READ, 0.001) | real_events(self._fd, WRITE, 0)


class Relay:
    """Connects a simulated socket to a service, and copies data in both directions. Raises OSError if it is down."""

    def __init__(self, services: Services, end: Endpoint, address: int | str) -> None:
        self.real = services.connect(lambda: _connect(address))
        services.cleanup.callback(self._close)
        self._scheduler = end.host.scheduler
        self._near, self._far = end, Endpoint(end.host)
        end.peer, self._far.peer = self._far, end
        self._far.address = LOOPBACK, address if isinstance(address, int) else 0
        self._far.watchers[self] = lambda: call_unpatched(self._forward)
        self._is_reply_due = False
        self._paced_until_ms = self._scheduler.now_ms + _PACED_REPLY_MS
        self._scheduler.after(POLL_MS, self._poll)

    def await_data(self) -> None:
        """Wait in real time on behalf of a blocking read, unless the reply is about to be collected anyway."""
        if not self._is_reply_due and not self._near.events() & READ:
            self._collect_reply()

    def _forward(self) -> None:
        far = self._far
        try:
            if far.received:
                self.real.settimeout(_TIMEOUT_S)
                self.real.sendall(far.read(len(far.received)))
                if not self._is_reply_due:
                    self._is_reply_due = True
                    self._scheduler.after(1, self._collect_reply)
            if self._near.is_gone:
                self._close()
            elif far.has_input_ended:
                self.real.shutdown(socket.SHUT_WR)
        except OSError:
            self._near.fail(errno.ECONNRESET)
            self._close()

    def _collect_reply(self) -> None:
        self._is_reply_due, self._paced_until_ms = False, self._scheduler.now_ms + _PACED_REQUEST_MS
        call_unpatched(self._receive, PATIENCE_S)

    def _poll(self) -> None:
        if self._near.is_gone:
            self._close()
        elif self.real.fileno() >= 0:
            self._scheduler.after(POLL_MS, self._poll)
            if not self._is_reply_due:
                is_paced = self._near.watchers and self._scheduler.now_ms < self._paced_until_ms
                call_unpatched(self._receive, POLL_MS / 1000 if is_paced else 0)

    def _receive(self, seconds: float) -> None:
        try:
            while self.real.fileno() >= 0 and self._far.events() & WRITE:
                self.real.settimeout(seconds)
                if data := self.real.recv(1 << 16):
                    self._far.write(data)
                    seconds, self._paced_until_ms = _GAP_S, self._scheduler.now_ms + _PACED_REPLY_MS
                else:
                    self._far.end_output()
                    self._close()
        except (TimeoutError, BlockingIOError, ssl.SSLWantReadError):
            pass
        except OSError:
            self._far.end_output(Control.RESET)
            self._close()

    def _close(self) -> None:
        self.real.close()


def _connect(address: int | str) -> socket.socket:
    if isinstance(address, int):
        sock = socket.create_connection(("localhost", address), _TIMEOUT_S)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return sock
    with socket.socket(socket.AF_UNIX) as sock:
        sock.connect(address)
        return sock.dup()
