"""Keeps the record by which the next start tells the node's own data files from those that an operator has put there.

store/recovery/file_records.py has its content and invariants. In cluster mode the record is ``nodes.conf.files``, so
that it stays when the data files are replaced. A standalone server writes ``<dbfilename>.files``, and only once it
replicates or has an append-only file beside its snapshot.

An existing record needs no fsync after a save, because it also identifies the later saves of its process.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING

from cluster.base.files.atomic_files import remove_quietly, sync_directory
from cluster.base.machine import MACHINE
from cluster.gossip.state import Backup
from cluster.node.data_set.records.file_digests import aof_base_by_name, aof_paths, content_digest, inode_checksums
from cluster.store.persistence.aof_adapter import AofState
from cluster.store.persistence.snapshot import SAVE_FIELD
from cluster.store.persistence.snapshot_head import SnapshotHead, read_head
from cluster.store.recovery import sidecars
from cluster.store.recovery.file_records import NO_CONTENT, NONE, Ending, FileRecord, parse_record
from cluster.store.recovery.start_plan import Survey, present_record
from cluster.store.replication.data_files import NO_FILES, DataFiles, Provenance
from cluster.store.replication.history import parse_span

if TYPE_CHECKING:
    from cluster.node.server import Server


def record_base(server: Server) -> str:
    """Return the path of the record, without its suffix."""
    settings = server.settings
    name = settings.cluster_config_file if settings.cluster_enabled else settings.dbfilename
    return MACHINE.files.abspath(os.path.join(settings.dir, name))


def save_of(head: SnapshotHead) -> tuple[str, int] | None:
    """Return the run id of the process that has saved a snapshot, and the number of that save."""
    try:
        run_id, number = head.aux.get(SAVE_FIELD, b"").decode().split()
        return run_id, int(number)
    except ValueError:
        return None


class OwnFiles:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._record = FileRecord()
        self._base = self._snapshot_path = ""
        self._is_on_disk = self._is_outdated = False
        self._is_adopted = self._has_begun_save = False
        self._synced_end = self._pending_end = (0, 0, 0)
        self._pending_position = 0
        """The position of the append-only file that must be fsynced before ``_pending_end`` counts."""
        self.loaded = NO_FILES
        """The files that the start has loaded."""

    # Startup ------------------------------------------------------------------------------------------------

    def begin(self, survey: Survey) -> None:
        """Continue the record that the start has found."""
        self._base, self._snapshot_path = record_base(self._server), self._server.saving.path()
        self._record, self._is_on_disk = present_record(survey), survey.record is not None or survey.is_declared

    def note_refill(self) -> None:
        """Take the files for this node's own, because a replica's data has replaced them."""
        self._record = FileRecord(snapshot=content_digest([self._snapshot_path]))

    def note_load(self, files: DataFiles) -> None:
        """Add what the record knows about a snapshot. A master that goes back to older data begins a new branch."""
        server, tracker = self._server, self._server.data.history_tracker
        self.loaded = files
        if not files.is_aof and (position := parse_span(self._record.branch)) is not None:
            tracker.resume_branch(position)
        if not files.is_aof and server.loader.is_replica() and self._record.data_source != NONE:
            server.replication.state.adopt_data_source(self._record.data_source)
        # Files without a position get one too, so that a replica can later prove that it descends from them.
        if not server.loader.is_replica() and (files.is_deliberate or tracker.present().position is None):
            self._branch()
        if files.provenance is Provenance.ROLLED_BACK and not server.replication.has_keys():
            server.data.refill.replicas.note_flush()  # Or a second restart would refill what this one has given up.

    def _branch(self) -> None:
        server = self._server
        if server.replication.has_keys():
            position = server.data.history_tracker.branch()
            if not self.loaded.is_aof:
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
        server, state, end = self._server, self._server.replication.state, NONE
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

    def before_save(self) -> None:
        """Write the record before the first snapshot. Without one, a start would take that file for Redis's.

        A snapshot that a replica has put into a shared directory keeps its record, or it would look like a backup.
        """
        self._enter_shared_record()
        is_due = not self._is_on_disk and self._server.saving.path() == self._snapshot_path
        if is_due and not self.was_snapshot_replaced():
            self._has_begun_save = True
            self._create(self._record)

    def _enter_shared_record(self) -> None:
        """Name this master in a record that another server in its directory has written, and keep the rest.

        Otherwise a master that crashes between the rename of its snapshot and the update of the record would take that
        snapshot for a backup, and would not refill.
        """
        server, own = self._server, self._record
        if not self._is_adopted or server.replication.state.is_replica or server.saving.path() != self._snapshot_path:
            return
        found = parse_record(sidecars.FILES.read(self._base))
        if found is not None and found.run_id not in (own.run_id, NONE):
            if self._is_later_save(found):
                found = found.with_snapshot(content_digest([self._snapshot_path]))
            record = found._replace(run_id=server.run_id, save_number=own.save_number)
            sidecars.FILES.write(self._base, record, fsync=True)

    def before_aof(self) -> None:
        """Write the record before an AOF that CONFIG SET has turned on. Without one, a start would not refill."""
        if not self._is_on_disk:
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
            record = self._record.with_snapshot(
                content_digest([self._snapshot_path]), server.run_id, server.saving.saver.files_begun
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
        return is_outdated and server.stopping.has_snapshot_to_return_to()

    def process_ends(self) -> None:
        """Record how the shutdown has left the files."""
        server, record = self._server, self._record
        if server.saving.path() != self._snapshot_path:  # CONFIG SET dbfilename: the record stays as after a crash.
            return
        has_file = MACHINE.files.exists(self._snapshot_path)
        if server.stopping.has_saved:
            record = record._replace(ending=Ending.FINAL)
        elif server.stopping.rolls_back and self._can_roll_back():
            record = record._replace(ending=Ending.ROLLBACK, snapshot=record.snapshot if has_file else NO_CONTENT)
        elif not has_file:
            record = record._replace(snapshot=NO_CONTENT)
        else:
            record = record._replace(ending=Ending.STOPPED)
        if server.settings.appendonly:
            record = record._replace(aof=content_digest(aof_paths(server)) if server.aof.last_write_ok else NONE)
        if record != self._record or self._is_outdated:
            self._write(record, fsync=True, is_optional=record.ending == Ending.STOPPED and record.aof == NONE)

    def current_digests(self) -> list[str]:
        """Return the digests of the files that have the data with which this node stops."""
        server = self._server
        snapshot = [content_digest([server.saving.path()])] if server.stopping.has_saved else []
        return [*snapshot, content_digest(aof_paths(server))] if server.settings.appendonly else snapshot

    # The files ----------------------------------------------------------------------------------------------

    def _is_later_save(self, record: FileRecord | None = None) -> bool:
        try:
            return (record or self._record).saves_until(save_of(read_head(self._snapshot_path))) > 0
        except OSError:
            return False

    def _is_needed(self) -> bool:
        server = self._server
        replicates = server.replication.feed.backlog is not None or server.replication.state.is_replica
        signs = replicates, server.settings.appendonly
        has_snapshot = self._has_begun_save or self._record.snapshot != NO_CONTENT
        has_snapshot |= self._record.ending == Ending.ROLLBACK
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
        inodes = inode_checksums(self._base, {record.snapshot: self._snapshot_path, **aof_base_by_name(self._server)})
        words = record._replace(inodes=",".join(map("=".join, inodes.items())) or NONE)
        may_stay = is_optional and self._is_on_disk and not self._is_outdated
        self._is_outdated = not sidecars.FILES.write(self._base, words, fsync=fsync)
        self._is_on_disk = may_stay or not self._is_outdated
        if not self._is_on_disk:
            # With a stale record, the next start would take its own files for a backup.
            remove_quietly(self._base + sidecars.FILES.suffix)
