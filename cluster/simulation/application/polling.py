"""The modules ``select`` and ``selectors`` for an application. They wait for simulated sockets only."""

from __future__ import annotations

import contextlib
import errno
import selectors
from collections.abc import Callable, Iterable
from typing import Any, Final

from cluster.simulation.application.names import Patches, around, instead
from cluster.simulation.application.scheduling import ApplicationThread, caller
from cluster.simulation.application.sockets import descriptor_of
from cluster.simulation.system.descriptors import BROKEN, READ, WRITE, os_error

_INVALID: Final = 32
"""POLLNVAL. READ, WRITE and BROKEN have the numbers of ``poll`` too."""


def _number_of(file: Any) -> int:
    fd = file if isinstance(file, int) else int(file.fileno())
    if fd < 0:
        raise ValueError(f"file descriptor cannot be a negative integer ({fd})")
    return fd


def _wait(masks: dict[int, int], seconds: float | None) -> list[tuple[int, int]]:
    """Return the descriptors that have one of their events, with these events."""
    thread = caller()
    if thread is None:
        raise os_error(errno.EBADF)
    members = [(fd, descriptor_of(thread, fd), mask | BROKEN) for fd, mask in masks.items()]
    found: list[tuple[int, int]] = []

    def check() -> bool:
        for fd, member, mask in members:
            if events := member.events() & mask if member is not None and member.users else _INVALID:
                found.append((fd, events))
        return bool(found)

    thread.wait(check, seconds, [member for _, member, _ in members if member is not None])
    return found


class Poll:
    """The object of ``select.poll``."""

    def __init__(self) -> None:
        self._masks: dict[int, int] = {}

    def register(self, fd: Any, eventmask: int = READ | WRITE) -> None:
        self._masks[_number_of(fd)] = eventmask

    def modify(self, fd: Any, eventmask: int) -> None:
        if _number_of(fd) not in self._masks:
            raise os_error(errno.ENOENT)
        self.register(fd, eventmask)

    def unregister(self, fd: Any) -> None:
        del self._masks[_number_of(fd)]

    def poll(self, timeout: float | None = None) -> list[tuple[int, int]]:
        return _wait(self._masks, None if timeout is None or timeout < 0 else timeout / 1000)


class Epoll(Poll, contextlib.AbstractContextManager["Epoll"]):
    """The object of ``select.epoll``. It reports a descriptor as long as that is ready, and forgets a closed one."""

    def unregister(self, fd: Any) -> None:
        if self._masks.pop(_number_of(fd), None) is None:
            raise os_error(errno.ENOENT)

    def poll(self, timeout: float | None = None, maxevents: int = -1) -> list[tuple[int, int]]:
        found = _wait(self._masks, None if timeout is None or timeout < 0 else timeout)
        for fd, events in found:
            if events == _INVALID:
                del self._masks[fd]
        return [pair for pair in found if pair[1] != _INVALID][: maxevents if maxevents > 0 else None]

    def close(self) -> None:
        self._masks.clear()

    def __exit__(self, *_failure: object) -> None:
        self.close()


class Selector(selectors.PollSelector):
    """The default selector on every system."""

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        return super().select(timeout and timeout - 1e-10)  # It rounds up, and a difference of times is inexact.


def _select(
    _thread: ApplicationThread,
    readers: Iterable[Any],
    writers: Iterable[Any],
    _others: object,
    timeout: float | None = None,
) -> tuple[list[Any], list[Any], list[Any]]:
    wanted = [(file, _number_of(file), mask) for files, mask in ((readers, READ), (writers, WRITE)) for file in files]
    masks: dict[int, int] = {}
    for _, fd, mask in wanted:
        masks[fd] = masks.get(fd, 0) | mask
    found = dict(_wait(masks, timeout))
    if _INVALID in found.values():
        raise os_error(errno.EBADF)
    ready = [(file, mask) for file, fd, mask in wanted if found.get(fd, 0) & (mask | BROKEN)]
    return [file for file, mask in ready if mask == READ], [file for file, mask in ready if mask == WRITE], []


def _start_selector(_thread: ApplicationThread, real: Callable[[object], None], selector: Any) -> None:
    if type(selector) is selectors.DefaultSelector:
        selector.__class__ = Selector  # type: ignore[assignment]
        Selector.__init__(selector)
    else:
        real(selector)


PATCHES: Final[Patches] = {
    "select:select": instead(_select),
    "select:poll": instead(lambda _thread: Poll()),
    "select:epoll": instead(lambda _thread, *_args, **_options: Epoll()),
    "selectors:DefaultSelector.__init__": around(_start_selector),
}
