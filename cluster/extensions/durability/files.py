"""Stores a member's log position in its data files and in full-sync snapshots, and restores it from them.

A saved position is one word: ``shard:term:index:integrity``, followed by resume points
(store/replication/resume_points.py). The data before it contains every write up to that position, and perhaps later
ones. Resume points describe the data exactly, so they are valid only if no command follows.

Only a position that the member has appended to its own append-only file can count as intact, because a snapshot may be
an old backup. Up to Hashslot 0.8, a member could run without that file, and named its last snapshot at a shutdown.

A position never moves back: a member keeps its old append-only file until its new data has a position.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.extensions.durability.commits import Commits
from cluster.extensions.durability.records import (
    NO_POSITION,
    LogIntegrity,
    Position,
    format_shard_config,
    parse_shard_config,
)
from cluster.extensions.durability.shard import Shard
from cluster.store.replication.resume_points import ResumePoint

_NUMBER: Final = r"(\d{1,18})"
_POINT: Final = rf"([0-9a-f]{{40}}):{_NUMBER}"
_SAVED_POSITION: Final = re.compile(rf"(\w+):{_NUMBER}:{_NUMBER}:([012])(?::{_POINT}:{_POINT}:{_NUMBER})?", re.ASCII)
_WITH_CLUSTER: Final = "all:"
"""The prefix of ``Shard.shutdown_record`` after a cluster-wide shutdown."""


class SavedPositions:
    """The writer and the reader of one member's saved positions."""

    def __init__(self, shard: Shard, commits: Commits) -> None:
        self._shard = shard
        self._commits = commits
        self._replication = shard.replication
        self._stream = shard.replication.state
        self._saved_position = ""
        self._cache_key: tuple[object, ...] = ()
        self.spare_saved_position = ""
        """The position of a file whose load has failed a command. A start with other settings may load it whole."""

    # -- writing --------------------------------------------------------------------------------------

    def saved_position(self) -> str:
        """Return the word for the append-only file, or nothing without a position. Heartbeats do not change it."""
        shard, stream = self._shard, self._stream
        if not shard.has_data:
            return ""
        cache_key = (
            shard.shard_config.shard_id,
            shard.position,
            shard.integrity,
            shard.storage,
            stream.replid,
            stream.last_write,
        )
        if cache_key != self._cache_key:
            self._saved_position, self._cache_key = self._format(shard.storage), cache_key
        return self._saved_position

    def base_saved_position(self) -> str:
        """Return the word for the base of an append-only file, or nothing."""
        return self._format(min(self._shard.storage, LogIntegrity.WRITTEN))

    def snapshot_saved_position(self) -> str:
        """Return the saved position and the shard configuration for a snapshot, or nothing."""
        if not self._shard.has_data:
            return ""
        return f"{self._format(LogIntegrity.LOST)} {format_shard_config(self._shard.shard_config)}"

    def bare_saved_position(self, storage: LogIntegrity = LogIntegrity.INTACT) -> str:
        """Return the word without resume points."""
        shard = self._shard
        term, index = shard.position
        return f"{shard.shard_config.shard_id}:{term}:{index}:{int(min(shard.integrity, storage))}"

    def _format(self, storage: LogIntegrity) -> str:
        shard, stream = self._shard, self._stream
        if not shard.has_data:
            return ""
        head = self.bare_saved_position(storage)
        info = self._replication.full_sync.save_info()
        if info is None:
            return head
        first = stream.last_write
        present = ResumePoint(info.replid, info.offset, info.stream_database)
        replid, offset, database = stream.resume_points.later(info.offset) or present
        return f"{head}:{first.replid}:{first.offset}:{replid}:{offset}:{database}"

    def process_ends(self, *, with_cluster: bool) -> None:
        """Note the position of the files with which this process ends, so that the next start recognises a backup.

        After a disk error or during a full sync, the files can be behind the data set, but have all that this node has
        acknowledged. ``with_cluster``: all other nodes stop too.
        """
        shard = self._shard
        if shard.position != NO_POSITION:
            term, index = shard.stored_position
            saved_position = f"{shard.shard_config.shard_id}:{term}:{index}:{int(LogIntegrity.WRITTEN)}"
            shard.shutdown_record = f"{_WITH_CLUSTER if with_cluster else ''}={saved_position}"
            shard.save()

    @property
    def keeps_old_file(self) -> bool:
        """True while the data set has no position, and the old append-only file may have one."""
        return not self._shard.has_data and self._shard.position != NO_POSITION

    # -- reading --------------------------------------------------------------------------------------

    def has_lost_end(self, saved_position: str, synced_position: str, *, is_torn: bool) -> bool:
        """Return whether the loaded file may lack writes that this member has synced, and so may have acknowledged.

        ``synced_position`` is from the record of the last sync. Suppose that it is 3-41, and B's file ends with half a
        command. If that follows 3-41, a crash has interrupted a write that B has never acknowledged, and B votes as
        usual, like a Raft server that drops a torn last entry. If the file ends before 3-41, even between two commands,
        B's vote could elect C without a write that A and B have committed.

        Without a record, as after an upgrade from Hashslot 0.9, any torn file may have lost such a write.
        """
        synced, found = self._parse(synced_position), self._parse(saved_position.partition(" ")[0])
        if synced is None or found is None:
            return is_torn
        if found[0] < synced[0]:
            self._shard.log("my files end before my last sync, so I may lack writes that I have acknowledged.")
        return found[0] < synced[0]

    def data_loaded(
        self, saved_position: str, snapshot_name: str, now_ms: int, *, is_exact: bool, has_gap: bool = False
    ) -> None:
        """Take position and history from the last saved position of the files that this process has loaded.

        ``is_exact``: no command has followed the saved position. ``has_gap``: a command has failed, so the data set
        gets no position. The effects wait in the replication engine.
        """
        shard, storage = self._shard, self._shard.storage
        if not shard.is_active:
            return
        name, _, last_saved_position = shard.shutdown_record.removeprefix(_WITH_CLUSTER).partition("=")
        if snapshot_name and name == snapshot_name:
            saved_position, storage = last_saved_position, LogIntegrity.WRITTEN
        elif snapshot_name:
            storage = LogIntegrity.LOST
        shard.returned_ms = now_ms if shard.shutdown_record.startswith(_WITH_CLUSTER) else 0
        shard.shutdown_record = ""  # The snapshot is outdated with the next acknowledgement.
        shard.save()
        if (found := self._parse(saved_position.partition(" ")[0])) is None:
            return
        position, integrity, resume_points = found
        if (last := self._parse(last_saved_position)) is not None and position < last[0]:
            shard.log("my files are older than my last shutdown, so I may lack writes that I have acknowledged.")
            storage = LogIntegrity.LOST
        if has_gap:
            self.spare_saved_position = (
                f"{shard.shard_config.shard_id}:{position[0]}:{position[1]}:{int(min(integrity, storage))}"
            )
            return
        shard.integrity, shard.stored_position = min(integrity, storage), position
        self._take_position(position)
        if resume_points is not None and is_exact:
            self._replication.role.resume(*resume_points, now_ms, as_replica=shard.ctx.state.myself.is_replica)

    def snapshot_received(self, text: str, now_ms: int) -> None:
        """Take the position from the master's snapshot, directly after its load.

        ``text`` is its saved position, if any.

        A snapshot can be older than a log marker that this member has acknowledged. The member then waits for the
        answer to its greeting. Its log integrity stays as it is, because a previous process may have acknowledged more.
        """
        shard, stream = self._shard, self._stream
        saved_position, _, shard_config_text = text.partition(" ")
        if not shard.is_active or (found := self._parse(saved_position)) is None:
            return
        try:
            shard_config = parse_shard_config(shard_config_text)
        except ValueError:
            return
        position, _integrity, resume_points = found
        if resume_points is not None and resume_points[1][:2] == (stream.replid, stream.master_repl_offset):
            stream.resume_points.restore(resume_points[0], stream.master_repl_offset, None)
        if position < shard.position or shard_config.shard_id != shard.shard_config.shard_id:
            return
        shard.ctx.now_ms = now_ms
        shard.is_confirmed_by_master = False
        self._commits.forget_markers()
        self._take_position(position)
        shard.adopt(shard_config)

    def _take_position(self, position: Position) -> None:
        shard = self._shard
        shard.position, shard.data_set = position, self._stream.data_set_number
        shard.enter_term(position[0])

    def _parse(
        self, saved_position: str
    ) -> tuple[Position, LogIntegrity, tuple[ResumePoint, ResumePoint] | None] | None:
        """Return the parts of a saved position of this shard, or None."""
        match = _SAVED_POSITION.fullmatch(saved_position)
        if match is None or match[1] != self._shard.shard_config.shard_id:
            return None
        resume_points = None
        if match[5] and int(match[9]) < self._replication.settings.databases:
            resume_points = ResumePoint(match[5], int(match[6])), ResumePoint(match[7], int(match[8]), int(match[9]))
        return (int(match[2]), int(match[3])), LogIntegrity(int(match[4])), resume_points
