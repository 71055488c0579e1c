"""Tells a node's own data files from those that an operator has put in their place, by their content.

The node keeps a record with the digest of its latest snapshot and, while it is shut down, that of its append-only file.
In cluster mode the record is ``nodes.conf.files``, so that it stays when the data files are replaced. A standalone
server writes ``<dbfilename>.files``, and only once it replicates or has an append-only file beside its snapshot.

A crash can come between a save and the update of the record. Each snapshot therefore names the process that saved it
and a serial number. If the record names save 7, then save 8 of the same process is the node's own, and save 6 is a
backup. So an existing record needs no fsync after a save. A running master also records how far its append-only file
is fsynced, because no crash leaves a shorter one.

A copy of the node's own files, or of its whole directory, counts as its own. To restore such a copy, an operator writes
``restore`` to the record. The record's inodes and modification times only serve to warn one who has forgotten that.
"""

from __future__ import annotations

import contextlib
import enum
import os
import zlib
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from cluster.base.files.atomic_files import remove_quietly, sync_directory
from cluster.base.machine import MACHINE
from cluster.gossip.state import Backup
from cluster.node.data_set.records.file_digests import NO_CONTENT, aof_paths, content_digest
from cluster.node.data_set.records.history_tracker import history_of_snapshot
from cluster.store.persistence.aof_adapter import AofState
from cluster.store.persistence.aof_position import read_aof_head
from cluster.store.persistence.snapshot import SAVE_FIELD
from cluster.store.persistence.snapshot_head import read_head
from cluster.store.recovery import sidecars
from cluster.store.recovery.start_plan import Source
from cluster.store.replication.data_files import NO_FILES, DataFiles, Provenance
from cluster.store.replication.history import ReplicationHistory, parse_span, with_ancestor

if TYPE_CHECKING:
    from cluster.node.server import Server

_NONE: Final = "-"


class Ending(enum.StrEnum):
    """What the last shutdown has done with the snapshot."""

    NONE = "running"
    STOPPED = "stopped"
    """It has left it as it was."""
    FINAL = "final"
    """It has saved it."""
    ROLLBACK = "rollback"
    """It was SHUTDOWN NOSAVE, the node was a master to the end, and the snapshot lacks writes."""


class FileRecord(NamedTuple):
    run_id: str = _NONE
    save_number: int = 0
    snapshot: str = NO_CONTENT
    ending: str = Ending.NONE
    branch: str = _NONE
    """The position that HistoryTracker.branch has given to the data of this snapshot."""
    aof: str = _NONE
    synced_aof_end: str = _NONE
    """A lower bound, as ``<base number>.<incr number>.<size of that incr file>``."""
    inodes: str = _NONE
    """See :meth:`OwnFiles._inodes`."""
    data_source: str = _NONE
    """The master from which this snapshot has come. A received file cannot say that itself."""


