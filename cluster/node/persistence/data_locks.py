"""Keeps two nodes of a cluster from writing the same data file, after which each would load the other's keys.

A save replaces its file, so the locks are on empty files beside the data. A node locks the file from which it restarts
exclusively: the append-only file if that is on, and otherwise, with save points, the snapshot. Any other node takes a
shared lock on the snapshot, because a full sync or SAVE can write it. Nodes without persistence can therefore share a
directory, and so can those with an append-only file each. A node without persistence restarts from a snapshot that a
client has requested, so it needs the exclusive lock from then on.

A directory that is read-only, or has no locks, does not prevent a start.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.base.errors import ConfigError
from cluster.base.files.atomic_files import DATA_FILE_MODE
from cluster.base.machine import MACHINE

if TYPE_CHECKING:
    from cluster.base.settings import Settings

DIRECTIVES: Final = ("dir", "dbfilename", "save", "appendonly")
"""The directives that CONFIG SET can change, and that decide which files are locked."""
_SUFFIX: Final = ".lock"


class _Lock(NamedTuple):
    path: str
    is_shared: bool
    file: str
    directive: str


class DataLocks:
    """The locks of one server."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._held: dict[_Lock, int] = {}
        """The descriptor of each lock."""
        self._is_snapshot_requested = self._reads_aof = False

    def update(self) -> None:
        """Lock the files that the settings name. Raises ConfigError, and then keeps the former locks."""
        self._switch(self._wanted(owns_snapshot=self._restarts_from_snapshot()))

    def claim_snapshot(self) -> None:
        """Prepare for a save that a client has requested. Raises ConfigError if another node could overwrite it."""
        if not self._settings.appendonly:
            self._switch(self._wanted(owns_snapshot=True))
            self._is_snapshot_requested = True

    def claim_aof(self) -> None:
        """Prepare to load the append-only file although it is off. Raises ConfigError if another node writes it."""
        self._reads_aof = True
        self.update()

    def release_aof(self) -> None:
        self._reads_aof = False
        self.update()

    def is_snapshot_shared(self) -> bool:
        """Return whether another running node has the same snapshot file."""
        try:
            self._switch(self._wanted(owns_snapshot=True))
            self.update()
        except ConfigError:
            return True
        return False

    def release(self) -> None:
        self._hold([])

    def _restarts_from_snapshot(self) -> bool:
        return not self._settings.appendonly and (bool(self._settings.save) or self._is_snapshot_requested)

    def _switch(self, wanted: list[_Lock]) -> None:
        former = list(self._held)
        try:
            self._hold(wanted)
        except ConfigError:
            with contextlib.suppress(ConfigError):
                self._hold(former)
            raise

    def _wanted(self, *, owns_snapshot: bool) -> list[_Lock]:
        settings = self._settings
        if not settings.cluster_enabled:
            return []
        snapshot = os.path.join(settings.dir, settings.dbfilename)
        locks = [_Lock(snapshot + _SUFFIX, not owns_snapshot, snapshot, "dbfilename")]
        if settings.appendonly or self._reads_aof:
            directory, name = os.path.join(settings.dir, settings.appenddirname), settings.appendfilename
            locks.append(_Lock(f"{directory}.{name}{_SUFFIX}", False, os.path.join(directory, name), "appendfilename"))
        return locks

    def _hold(self, locks: list[_Lock]) -> None:
        for lock in [lock for lock in self._held if lock not in locks]:
            MACHINE.files.close(self._held.pop(lock))
        for lock in locks:
            if lock not in self._held and (descriptor := _acquire(lock)) is not None:
                self._held[lock] = descriptor


def _acquire(lock: _Lock) -> int | None:
    """Return the descriptor that holds a lock, or None if there are no locks. Raises ConfigError if it is taken."""
    try:
        descriptor = MACHINE.files.open(lock.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, DATA_FILE_MODE)
    except OSError:
        return None
    try:
        MACHINE.files.lock(descriptor, is_shared=lock.is_shared)
    except OSError as failure:
        MACHINE.files.close(descriptor)
        if not isinstance(failure, BlockingIOError):
            return None
        raise ConfigError(
            f"The data file {lock.file} is already used by another node, and each would overwrite the other's keys. "
            f"Give each node its own dir or {lock.directive}."
        ) from None
    return descriptor
