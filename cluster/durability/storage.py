"""Tracks how far a member's append-only file can be trusted after a restart (``LogIntegrity``).

The level is saved in nodes.conf and determines what the member's vote proves. It drops as soon as the settings weaken,
and is saved before the next acknowledgement. It rises only once a complete file contains a position from this process.
Otherwise a crash just after ``CONFIG SET appendonly yes`` could leave a stale file that nodes.conf trusts.

Unless the level is LOST, a member acknowledges only what is in its file. A full sync does not lower the level, so the
member waits for its new file.

After ``CONFIG SET dir``, the next start may use either directory, and the file in the former one becomes stale. So
nodes.conf then also names the directory to which the level applies, and a start in any other one trusts no file.
"""

from __future__ import annotations

import os
import zlib

from cluster.durability.records import LogIntegrity
from cluster.durability.shard import Shard
from cluster.gossip.state import Todo
from cluster.settings import Settings


def _configured(settings: Settings) -> LogIntegrity:
    if not settings.appendonly:
        return LogIntegrity.LOST
    is_synced = settings.appendfsync == "always" and not settings.no_appendfsync_on_rewrite
    return LogIntegrity.INTACT if is_synced else LogIntegrity.WRITTEN


def _checksum(directory: str) -> str:
    return f"{zlib.crc32(os.fsencode(directory)):08x}"


class Storage:
    """Maintains ``shard.storage``. Create it after the shard has read nodes.conf."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._directory = shard.ctx.settings.dir
        self._moved_to = ""
        """The checksum of ``dir`` if this process has changed it."""
        if shard.is_active and shard.ctx.state.durable_directory not in ("", _checksum(self._directory)):
            shard.log("CONFIG SET dir had moved my files to another directory, so those here may be outdated.")
            shard.storage = LogIntegrity.LOST
            shard.save()
        self._proven = shard.storage if shard.is_active else LogIntegrity.INTACT
        """The highest log integrity that this member may claim, whatever its settings say."""

    def follow_settings(self) -> None:
        """Set the log integrity to what both the settings and the file allow."""
        shard, state = self._shard, self._shard.ctx.state
        self._proven = min(self._proven, _configured(shard.ctx.settings))
        if self._proven is not shard.storage or self._moved_to != state.durable_directory:
            shard.storage, state.durable_directory = self._proven, self._moved_to
            shard.save()

    def follow_directory(self) -> None:
        """If ``dir`` has changed, stop trusting the file until it is complete in the new directory."""
        if (directory := self._shard.ctx.settings.dir) != self._directory:
            self._directory, self._moved_to = directory, _checksum(directory)
            self._proven = LogIntegrity.LOST

    def file_switched(self) -> None:
        """Stop trusting the file, which is stale because an operator has changed ``appendonly``."""
        self._proven = LogIntegrity.LOST

    def file_truncated(self) -> None:
        """Trust the loaded file like one that was not synced. Its lost end may have had acknowledged writes."""
        if self._shard.is_active and self._proven is LogIntegrity.INTACT:
            self._proven = self._shard.storage = LogIntegrity.WRITTEN
            self._shard.save()

    def note_disk(self, failing_files: str) -> bool:
        """Take the names of the files that cannot be written. Return True if they have changed."""
        shard, state = self._shard, self._shard.ctx.state
        if failing_files == state.failing_files:
            return False
        state.failing_files = failing_files
        if failing_files:
            shard.log(f"my disk is failing ({failing_files}). I do not stand for election until it works again.")
        elif shard.is_active:
            shard.log("my disk works again.")
        shard.ctx.todo(Todo.ANNOUNCE)
        return True

    def note_file(self, file: LogIntegrity) -> bool:
        """Take the state of the file after the write of an event-loop iteration.

        Return whether it allows an acknowledgement.

        ``file`` is LOST if the file is off, incomplete, behind or outside ``dir``, and INTACT if all of it is synced.
        """
        self._proven = max(self._proven, file)
        return file is not LogIntegrity.LOST or self._shard.storage is LogIntegrity.LOST
