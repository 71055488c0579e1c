"""Estimates the disk space for the next RDB save or AOF rewrite. Safety snapshots leave that much free.

The data in memory is an upper bound, but can be ten times too large. So the estimate begins with the last file.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from cluster.machine import MACHINE

if TYPE_CHECKING:
    from cluster.node.server import Server


def next_file_bytes(memory_bytes: int, last_file_bytes: int, last_memory_bytes: int) -> int:
    """Return the size of the last file and a quarter more, plus all that the data has grown in memory since."""
    return min(memory_bytes, last_file_bytes * 5 // 4 + max(memory_bytes - last_memory_bytes, 0))


class DiskReserve:
    """The size of the last file that had one server's whole data set, and the size of that data in memory."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._last = (0, 0)
        self._snapshot = self._base_bytes = 0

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
            self.note_file(aof.current_size)

    def needed_bytes(self) -> int:
        """Return the disk space needed for the next file."""
        return next_file_bytes(self._server.keyspace.table_bytes(), *self._last)
