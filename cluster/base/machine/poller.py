"""Pollers for sockets: epoll on Linux, the platform's selector elsewhere.

Each has one file descriptor that a trio task can wait for, and a non-blocking ``poll``.
"""

from __future__ import annotations

import selectors
from functools import partial
from typing import Final, Protocol

from cluster.base import system
from cluster.base.machine import MACHINE

READ: Final = 1
WRITE: Final = 4
"""The numbers are EPOLLIN and EPOLLOUT, so that epoll's answers need no translation."""
SHORTEST_WAIT_S: Final = 0.001
"""The shortest time for which epoll can wait."""


class Poller(Protocol):
    """The interface of a poller, as the reactor uses it."""

    def fileno(self) -> int: ...

    def register(self, fd: int, mask: int) -> None: ...

    def modify(self, fd: int, mask: int) -> None:
        """Wait for other events. With a mask of 0, epoll waits for none; a selector still waits for READ."""
        ...

    def unregister(self, fd: int) -> None: ...

    def poll(self, timeout: float, maxevents: int) -> list[tuple[int, int]]:
        """Return (fd, mask) of the ready sockets; any bit beyond READ and WRITE means an error or a hang-up."""
        ...

    def close(self) -> None: ...


class EpollPoller:
    """A poller that uses epoll."""

    def __init__(self, epoll: system.Epoll) -> None:
        self.fileno = epoll.fileno
        self.register = epoll.register
        self.modify = epoll.modify
        self.unregister = epoll.unregister
        self.poll = partial(MACHINE.network.ready_sockets, epoll)
        self.close = epoll.close


class SelectorPoller:
    """A poller that uses the platform's best selector, such as kqueue."""

    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()

    def fileno(self) -> int:
        return self._selector.fileno()

    def register(self, fd: int, mask: int) -> None:
        self._selector.register(fd, _to_selector(mask))

    def modify(self, fd: int, mask: int) -> None:
        self._selector.modify(fd, _to_selector(mask or READ))

    def unregister(self, fd: int) -> None:
        self._selector.unregister(fd)

    def poll(self, timeout: float, maxevents: int) -> list[tuple[int, int]]:
        ready = self._selector.select(timeout)
        return [
            (key.fd, (READ if events & selectors.EVENT_READ else 0) | (WRITE if events & selectors.EVENT_WRITE else 0))
            for key, events in ready[:maxevents]
        ]

    def close(self) -> None:
        self._selector.close()


def _to_selector(mask: int) -> int:
    return (selectors.EVENT_READ if mask & READ else 0) | (selectors.EVENT_WRITE if mask & WRITE else 0)


def new_poller() -> Poller:
    """Create the best poller of this platform."""
    epoll = MACHINE.network.new_epoll()
    return SelectorPoller() if epoll is None else EpollPoller(epoll)
