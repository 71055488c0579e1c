"""The part of ``select.kqueue`` that trio and ``selectors`` use, implemented with epoll.

It keeps these differences from epoll: reading and writing are separate events, a hang-up appears only as one of
those, and a forked child cannot use its parent's queue.
"""

from __future__ import annotations

import errno
import os
import select
from typing import Any

READ, WRITE = -1, -2
ADD, DELETE, ONESHOT = 0x1, 0x2, 0x10
_MASKS = {READ: select.POLLIN, WRITE: select.POLLOUT}


class Kevent:
    def __init__(self, ident: Any, filter: int = READ, flags: int = ADD) -> None:
        self.ident = ident.fileno() if hasattr(ident, "fileno") else ident
        self.filter = filter
        self.flags = flags


class Kqueue:
    def __init__(self) -> None:
        self._owner = os.getpid()
        self._epoll = select.epoll()
        self._watched: dict[int, dict[int, Kevent]] = {}

    def fileno(self) -> int:
        return self._epoll.fileno()

    def close(self) -> None:
        self._epoll.close()

    def control(self, changes: list[Kevent] | None, max_events: int, timeout: float | None = None) -> list[Kevent]:
        if os.getpid() != self._owner:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        for change in changes or []:
            if change.flags & DELETE:
                self._delete(change)
            else:
                self._watch(change.ident, {**self._events_of(change.ident), change.filter: change})
        if not max_events:
            return []
        ready = [
            event
            for descriptor, mask in self._epoll.poll(timeout, max_events)
            for event in self._watched.get(descriptor, {}).values()
            if mask & (_MASKS[event.filter] | select.POLLHUP | select.POLLERR)
        ][:max_events]
        for event in ready:
            if event.flags & ONESHOT:
                self._delete(event)
        return ready

    def _delete(self, event: Kevent) -> None:
        events = self._events_of(event.ident)
        if events.pop(event.filter, None) is None:
            raise OSError(errno.ENOENT, os.strerror(errno.ENOENT))
        self._watch(event.ident, events)

    def _events_of(self, descriptor: int) -> dict[int, Kevent]:
        """Return the events of a descriptor, which has none if it was closed after they were added."""
        if events := self._watched.get(descriptor):
            try:
                self._watch(descriptor, events)
            except OSError:
                del self._watched[descriptor]
        return self._watched.get(descriptor, {})

    def _watch(self, descriptor: int, events: dict[int, Kevent]) -> None:
        if events:
            update = self._epoll.modify if descriptor in self._watched else self._epoll.register
            update(descriptor, sum(_MASKS[direction] for direction in events))
            self._watched[descriptor] = events
        else:
            self._epoll.unregister(descriptor)
            del self._watched[descriptor]


def install() -> None:
    """Add kqueue to ``select``. ``selectors`` and trio look for it when they are imported."""
    select.kqueue, select.kevent = Kqueue, Kevent
    select.KQ_FILTER_READ, select.KQ_FILTER_WRITE = READ, WRITE
    select.KQ_EV_ADD, select.KQ_EV_DELETE, select.KQ_EV_ONESHOT = ADD, DELETE, ONESHOT
