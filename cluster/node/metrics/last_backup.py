"""The time of the last complete backup, as ``redis-cluster-cli backup`` tells it with ``REPLCONF BACKUP DONE``.

A file beside the snapshot keeps it over restarts. A failure to read or write that file costs only the time.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.errors import reason_of
from cluster.base.machine import MACHINE

if TYPE_CHECKING:
    from cluster.node.server import Server

SUFFIX: Final = ".last-backup"
_FLAGS: Final = os.O_NONBLOCK | os.O_NOFOLLOW  # A named pipe would block.


class LastBackup:
    """One node's knowledge of the last backup."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.unix_s = 0
        with (
            contextlib.suppress(OSError, ValueError, TypeError),
            MACHINE.files.open_file(MACHINE.files.open(self._path(), os.O_RDONLY | _FLAGS), "rb") as file,
        ):
            self.unix_s = int(file.read(12))

    def _path(self) -> str:
        return self._server.saving.path() + SUFFIX

    def note(self) -> None:
        """Note that a backup is complete now."""
        self.unix_s = clock.system_unix_ms() // 1000
        try:
            descriptor = MACHINE.files.open(self._path(), os.O_WRONLY | os.O_CREAT | _FLAGS, 0o644)
            with MACHINE.files.open_file(descriptor, "wb") as file:
                file.write(b"%d\n" % self.unix_s)
                file.truncate()
        except OSError as failure:
            self._server.log.warning(f"Cannot save the time of the backup to {self._path()}: {reason_of(failure)}")
