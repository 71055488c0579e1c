"""Tracks how far a member's append-only file can be trusted after a restart (``LogIntegrity``).

The level is saved in nodes.conf and determines what the member's vote proves. It drops as soon as the settings weaken,
and is saved before the next acknowledgement. It rises only once a complete file contains a position from this process.
Otherwise a crash just after ``CONFIG SET appendonly yes`` could leave a stale file that nodes.conf trusts.

Unless the level is LOST, a member acknowledges only what is in its file. A full sync does not lower the level, so the
member waits for its new file.
"""

from __future__ import annotations

from cluster.durability.records import LogIntegrity
from cluster.durability.shard import Shard
from cluster.gossip.state import Todo
from cluster.settings import Settings


def _configured(settings: Settings) -> LogIntegrity:
    if not settings.appendonly:
        return LogIntegrity.LOST
    is_synced = settings.appendfsync == "always" and not settings.no_appendfsync_on_rewrite
    return LogIntegrity.INTACT if is_synced else LogIntegrity.WRITTEN


class Storage:
    """Maintains ``shard.storage``. Create it after the shard has read nodes.conf."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._proven = shard.storage if shard.is_active else LogIntegrity.INTACT
        """The highest log integrity that this member may claim, whatever its settings say."""
        self._directory: str | None = shard.ctx.settings.dir
        """The ``dir`` of the start. None after a change: the next start may find nodes.conf without the file."""

    def follow_settings(self) -> None:
        """Set the log integrity to what both the settings and the file allow."""
        shard = self._shard
        if self._directory not in (None, shard.ctx.settings.dir):
            self._directory = None
            shard.log("dir has changed. Until its next start, this node is treated as having no append-only file.")
        self._proven = (
            LogIntegrity.LOST if self._directory is None else min(self._proven, _configured(shard.ctx.settings))
        )
        if self._proven is not shard.storage:
            shard.storage = self._proven
            shard.save()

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

        ``file`` is LOST if the file is off, incomplete or behind, and INTACT if all of it is synced.
        """
        self._proven = max(self._proven, file)
        return file is not LogIntegrity.LOST or self._shard.storage is LogIntegrity.LOST
