"""The objects behind descriptors: their common part, pipes and epoll sets."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.simulation.system.process import SimulatedProcess

READ: Final = 1
WRITE: Final = 4
BROKEN: Final = 16
"""The numbers are those of epoll, which reports BROKEN whether or not it was asked for."""


def os_error(code: int) -> OSError:
    """Return the exception of a system call that fails with this code."""
    return OSError(code, os.strerror(code))


class Descriptor:
    """An open object of the kernel. Its methods never block: they raise BlockingIOError instead."""

    def __init__(self) -> None:
        self.users = 0
        """The number of descriptors that name this object, in all processes."""
        self.is_blocking = True
        self.watchers: dict[object, Callable[[], None]] = {}
        """The functions to call when the events may have changed, by their owners."""

    def events(self) -> int:
        return READ | WRITE

    def notify(self) -> None:
        for watcher in list(self.watchers.values()):
            watcher()

    def read(self, size: int) -> bytes:
        raise os_error(errno.EBADF)

    def write(self, data: bytes) -> int:
        raise os_error(errno.EBADF)

    def close(self) -> None:
        """React to the end of the last descriptor."""


class Console(Descriptor):
    """Standard output and standard error."""

    def __init__(self) -> None:
        super().__init__()
        self.text = bytearray()

    def write(self, data: bytes) -> int:
        self.text += data
        return len(data)


class PipeEnd(Descriptor):
    """One end of a pipe, which has room for any amount."""

    def __init__(self, other: PipeEnd | None = None) -> None:
        super().__init__()
        self.other = other or PipeEnd(self)
        self._received = bytearray()

    def events(self) -> int:
        return WRITE | (READ if self._received or not self.other.users else 0)

    def read(self, size: int) -> bytes:
        if not self._received and self.other.users:
            raise os_error(errno.EAGAIN)
        data = bytes(self._received[:size])
        del self._received[:size]
        return data

    def write(self, data: bytes) -> int:
        if not self.other.users:
            raise os_error(errno.EPIPE)
        self.other._received += data
        self.other.notify()
        return len(data)

    def close(self) -> None:
        self.other.notify()


class Epoll(Descriptor):
    """An epoll set, with the methods of ``select.epoll``. It reports a descriptor as long as that is ready."""

    def __init__(self, process: SimulatedProcess) -> None:
        super().__init__()
        self._process = process
        self._fd = process.add(self)
        self._members: dict[int, tuple[Descriptor, int]] = {}
        self._touched: dict[int, None] = {}
        """The descriptors that may be ready, in the order in which they became so."""

    def fileno(self) -> int:
        return self._fd

    def register(self, fd: int, mask: int, /) -> None:
        if fd in self._members and self._members[fd][0].users:
            raise os_error(errno.EEXIST)
        member = self._process.get(fd)
        member.watchers[self] = lambda: self._touch(fd)
        self._members[fd] = member, mask
        self._touch(fd)

    def modify(self, fd: int, mask: int, /) -> None:
        self._members[fd] = self._member(fd), mask
        self._touch(fd)

    def unregister(self, fd: int, /) -> None:
        del self._member(fd).watchers[self]
        del self._members[fd]
        self._touched.pop(fd, None)

    def _member(self, fd: int) -> Descriptor:
        member = self._process.get(fd)
        if fd not in self._members or self._members[fd][0] is not member:
            raise os_error(errno.ENOENT)
        return member

    def _touch(self, fd: int) -> None:
        if fd in self._members:
            self._touched[fd] = None
            self.notify()

    def _ready(self) -> list[tuple[int, int]]:
        ready = []
        for fd in list(self._touched):
            member, mask = self._members[fd]
            if member.users and (events := member.events() & (mask | BROKEN)):
                ready.append((fd, events))
            else:
                del self._touched[fd]
        return ready

    def events(self) -> int:
        return READ if self._ready() else 0

    def poll(self, timeout_s: float, limit: int, /) -> list[tuple[int, int]]:
        """Return the ready descriptors at once. The node passes a timeout only to save CPU time."""
        self._process.spin()
        return self._ready()[:limit]

    def close(self) -> None:
        if self.users:
            self._process.close(self._fd)
