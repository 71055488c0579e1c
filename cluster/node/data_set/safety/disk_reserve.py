"""Estimates the disk space for the next RDB save or AOF rewrite. Safety snapshots leave that much free.

The data in memory is an upper bound, but can be ten times too large. So the estimate begins with the last file.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.node.data_set.safety.directory import Room, size_of
from cluster.store.persistence.aof_base_writer import temporary_names
from cluster.store.persistence.child import ChildKind
from cluster.store.persistence.snapshot import temp_file_name

if TYPE_CHECKING:
    from cluster.node.server import Server

CLEANUP_MS: Final = 2000
"""The time allowed for the background deletion of the files that an AOF rewrite has replaced."""


def next_file_bytes(memory_bytes: int, last_file_bytes: int, last_memory_bytes: int) -> int:
    """Return the size of the last file and a quarter more, plus all that the data has grown in memory since."""
    return min(memory_bytes, last_file_bytes * 5 // 4 + max(memory_bytes - last_memory_bytes, 0))


class DiskReserve:
    """The size of the last file that had one server's whole data set, and the size of that data in memory."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._last = (0, 0)
        self._snapshot = self._base_bytes = self._cleanup_end_ms = 0

    def note_file(self, size_bytes: int) -> None:
        """Note the size of a file that has the present data set."""
        self._last = size_bytes, self._server.keyspace.table_bytes()

    def refresh(self) -> None:
        """Note a snapshot or a rewrite that has ended since the last call."""
        saving, aof = self._server.saving, self._server.aof
        if saving.saver.file_on_disk != self._snapshot:
            self._snapshot = saving.saver.file_on_disk
            with contextlib.suppress(OSError):
                self.note_file(MACHINE.files.stat(saving.path()).st_size)
        if aof.rewrite_base_size != self._base_bytes:
            self._base_bytes = aof.rewrite_base_size
            self._cleanup_end_ms = clock.monotonic_ms() + CLEANUP_MS
            self.note_file(aof.current_size)

    def room(self) -> Room:
        """Return the free disk space, and how much of it the data files need. Raises OSError.

        A running save is already using the reserve. If 70 MB were free for a file of 40 MB, only 30 MB are left near
        its end, but nothing more is needed either.
        """
        server = self._server
        free_bytes = MACHINE.files.free_bytes(server.settings.dir)
        next_bytes = next_file_bytes(server.keyspace.table_bytes(), *self._last)
        child = server.saving.saver.child
        if child is not None and child.kind in (ChildKind.RDB_DISK, ChildKind.AOF):
            names = (temp_file_name(child.pid), *temporary_names(child.pid))
            written = sum(size_of(os.path.join(server.settings.dir, name)) for name in names)
            # Without a temporary file, the child is just starting or has finished.
            return Room(free_bytes, max(next_bytes - written, 0) if written else 0, is_saving=True)
        # A full sync needs no reserve, because it makes room when one of its writes fails.
        if server.replication.state.transfer is not None or clock.monotonic_ms() < self._cleanup_end_ms:
            return Room(free_bytes, is_saving=True)
        return Room(free_bytes, next_bytes)