class OwnFiles:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._record = FileRecord()
        self._base = self._snapshot_path = ""
        self._is_on_disk = self._is_outdated = False
        self._is_adopted = self._has_begun_save = False
        self._has_lost_aof = self._has_earlier_save = self._was_stopped = False
        self._synced_end = self._pending_end = (0, 0, 0)
        self._pending_position = 0
        """The position of the append-only file that must be fsynced before ``_pending_end`` counts."""
        self.of_snapshot = Provenance.UNKNOWN
        """The provenance of the snapshot at startup, whether or not it was loaded."""
        self.loaded = NO_FILES
        """The files that the start has loaded."""

    # Startup ------------------------------------------------------------------------------------------------

    def before_load(self) -> None:
        """Read the record, and compare the snapshot with it."""
        server, settings = self._server, self._server.settings
        name = settings.cluster_config_file if settings.cluster_enabled else settings.dbfilename
        self._base = MACHINE.files.abspath(os.path.join(settings.dir, name))
        self._snapshot_path = server.saving.path()
        digest = content_digest([self._snapshot_path])
        if sidecars.is_restore_declared(self._base):
            self.of_snapshot, self._is_on_disk = Provenance.DECLARED, True
        elif (found := _parse(sidecars.FILES.read(self._base))) is not None:
            self._record, self._is_on_disk = found, True
            self._was_stopped = found.ending != Ending.NONE or found.aof != _NONE
            is_own = digest in (found.snapshot, NO_CONTENT) or self._is_later_save()
            self.of_snapshot = Provenance.OWN if is_own else Provenance.REPLACED
            self._has_earlier_save = not is_own and self._saves_since_record() < 0
            self._has_lost_aof = (found.aof, found.synced_aof_end) != (_NONE, _NONE) and not aof_paths(server)
        if digest != self._record.snapshot:
            self._record = self._with_snapshot(_NONE, 0, digest)

    def preview(self) -> DataFiles:
        """Describe the files that the start is about to load. They have no history if they have never had data."""
        server = self._server
        is_aof = server.data.source is Source.AOF
        paths = aof_paths(server) if is_aof else [self._snapshot_path]
        files = attrs.evolve(self._examine(is_aof=is_aof), is_empty=True, was_stopped=self._was_stopped)
        if is_aof and server.data.ignored_files.has_single_file:
            return attrs.evolve(files, provenance=Provenance.UNKNOWN)  # The single file of Redis 6.
        if not any(map(MACHINE.files.exists, paths)):
            return attrs.evolve(
                files, provenance=files.provenance if files.is_declared else Provenance.OWN, is_current=False
            )
        try:
            heads = [read_aof_head(path) if is_aof else read_head(path) for path in paths]
        except OSError:
            return attrs.evolve(files, provenance=Provenance.UNKNOWN)  # The load reports it.
        history = server.data.history_tracker.position_of_aof.history if is_aof else history_of_snapshot(heads[0].aux)
        if not is_aof and (branch := parse_span(self._record.branch)) is not None:
            history = ReplicationHistory(branch, with_ancestor(branch, history.ancestors))
        if not all(head.is_empty for head in heads):
            return attrs.evolve(files, history=history, is_empty=False)
        if history.ancestors or files.is_deliberate:
            return attrs.evolve(files, history=history)
        return attrs.evolve(files, provenance=Provenance.OWN, is_current=False, was_copied=False, was_stopped=False)

    def note_refill(self) -> None:
        """Take the files for this node's own, because a replica's data has replaced them."""
        self._record = FileRecord(snapshot=content_digest([self._snapshot_path]))
        self.of_snapshot, self._has_lost_aof = Provenance.OWN, False

    def after_load(self) -> None:
        """Describe the loaded files. A master that goes back to older data begins a new branch of its history."""
        server, tracker = self._server, self._server.data.history_tracker
        self.loaded = self._examine(is_aof=server.aof_adapter.has_loaded_aof)
        if not server.aof_adapter.has_loaded_aof and (position := parse_span(self._record.branch)) is not None:
            tracker.branch(position)
        if server.loader.is_replica() and not server.aof_adapter.has_loaded_aof and self._record.data_source != _NONE:
            server.replication.state.data_source = self._record.data_source
        # Files without a position get one too, so that a replica can later prove that it descends from them.
        if not server.loader.is_replica() and (self.loaded.is_deliberate or tracker.present().position is None):
            self._branch()

    def _examine(self, *, is_aof: bool) -> DataFiles:
        server = self._server
        content = content_digest(aof_paths(server) if is_aof else [self._snapshot_path])
        left = dict(word.split("=")[:2] for word in self._record.inodes.split(",") if "=" in word)
        return DataFiles(
            content,
            self._provenance_of_aof(content) if is_aof else self._provenance_of_snapshot(),
            is_current=content == self._record.aof if is_aof else self._record.ending == Ending.FINAL,
            was_copied=any(left.get(name, inode) != inode for name, inode in self._inodes(is_aof=is_aof).items()),
            is_aof=is_aof,
            shard_id=server.ledger_records.shard_id,
        )

    def _provenance_of_snapshot(self) -> Provenance:
        if self.of_snapshot is not Provenance.OWN or self._record.ending == Ending.FINAL:
            return self.of_snapshot
        if self._has_lost_aof:
            return Provenance.REPLACED
        return Provenance.ROLLED_BACK if self._record.ending == Ending.ROLLBACK else Provenance.OWN

    def _provenance_of_aof(self, content: str) -> Provenance:
        if self.of_snapshot in (Provenance.UNKNOWN, Provenance.DECLARED):
            return self.of_snapshot
        # An AOF that lacks only the last second may be a crash's or a backup's, but no crash undoes a save.
        came_with_backup = self._has_earlier_save and not self._was_stopped and self._record.synced_aof_end != _NONE
        is_own = self._record.aof in (_NONE, content) and not self._lacks_synced_writes() and not came_with_backup
        return Provenance.OWN if is_own else Provenance.REPLACED

    def _lacks_synced_writes(self) -> bool:
        """Return whether the AOF is older than a crash could leave it. A torn command means damage instead."""
        recorded, size, tail = self._record.synced_aof_end, 0, b""
        if recorded == _NONE or self._server.aof.was_truncated:
            return False
        if self._server.aof.directory.manifest.incrs:
            with contextlib.suppress(OSError), MACHINE.files.open_file(aof_paths(self._server)[-1], "rb") as file:
                size = file.seek(0, os.SEEK_END)
                file.seek(max(size - 2, 0))
                tail = file.read()
        return tail in (b"", b"\r\n") and (*self._aof_end()[:2], size) < tuple(map(int, recorded.split(".")))

    def _branch(self) -> None:
        server = self._server
        if server.replication.has_keys():
            position = server.data.history_tracker.branch()
            if not server.aof_adapter.has_loaded_aof:
                self._record = self._record._replace(branch=str(position))

    def adopt(self) -> None:
        """Record the loaded files as this node's own. A declared restore stays one until it has won or lost."""
        server, old = self._server, self._record
        is_undecided = server.cluster is not None and server.cluster.restart.backup is not Backup.NONE
        if self._base and not self._is_adopted and not is_undecided:
            self._is_adopted = True
            self._create(
                FileRecord(server.run_id, snapshot=old.snapshot, branch=old.branch, data_source=old.data_source)
            )

    def note_failback(self) -> None:
        """Note that this node has become the master with a backup."""
        self._branch()
        self._write(self._record, fsync=True)

    # While the node runs ------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Write the record when it becomes due, and again after a failed write."""
        self.adopt()
        if self._is_on_disk and not self._server.aof.sync_in_progress:  # During a sync, the kernel may block a write.
            self._record_progress()
        if not self._is_on_disk:  # Also if the update has just removed it. Without it, a master would not refill.
            self._create(self._record)

    def directory_changed(self) -> None:
        """Begin a record in the new ``dir``. The former one stays as a crash would leave it.

        A snapshot that is already there counts as this node's own. Otherwise a node that saves elsewhere and returns
        would take its older snapshot for a restored backup.
        """
        server, settings = self._server, self._server.settings
        name = os.path.basename(self._snapshot_path)
        self._base = os.path.join(settings.dir, settings.cluster_config_file if settings.cluster_enabled else name)
        self._snapshot_path = os.path.join(settings.dir, name)
        self._is_on_disk = MACHINE.files.exists(self._base + sidecars.FILES.suffix)
        digest = content_digest([self._snapshot_path])
        self._write(FileRecord(server.run_id, server.saving.saver.files_begun, digest), fsync=True)

    def _record_progress(self) -> None:
        server, state, end = self._server, self._server.replication.state, _NONE
        if not state.is_replica and state.rules.can_lose_data and server.replication.feed.backlog is not None:
            if server.aof.state is AofState.ON and server.aof.last_write_ok:
                end = ".".join(map(str, self._advance_synced_end()))
        if end != self._record.synced_aof_end or self._is_outdated:
            self._write(self._record._replace(synced_aof_end=end), fsync=False, is_optional=True)

    def _advance_synced_end(self) -> tuple[int, int, int]:
        aof, end = self._server.aof, self._aof_end()
        if aof.has_synced(self._pending_position):
            self._synced_end = end if aof.has_synced(aof.position) else self._pending_end
            self._pending_end, self._pending_position = end, aof.position
        return max(self._synced_end, (end[0], end[1], 0))  # The manifest is always fsynced.

    def _aof_end(self) -> tuple[int, int, int]:
        aof = self._server.aof
        base, incrs = aof.directory.manifest.base, aof.directory.manifest.incrs
        return base.number if base else 0, incrs[-1].number if incrs else 0, aof.incr_size

    def _with_snapshot(self, run_id: str, number: int, digest: str) -> FileRecord:
        return self._record._replace(
            run_id=run_id, save_number=number, snapshot=digest, ending=Ending.NONE, branch=_NONE, data_source=_NONE
        )

    def before_save(self) -> None:
        """Write the record before the first snapshot. Without one, a start would take that file for Redis's.

        A snapshot that a replica has put into a shared directory keeps its record, or it would look like a backup.
        """
        is_due = not self._is_on_disk and self._server.saving.path() == self._snapshot_path
        if is_due and not self.was_snapshot_replaced():
            self._has_begun_save = True
            self._create(self._record)

    def note_save(self, is_saved: bool) -> None:
        """Note that a save has ended. One that has failed can still have renamed its file, without an fsync.

        If the record named that file and a power cut brought the previous one back, it would look like a backup.
        """
        if not is_saved:
            try:
                sync_directory(os.path.dirname(self._snapshot_path))
            except OSError:
                return
        self.note_snapshot()

    def note_snapshot(self, *, is_received: bool = False) -> None:
        """Note that this node has received a snapshot file, or may have saved one."""
        server = self._server
        if is_received:  # In a shared directory, a later write would replace the record of the master's next save.
            self.adopt()
        if server.saving.path() == self._snapshot_path and (is_received or self._is_later_save()):
            record = self._with_snapshot(
                server.run_id, server.saving.saver.files_begun, content_digest([self._snapshot_path])
            )
            if is_received:
                record = record._replace(data_source=server.replication.state.master_address)
            if self._is_on_disk:
                self._write(record, fsync=is_received, is_optional=not is_received)
            else:
                self._create(record)

    def was_snapshot_replaced(self) -> bool:
        """Return whether another program has replaced the snapshot since the start."""
        path = self._server.saving.path()
        is_known = path != self._snapshot_path or content_digest([path]) in (self._record.snapshot, NO_CONTENT)
        return not is_known and not self._is_later_save()

    # Shutdown -----------------------------------------------------------------------------------------------

    def _can_roll_back(self) -> bool:
        """Return whether this is a master whose shard would go back in time if it restarted from its snapshot."""
        server, state = self._server, self._server.replication.state
        if state.is_replica or not state.rules.can_lose_data:
            return False
        is_outdated = server.keyspace.dirty > 0 or server.settings.appendonly
        return is_outdated and MACHINE.files.exists(self._snapshot_path)

    def process_ends(self) -> None:
        """Record how the shutdown has left the files."""
        server, record = self._server, self._record
        if server.saving.path() != self._snapshot_path:  # CONFIG SET dbfilename: the record stays as after a crash.
            return
        if server.stopping.has_saved:
            record = record._replace(ending=Ending.FINAL)
        elif not MACHINE.files.exists(self._snapshot_path):
            record = record._replace(snapshot=NO_CONTENT)
        elif server.stopping.rolls_back and self._can_roll_back():
            record = record._replace(ending=Ending.ROLLBACK)
        else:
            record = record._replace(ending=Ending.STOPPED)
        if server.settings.appendonly:
            record = record._replace(aof=content_digest(aof_paths(server)) if server.aof.last_write_ok else _NONE)
        if record != self._record or self._is_outdated:
            self._write(record, fsync=True, is_optional=record.ending == Ending.STOPPED and record.aof == _NONE)

    def current_digests(self) -> list[str]:
        """Return the digests of the files that have the data with which this node stops."""
        server = self._server
        snapshot = [content_digest([server.saving.path()])] if server.stopping.has_saved else []
        return [*snapshot, content_digest(aof_paths(server))] if server.settings.appendonly else snapshot

    # The files ----------------------------------------------------------------------------------------------

    def _is_later_save(self) -> bool:
        return self._saves_since_record() > 0

    def _saves_since_record(self) -> int:
        """Return by how many saves the snapshot is ahead of the record, or 0 if another process has saved it."""
        try:
            run_id, number = read_head(self._snapshot_path).aux.get(SAVE_FIELD, b"").decode().split()
            return int(number) - self._record.save_number if run_id == self._record.run_id else 0
        except (OSError, ValueError):
            return 0

    def _inodes(self, *, is_aof: bool) -> dict[str, str]:
        """Return checksums that a copy changes: for the record, and for the snapshot or the base of the AOF.

        Each has a name for its version of the file, so that a save which the record has missed is not compared.
        """
        server, base = self._server, self._server.aof.directory.manifest.base
        paths = {"record": self._base + sidecars.FILES.suffix}
        if not is_aof:
            paths[self._record.snapshot] = self._snapshot_path
        elif base is not None:
            paths[f"base{base.number}"] = server.aof.directory.path(base.name)
        inodes = {}
        for name, path in paths.items():
            with contextlib.suppress(OSError):
                status = MACHINE.files.stat(path)
                modified_ns = 0 if name == "record" else status.st_mtime_ns
                inodes[name] = f"{zlib.crc32(b'%d %d' % (status.st_ino, modified_ns)):x}"
        return inodes

    def _is_needed(self) -> bool:
        server = self._server
        replicates = server.replication.feed.backlog is not None or server.replication.state.is_replica
        signs = replicates, server.settings.appendonly
        has_snapshot = self._has_begun_save or self._record.snapshot != NO_CONTENT
        return self._is_on_disk or server.cluster is not None or all(signs) or (has_snapshot and any(signs))

    def _create(self, record: FileRecord) -> None:
        self._write(record, fsync=True)
        if self._is_on_disk:  # Without the record, a master would not refill after a power cut.
            with contextlib.suppress(OSError):
                sync_directory(os.path.dirname(self._base))

    def _write(self, record: FileRecord, *, fsync: bool, is_optional: bool = False) -> None:
        """``is_optional``: the former record also identifies the files, so it survives one failed write.

        It must not stay for longer, because it would count a backup of any later save as the node's own.
        """
        self._record = record
        if not self._is_adopted or not self._is_needed():
            return
        inodes = self._inodes(is_aof=False) | self._inodes(is_aof=True)
        words = record._replace(inodes=",".join(map("=".join, inodes.items())) or _NONE)
        may_stay = is_optional and self._is_on_disk and not self._is_outdated
        self._is_outdated = not sidecars.FILES.write(self._base, words, fsync=fsync)
        self._is_on_disk = may_stay or not self._is_outdated
        if not self._is_on_disk:
            # With a stale record, the next start would take its own files for a backup.
            remove_quietly(self._base + sidecars.FILES.suffix)


def _parse(words: list[str]) -> FileRecord | None:
    with contextlib.suppress(ValueError):
        run_id, number, snapshot, ending, branch, aof, synced_aof_end, inodes, data_source, *_rest = *words, _NONE
        return FileRecord(run_id, int(number), snapshot, ending, branch, aof, synced_aof_end, inodes, data_source)
    return None
