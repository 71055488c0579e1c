"""Records the last position that a member has synced, so that its next start can tell what a short AOF has lost.

The append-only file cannot tell that itself: a power cut during a write leaves the same bytes as a later truncation.
The member therefore overwrites ``nodes.conf.synced`` after each sync, and before it acknowledges that position.

The record is a lower bound. It is exact after a crash of the process. A power cut can leave an earlier one, because a
second sync for each commit would double its latency. Only the first record of a process in a shard is synced.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING

from cluster.base.files.atomic_files import sync_directory
from cluster.base.machine import MACHINE
from cluster.extensions.durability.records import NO_POSITION, LogIntegrity
from cluster.store.recovery import sidecars

if TYPE_CHECKING:
    from cluster.extensions.durability.engine import Durability
    from cluster.node.server import Server


class SyncedRecord:
    def __init__(self, server: Server, engine: Durability) -> None:
        self._server = server
        self._engine = engine
        self._position = NO_POSITION
        self._place = ("", "")
        """The shard id and the ``dir`` for which a record is on disk."""
        self._descriptor = -1
        self._has_failed = False

    def _find_base(self) -> str:
        settings = self._server.settings
        return MACHINE.files.abspath(os.path.join(settings.dir, settings.cluster_config_file))

    def read(self) -> str:
        """Return the saved position in the record, or nothing."""
        return "".join(sidecars.SYNCED.read(self._find_base()))

    def note_sync(self) -> None:
        """Record the present position, which the append-only file has on disk.

        A member that may have lost writes keeps the record that proves it.
        """
        shard = self._engine.shard
        place = shard.shard_config.shard_id, self._server.settings.dir
        is_first = place != self._place
        if shard.position == self._position and not is_first:
            return
        if not shard.has_data or shard.integrity is not LogIntegrity.INTACT:
            return
        word = self._engine.files.bare_saved_position()
        is_written = self._create(word) if is_first else self._rewrite(word)
        if is_written:
            self._position, self._place = shard.position, place
        elif not self._has_failed:
            shard.log(f"cannot write {self._find_base()}{sidecars.SYNCED.suffix}, by which I detect a truncated AOF.")
        self._has_failed = not is_written

    def close(self) -> None:
        """Close the file until the next sync. Call this with each tick, and when durable writes end.

        An open file saves each commit two system calls, but would hide that the record has been deleted or replaced.
        """
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            with contextlib.suppress(OSError):
                MACHINE.files.close(descriptor)

    def _create(self, word: str) -> bool:
        """Write and sync the first record."""
        self.close()
        base = self._find_base()
        if not sidecars.SYNCED.write(base, [word], fsync=True):
            return False
        with contextlib.suppress(OSError):
            sync_directory(os.path.dirname(base))
        return True

    def _rewrite(self, word: str) -> bool:
        if self._descriptor < 0:
            try:
                self._descriptor = sidecars.SYNCED.open(self._find_base())
            except OSError:
                return False
        return sidecars.SYNCED.rewrite(self._descriptor, word.encode())
