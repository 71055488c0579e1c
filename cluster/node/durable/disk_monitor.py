"""Reports a member's failing files to the durability engine, and rewrites them when the disk recovers.

An append-only file error lasts until a complete file accepts writes again. After a failed fsync nothing more is written
to the same files, because a power failure could keep a later saved position and lose the writes before it.
"""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING, Final

from cluster.store.persistence.aof_adapter import AofState

if TYPE_CHECKING:
    from cluster.extensions.durability.engine import Durability
    from cluster.node.server import Server

UNWRITTEN_BYTES_MAX: Final = 1 << 20
"""The most that waits in memory for a file that takes no writes. A replica's stream would fill the memory."""


class DiskMonitor:
    def __init__(self, server: Server, engine: Durability) -> None:
        self._server = server
        self._engine = engine
        self.file_error = 0
        """The number of the error of the append-only file, also while a new file replaces it; otherwise 0."""
        self._old_failures = 0
        """The failed rewrites from the time when the node needed no new file. They say nothing about the next one."""

    def check(self) -> None:
        """Examine the files. Call this with each tick, and after a failed write before any reply leaves."""
        server, saver, is_active = self._server, self._server.saving.saver, self._engine.shard.is_active
        assert server.bus is not None
        if (error := self._find_file_error() if is_active else 0) != self.file_error:
            self.file_error = error
            server.conditions.refresh()
        failing = {"aof": error, "rdb": saver.writes_must_be_refused, "nodes.conf": server.bus.cannot_save}
        if self._engine.storage.note_disk(",".join([name for name in failing if failing[name] and is_active])):
            server.reactor.request_flush()
        if error and server.aof.is_beyond_retries(UNWRITTEN_BYTES_MAX):
            server.aof_adapter.start_anew()
        if is_active and saver.writes_must_be_refused and saver.child is None:
            saver.schedule_save()  # The next save point can be an hour away.

    def _find_file_error(self) -> int:
        aof = self._server.aof
        if aof.write_error or aof.state is AofState.ON or not self._server.settings.appendonly:
            self._old_failures = aof.rewrites.failures
            return aof.write_error
        has_failed = not aof.rewrites.last_ok and aof.rewrites.failures > self._old_failures
        return self.file_error or (errno.EIO if has_failed else 0)
