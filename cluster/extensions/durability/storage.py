"""Tracks whether a member's append-only file can be trusted after a restart (``LogIntegrity``).

A member acknowledges only what is synced in a complete append-only file, and only once nodes.conf says that it has one.
The next start then loads that file, even with ``appendonly no`` in the configuration. Until then it loads what the
configuration names, because a file from an earlier time could be older than the snapshot.

A full sync does not lower the level, because the member keeps its old file and waits for the new one.
"""

from __future__ import annotations

import os
import zlib

from cluster.extensions.durability.records import LogIntegrity
from cluster.extensions.durability.shard import Shard
from cluster.gossip.state import Todo


class Storage:
    """Maintains ``shard.storage``. Create it after the shard has read nodes.conf."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._first_directory = self._directory()
        # If dir was changed before the node joined, the former nodes.conf names the directory that has the file.
        moved_to, shard.ctx.state.durable_directory = shard.ctx.state.durable_directory, ""
        if shard.is_active and moved_to not in ("", self._first_directory):
            shard.log("CONFIG SET dir had moved my files to another directory, so those here may be outdated.")
            self._set(LogIntegrity.LOST)

    @property
    def has_file(self) -> bool:
        """True if this member's append-only file has been complete since it has last acknowledged anything."""
        return self._shard.is_active and self._shard.storage is not LogIntegrity.LOST

    def _directory(self) -> str:
        return f"{zlib.crc32(os.fsencode(self._shard.ctx.settings.dir)):08x}"

    def _set(self, level: LogIntegrity) -> None:
        self._shard.storage = level
        self._shard.save()

    def file_truncated(self) -> None:
        """Trust the loaded file like one that was not synced. Its lost end may have had acknowledged writes."""
        if self.has_file:
            self._set(LogIntegrity.WRITTEN)

    def file_synced(self) -> bool:
        """Record that a complete file has this process's position on disk. Return True if nodes.conf must say so."""
        is_new = self._shard.is_active and self._shard.storage is not LogIntegrity.INTACT
        if is_new:
            if self._directory() != self._first_directory:
                self._shard.ctx.state.durable_directory = self._directory()
            self._set(LogIntegrity.INTACT)
        return is_new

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
