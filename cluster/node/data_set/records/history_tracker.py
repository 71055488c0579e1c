"""Tracks the replication history of this node's data set (store/replication/history.py), and persists it.

A snapshot has it in an auxiliary field, and the append-only file in its marks (store/persistence/aof_marks.py). Both
also name the master from which a replica's data has come.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING

from cluster.gossip.nodes import ClusterHealth
from cluster.node.data_set.records import old_aof_record
from cluster.node.data_set.records.file_digests import aof_paths
from cluster.store.persistence.aof_marks import Position
from cluster.store.persistence.aof_position import base_fingerprint, position_of_snapshot, read_position
from cluster.store.replication.history import ReplicationHistory, Span, with_ancestor

if TYPE_CHECKING:
    from cluster.node.server import Server


def history_of_snapshot(aux: Mapping[bytes, bytes]) -> ReplicationHistory:
    """Return the replication history that the auxiliary fields of a snapshot name."""
    return position_of_snapshot(aux).history


class HistoryTracker:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._stream = server.replication.state
        self.loaded = ReplicationHistory()
        self._loaded_version: tuple[int, int] | None = None
        self._branch: Span | None = None
        self._synced_position: Span | None = None
        self._synced_version: tuple[int, int] | None = None
        self._lacks_record = self._is_recorded = False

    @property
    def version(self) -> tuple[int, int]:
        """A value that changes whenever the data set does, except by expiry and eviction."""
        return self._stream.data_set_number, self.change_count

    @property
    def change_count(self) -> int:
        """The number of changes to keys, whether saved or not."""
        return self._server.saving.saver.saved_changes + self._server.keyspace.dirty

    @property
    def is_as_loaded(self) -> bool:
        """True while the data set is the one that the start has loaded."""
        return self.version == self._loaded_version

    def present(self) -> ReplicationHistory:
        """Return the replication history of the data set.

        Its position is the earliest known one, because most nodes have that.
        """
        stream = self._stream
        position = (self._branch or self.loaded.position) if self.is_as_loaded else None
        if self.version == self._synced_version:
            position = self._synced_position
        if self._server.replication.feed.backlog is None:
            if not self.is_as_loaded and self.change_count:
                position = self._note_unreplicated_writes()
            return ReplicationHistory(position, stream.ancestors)
        replid, offset, _database = stream.last_write
        if replid == stream.replid and offset < stream.second_repl_offset:
            replid = stream.replid2
        latest = Span.exactly(stream.replid, stream.master_repl_offset)
        return ReplicationHistory(position or Span.exactly(replid, offset), with_ancestor(latest, stream.ancestors))

    def within_a_write(self) -> ReplicationHistory:
        """Return the history of a snapshot that FLUSHALL or a transaction saves before it enters the stream."""
        stream = self._stream
        if self._server.replication.feed.backlog is None:
            position = self._note_unreplicated_writes()
        else:  # A replica applies the whole unit or nothing, so the first byte stands for it.
            position = Span.exactly(stream.replid, stream.master_repl_offset + 1)
        return ReplicationHistory(position, with_ancestor(position, stream.ancestors))

    def _note_unreplicated_writes(self) -> Span:
        """Return a position for writes that no stream has counted: their number, under an id of their own.

        Later replicas inherit it, and can so prove that they are ahead of a snapshot from before their first sync.
        """
        stream, (data_set, changes) = self._stream, self.version
        name = f"{self._server.run_id} {stream.replid} {data_set}".encode()
        position = Span.exactly(hashlib.blake2b(name, digest_size=20).hexdigest(), changes)
        stream.add_ancestor(position)
        return position

    def branch(self, position: Span | None = None) -> Span:
        """Move the loaded data to a new position, by default that of this master's new stream, and return it.

        A restore thereby counts as a write. The replicas with the data that it undoes have diverged, and are not ahead,
        even if the master restarts once more before they return.
        """
        stream = self._stream
        self._branch = position or Span.exactly(stream.replid, stream.master_repl_offset)
        self._loaded_version, self._synced_version = self.version, None
        self._server.aof.marks.invalidate()
        stream.add_ancestor(self._branch)
        return self._branch

    def resume_branch(self, position: Span) -> None:
        """Move the loaded data to the position that :meth:`branch` has given to it in an earlier process.

        A replica learns of that position only from a full sync. Suppose that master A starts on a backup, and restarts
        before replica B, which has the same data, has connected. If B continued from the offset of the snapshot, it
        would seem to have diverged at A's next crash, and A would not refill from it.
        """
        self.branch(position)
        if not self._server.loader.is_replica():
            self._stream.clear_replication_id2()

    def leave_branch(self) -> None:
        """Return to the position of the files, because this node becomes a replica. It has no write to lose."""
        self._branch = None
        self._server.aof.marks.invalidate()

    @property
    def is_replica_without_record(self) -> bool:
        """True while a replica has the data of an append-only file of Redis or of an earlier release."""
        return self._lacks_record and self.is_as_loaded

    def note_housekeeping(self, changes: int) -> None:
        """Note ledger entries, updates of shared libraries, or deletions of keys that have migrated away.

        A master that starts from old files repeats these before it serves. Its successor has already made the same
        changes, so the loaded data keeps its position; otherwise it would seem to have writes that the successor lacks.
        """
        cluster = self._server.cluster
        if self._loaded_version is not None and cluster is not None and cluster.health is not ClusterHealth.OK:
            self._loaded_version = self._loaded_version[0], self._loaded_version[1] + changes

    def snapshot_loaded(self, aux: Mapping[bytes, bytes]) -> None:
        """Take the replication history of the snapshot that the start has loaded."""
        self._start_from(position_of_snapshot(aux))

    def aof_loaded(self) -> None:
        """Take the replication history of the append-only file that the start has loaded."""
        position = self.position_of_aof
        self._lacks_record = not position.history.ancestors and self._server.loader.is_replica()
        self._start_from(position)

    def _start_from(self, position: Position) -> None:
        self.loaded, self._loaded_version = position.history, self.version
        self._stream.adopt_ancestors(position.history.ancestors)
        self._stream.adopt_data_source(position.data_source if self._server.loader.is_replica() else "")

    def synced(self, position: Span | None, ancestors: tuple[Span, ...]) -> None:
        """Take the replication history of a full sync's snapshot. Its position holds until the next write.

        Suppose that master A restarts, syncs replica B under its new id, and crashes before its files name that id.
        If B reported the point of the sync as its position, it would seem to be ahead, and A would refill for nothing.
        """
        self._stream.adopt_ancestors(ancestors)
        self._synced_position, self._synced_version = position, self.version

    def forget(self) -> None:
        """Forget the replication history, because the node erases the data set and takes no other in its place."""
        self._loaded_version = self._synced_version = None
        self._stream.adopt_ancestors(())
        self._server.aof.marks.invalidate()

    # The append-only file -----------------------------------------------------------------------------------

    @cached_property
    def position_of_aof(self) -> Position:
        """What the append-only file has said at the start. It is read once."""
        server = self._server
        with contextlib.suppress(OSError):  # The load reports it.
            position = read_position(aof_paths(server), base_fingerprint(server.aof.directory))
            server.aof.marks.file_was_read(position)
            return position if position.history.ancestors else Position(old_aof_record.read(server))
        return Position()

    def for_heading(self) -> tuple[ReplicationHistory, bool]:
        """Return the history for the file, and whether its position is that of a load or a sync, which expiry keeps.

        A server that was never replicated or backed up has none, so that its file stays as Redis writes it.
        """
        self._is_recorded |= self._server.replication.feed.backlog is not None or bool(self.loaded.ancestors)
        history = self.present() if self._is_recorded else ReplicationHistory()
        return history, self.version in (self._loaded_version, self._synced_version)

    def for_backup(self) -> ReplicationHistory:
        """Return the history, and keep it in the file. By that, ``backup --keep`` knows the server after a restart."""
        self._is_recorded = True
        self._server.aof.marks.invalidate()
        self.tick()
        return self.present()

    def note_start(self) -> None:
        """Put the position into the append-only file before a client sees the data."""
        self._server.aof.write_heading()
        if self._server.settings.appendonly:
            old_aof_record.remove(self._server)

    def tick(self) -> None:
        """Put a new history or data source into the append-only file, without waiting for a command."""
        server = self._server
        is_in_a_command = server.loader.is_loading or server.scripting.is_busy
        # During a sync, the kernel may block a write.
        if server.aof.marks.is_outdated and not (is_in_a_command or server.aof.sync_in_progress):
            server.aof.write_heading()
