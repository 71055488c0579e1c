"""Finds out whether several running servers have the same configuration file.

Compose files often mount one ``sentinel.conf`` into three containers. Redis cannot replace a mounted file, so each
Sentinel has a new id at each start. Hashslot overwrites such a file in place. If all three then read the same
``sentinel myid``, they would ignore each other's messages as their own, and never fail over.

Every server therefore holds a shared lock on its file. One that cannot get the exclusive lock is not alone: it adopts
no id, and from then on never writes the file in place. Where locks fail or exclude nobody, as on some network
file systems, a server cannot tell. It then behaves as Redis does: it adopts the id, but never writes in place.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterator
from typing import Final

from cluster.base import clock, system
from cluster.base.machine import MACHINE

_ATTEMPTS: Final = 100
_PAUSE_S: Final = 0.02
"""Another server has the exclusive lock only while it writes the file."""


class FileLock:
    """This process's lock on its configuration file. Without :meth:`acquire`, it locks nothing."""

    def __init__(self) -> None:
        self.is_shared = False
        """True once another server has been found. It may be stopped now, but can return to the same file."""
        self._descriptor: int | None = None

    def acquire(self, path: str) -> None:
        """Lock the file that is now at ``path``. Call this before reading it."""
        for _ in range(_ATTEMPTS):
            if not MACHINE.files.isfile(path):
                return  # A pipe can be read only once.
            try:
                descriptor = _open(path)
            except OSError:
                return
            self._hold(descriptor)
            self.is_shared |= not _lock(descriptor, is_shared=False)
            if _lock(descriptor, is_shared=True) and _is_at(descriptor, path):
                return
            clock.stand_still(_PAUSE_S)

    def release(self) -> None:
        self._hold(None)

    @contextlib.contextmanager
    def moving_to(self, temporary: str) -> Iterator[None]:
        """Lock ``temporary`` while the caller renames it to the file's name, and keep that lock if this succeeds."""
        if self._descriptor is None:
            yield
            return
        descriptor = _open(temporary)
        try:
            _lock(descriptor, is_shared=True)
            yield
        except BaseException:
            MACHINE.files.close(descriptor)
            raise
        self._hold(descriptor)

    @contextlib.contextmanager
    def exclusive(self, path: str) -> Iterator[None]:
        """Keep other servers from reading the file during a write in place. Raises OSError if it may be shared."""
        if self._descriptor is not None and not _is_at(self._descriptor, path):
            self.acquire(path)  # An editor has replaced the file.
        descriptor = self._descriptor
        if descriptor is None:
            yield
            return
        try:
            self.is_shared = self.is_shared or not _lock(descriptor, is_shared=False)
            if self.is_shared:
                raise OSError(errno.EBUSY, "The file is shared with another server. Give each one its own copy")
            if not _is_locked(path):
                raise OSError(errno.ENOLCK, "The file cannot be replaced, and its file system has no working locks")
            yield
        finally:
            _lock(descriptor, is_shared=True)  # Even a failed conversion gives up the former lock.

    def _hold(self, descriptor: int | None) -> None:
        former, self._descriptor = self._descriptor, descriptor
        if former is not None:
            MACHINE.files.close(former)


def _open(path: str) -> int:
    """Open a file, if possible also for writing, which NFS requires for an exclusive lock."""
    try:
        return MACHINE.files.open(path, os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return MACHINE.files.open(path, os.O_RDONLY | os.O_CLOEXEC)


def _is_locked(path: str) -> bool:
    """Return whether a server that starts now, on any machine, would be refused its shared lock."""
    descriptor = _open(path)
    try:
        is_local = system.has_local_locks(MACHINE.files.fstat(descriptor).st_dev)
        return not is_local and not _lock(descriptor, is_shared=True)
    finally:
        MACHINE.files.close(descriptor)


def _lock(descriptor: int, *, is_shared: bool) -> bool:
    """Return False if another process's lock is in the way."""
    try:
        MACHINE.files.lock(descriptor, is_shared=is_shared)
    except OSError as failure:
        return not isinstance(failure, BlockingIOError)
    return True


def _is_at(descriptor: int, path: str) -> bool:
    try:
        return os.path.samestat(MACHINE.files.fstat(descriptor), MACHINE.files.stat(path))
    except OSError:
        return False
