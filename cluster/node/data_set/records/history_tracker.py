"""Tracks the replication history of this node's data set (store/replication/history.py), and persists it.

A snapshot has its replication history in an auxiliary field. Those of other servers have only a replication ID and
offset.

The append-only file stays as Redis writes it. The sidecar record ``<appendfilename>.origin`` beside
it names the replication history of the file at some size. The cron renews the record, and a shutdown leaves an exact
one. After a crash, the file's further bytes tell about how much further the stream has gone. If the file is shorter
than recorded, the checkpoints in the record's second line give bounds (aof_checkpoints.py).

    <CRC-32> <fingerprint of the base> <size of all files> <replication history>
    <CRC-32 of both lines> <size>:<unstreamed bytes>:<offset>:<offset of the last write> ...

The record is fsynced only when it is created, and after a rewrite or a truncation, which void the former one. If it is
missing, damaged or of other files, the replication history is empty.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import zlib
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from cluster.base.files.atomic_files import sync_directory
from cluster.base.machine import MACHINE
from cluster.gossip.nodes import ClusterHealth
from cluster.node.data_set.records.aof_checkpoints import (
    Checkpoint,
    add_checkpoint,
    bounds_after_loss,
    parse_checkpoints,
)
from cluster.node.data_set.records.file_digests import aof_paths, aof_sidecar_base
from cluster.store.persistence.aof_adapter import AofState
from cluster.store.persistence.snapshot import HISTORY_FIELD
from cluster.store.recovery import sidecars
from cluster.store.replication.history import (
    SLACK_BYTES,
    STREAM_BYTES_PER_FILE_BYTE,
    ReplicationHistory,
    Span,
    parse_history,
    with_ancestor,
)

if TYPE_CHECKING:
    from cluster.node.server import Server

_CHECKSUM_BYTES: Final = 8


def history_of_snapshot(aux: Mapping[bytes, bytes]) -> ReplicationHistory:
    """Return the replication history that the auxiliary fields of a snapshot name."""
    if HISTORY_FIELD in aux:
        return parse_history(aux[HISTORY_FIELD].decode("latin-1"))
    replid, offset = (aux.get(name, b"").decode("latin-1") for name in (b"repl-id", b"repl-offset"))
    return parse_history(f"{replid}:{offset}:{offset} {replid}:{offset}:{offset}")


class HistoryTracker:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._stream = server.replication.state
        self.loaded = ReplicationHistory()
        self._loaded_version: tuple[int, int] | None = None
        self._branch: Span | None = None
        self._synced_position: Span | None = None
        self._synced_version: tuple[int, int] | None = None
        self._lacks_record = False
        self._recorded: tuple[object, ...] = ()
        self._base: tuple[str, str] = ("", "")
        """The name of the base of the append-only file, and its fingerprint."""
        self._checkpoints: list[Checkpoint] = []
        self._checkpoints_of = ("", 0)
        """The replication id and the data set to which the checkpoints belong."""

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
        stream.ancestors = with_ancestor(position, stream.ancestors)
        return position

    def branch(self, position: Span | None = None) -> Span:
        """Move the loaded data to a new position, by default that of this master's new stream, and return it.

        A restore thereby counts as a write. The replicas with the data that it undoes have diverged, and are not ahead,
        even if the master restarts once more before they return.
        """
        stream = self._stream
        self._branch = position or Span.exactly(stream.replid, stream.master_repl_offset)
        self._loaded_version, self._synced_version, self._recorded = self.version, None, ()
        stream.ancestors = with_ancestor(self._branch, stream.ancestors)
        return self._branch

    def leave_branch(self) -> None:
        """Return to the position of the files, because this node becomes a replica. It has no write to lose."""
        self._branch, self._recorded = None, ()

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
        self._start_from(history_of_snapshot(aux))

    def aof_loaded(self) -> None:
        """Take the replication history of the append-only file that the start has loaded."""
        repl_history = self.read_record(renews=True)
        self._lacks_record = not repl_history.ancestors and self._server.loader.is_replica()
        self._start_from(repl_history)

    def _start_from(self, repl_history: ReplicationHistory) -> None:
        self.loaded, self._loaded_version = repl_history, self.version
        self._stream.ancestors = repl_history.ancestors

    def synced(self, position: Span | None, ancestors: tuple[Span, ...]) -> None:
        """Take the replication history of a full sync's snapshot. Its position holds until the next write.

        Suppose that master A restarts, syncs replica B under its new id, and crashes before its files name that id.
        If B reported the point of the sync as its position, it would seem to be ahead, and A would refill for nothing.
        """
        self._stream.ancestors = ancestors
        self._synced_position, self._synced_version = position, self.version

    def forget(self) -> None:
        """Forget the replication history, because the node erases the data set and takes no other in its place."""
        self._loaded_version = self._synced_version = None
        self._stream.ancestors = ()

    # The record beside the append-only file -----------------------------------------------------------------

    def record(self, *, fsync: bool = False) -> None:
        """Renew the record if the append-only file has the whole data set. A failure costs only evidence."""
        aof, stream = self._server.aof, self._stream
        is_in_a_command = self._server.loader.is_loading or self._server.scripting.is_busy
        if aof.state is not AofState.ON or aof.buffer_bytes or is_in_a_command:
            return
        if self._server.replication.feed.backlog is None and not stream.ancestors:
            return
        # The heartbeats of a durable shard move the offset all the time, but its members all know the last write.
        offset = stream.last_write.offset if stream.rules.is_durable else stream.master_repl_offset
        fingerprint = (aof.directory.manifest.base, aof.current_size, stream.replid, offset)
        if fingerprint == self._recorded or not (repl_history := str(self.present())):
            return
        self._add_checkpoint()
        with contextlib.suppress(OSError):
            words = self._base_fingerprint(), self._aof_bytes(), repl_history
            checkpoints = " ".join(map(str, self._checkpoints))
            path = aof_sidecar_base(self._server)
            is_new = not MACHINE.files.exists(path + sidecars.ORIGIN.suffix)
            if sidecars.ORIGIN.write(path, words, appendix=checkpoints, fsync=fsync or is_new):
                self._recorded = fingerprint
                if is_new:  # Without the record, a master would not refill after a power cut.
                    sync_directory(os.path.dirname(path))

    def _add_checkpoint(self) -> None:
        aof, stream = self._server.aof, self._stream
        is_counted = self._server.replication.feed.backlog is not None and not stream.rules.is_durable
        if not is_counted or self._checkpoints_of != (stream.replid, stream.data_set_number):
            self._checkpoints, self._checkpoints_of = [], (stream.replid, stream.data_set_number)
        if is_counted:
            offsets = stream.master_repl_offset, stream.last_write.offset
            add_checkpoint(self._checkpoints, Checkpoint(aof.fed_bytes, aof.unstreamed_bytes, *offsets))

    def read_record(self, *, renews: bool) -> ReplicationHistory:
        """Return the replication history of the file. ``renews``: replace a record that names more than it has."""
        path = aof_sidecar_base(self._server)
        try:
            base, size, *words = sidecars.ORIGIN.read(path)
            if base != self._base_fingerprint():
                return ReplicationHistory()
            recorded, grown_bytes = parse_history(" ".join(words)), self._aof_bytes() - int(size)
            if not grown_bytes or not recorded.ancestors:
                return recorded
            if grown_bytes > 0:
                return _after_growth(recorded, grown_bytes)
            checkpoints = parse_checkpoints(sidecars.ORIGIN.read_appendix(path))
            truncated = _after_truncation(recorded, -grown_bytes, checkpoints)
            if renews:  # After a power cut, new writes would count as the lost ones whose place they take.
                sidecars.ORIGIN.write(path, (base, int(size) + grown_bytes, truncated), fsync=True)
            return truncated
        except (OSError, ValueError):
            return ReplicationHistory()

    def _aof_bytes(self) -> int:
        return sum(MACHINE.files.stat(path).st_size for path in aof_paths(self._server))

    def _base_fingerprint(self) -> str:
        """Return a fingerprint that changes with the base file, also if an operator replaces it. Raises OSError."""
        directory = self._server.aof.directory
        base = directory.manifest.base
        if base is None:
            return "-"
        if self._base[0] != base.name:
            with MACHINE.files.open_file(directory.path(base.name), "rb") as file:
                size = file.seek(0, os.SEEK_END)
                file.seek(max(size - _CHECKSUM_BYTES, 0))
                self._base = base.name, f"{zlib.crc32(os.fsencode(base.name)):08x}-{size}-{file.read().hex()}"
        return self._base[1]


def _after_growth(recorded: ReplicationHistory, grown_bytes: int) -> ReplicationHistory:
    """Return the replication history of an append-only file that is longer than its record says."""
    latest, *earlier = recorded.ancestors
    span = latest._replace(reach=latest.reach + grown_bytes * STREAM_BYTES_PER_FILE_BYTE + SLACK_BYTES)
    return ReplicationHistory(None if recorded.position is None else span, (span, *earlier))


def _after_truncation(
    recorded: ReplicationHistory, lost_bytes: int, checkpoints: list[Checkpoint]
) -> ReplicationHistory:
    """Return the same for a shorter file. Without a checkpoint before its end, it may end in any of its histories."""
    latest, *earlier = recorded.ancestors
    lower, upper = bounds_after_loss(checkpoints, lost_bytes) if checkpoints else (0, latest.reach - lost_bytes)
    reach, last_write = upper + SLACK_BYTES, recorded.position
    if last_write is not None and last_write.replid == latest.replid and last_write.reach > lower:
        reach = min(reach, last_write.reach - 1)  # The file lacks at least the end of that write.
    span = Span(latest.replid, lower, max(reach, 0))
    ancestors = (span, *earlier) if lower else (span,)
    return ReplicationHistory(None if recorded.position is None else span.as_truncated_position, ancestors)
