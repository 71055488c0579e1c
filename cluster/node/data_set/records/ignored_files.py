"""Preserves the data file that a start has ignored, and keeps the note by which the next start judges that file.

The note is the sidecar ``<appendfilename>.snapshots`` (store/recovery/file_records.py), and the rules are in
store/recovery/start_plan.py.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base.machine import MACHINE
from cluster.node.data_set.records.file_digests import aof_paths, aof_sidecar_base, content_digest
from cluster.node.data_set.safety.samples import Match, compare
from cluster.store.persistence.aof_adapter import AofState
from cluster.store.persistence.aof_manifest import manifest_name
from cluster.store.persistence.aof_position import end_of_commands
from cluster.store.recovery import sidecars
from cluster.store.recovery.file_records import AFTER, NONE, UNCONFIGURED, Note, Stamp, parse_note
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot, State
from cluster.store.recovery.start_plan import Ignored, Plan, Source, Survey, is_saved_at_end_of_aof

if TYPE_CHECKING:
    from cluster.node.server import Server


class IgnoredFiles:
    """The data files of one server, and its note."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._note: Note | None = None
        self._own_aof_digest = NONE if server.settings.appendonly else UNCONFIGURED
        """What the note says about an AOF that this process writes."""
        self._has_data_of_aof = False

    def review(self, survey: Survey, plan: Plan) -> None:
        """Keep the file that the start has ignored, as the plan says. Call this before any write."""
        server = self._server
        if server.loader.last_load.has_omissions:  # The next save would destroy what Redis can read in that file.
            server.data.erase_guard.keep_loaded_files(SafetySnapshot("", Reason.REPAIRED))
        if plan.source is Source.SNAPSHOT and not survey.aof.is_listed:
            return
        if not (survey.aof if plan.source is Source.SNAPSHOT else survey.snapshot).is_readable:
            server.log.warning("Cannot examine the data file that was ignored at startup, because it is not readable.")
        elif plan.source is Source.SNAPSHOT:
            is_off = survey.snapshot.stamp.state == AofState.OFF.value
            self._has_data_of_aof = is_saved_at_end_of_aof(survey) and not is_off
            # Without a note in memory, no later snapshot claims to have the data of an AOF that could not be kept.
            if plan.ignored is Ignored.SUPERSEDED or self._keep_aof(plan.ignored):
                self.aof_superseded(survey.aof.digest)
        else:
            self._has_data_of_aof, digests = True, {"aof_digest": self._own_aof_digest}
            if plan.ignored is not Ignored.NOTED:
                is_settled = plan.ignored is Ignored.SUPERSEDED or self._keep_snapshot(plan.ignored)
                digests["snapshot_digest"] = survey.snapshot.digest if is_settled else NONE
            self._write_note(**digests)

    def _keep_snapshot(self, ignored: Ignored) -> bool:
        """Return whether the snapshot is safe to discard now."""
        server, path = self._server, self._server.saving.path()
        match = compare(path, server.keyspace)
        if match is Match.ALL or (match is Match.SAMPLE and ignored is Ignored.KEPT_UNLESS_SAMPLE_MATCHES):
            return True
        server.log.warning(f"Not loading {path}, which may have keys that the append-only file lacks.")
        return server.data.erase_guard.keep_snapshot_file(path)

    def _keep_aof(self, ignored: Ignored) -> bool:
        """Return whether the AOF is safe to discard now."""
        server = self._server
        file = SafetySnapshot("", Reason.IGNORED_FILE, is_proven=ignored is Ignored.KEPT_WITH_ALARM)
        if ignored is Ignored.KEPT_AS_PRECAUTION:
            file = SafetySnapshot("", Reason.IGNORED_FILE, State.QUIET)
            server.log.notice("Not loading the append-only file, because appendonly is no. The snapshot is no older.")
        else:
            server.log.warning(
                "Not loading the append-only file, because appendonly is no. "
                "That file may have writes which the loaded data lacks."
            )
        paths = [server.aof.directory.path(manifest_name(server.settings.appendfilename)), *aof_paths(server)]
        return server.data.erase_guard.keep_aof_directory(paths, file)

    def aof_superseded(self, digest: str) -> None:
        """Note that a start need neither load nor keep the AOF with this digest."""
        self._write_note(aof_digest=digest)

    # While the node runs ----------------------------------------------------------------------------------------

    def stamp(self) -> str:
        """Return the encoded :class:`Stamp` for a snapshot that begins now, or nothing."""
        if self._note is None:
            return ""
        server = self._server
        state = (AofState.ON if server.aof.state is AofState.ON else AofState.OFF).value
        is_aof_replaced = server.aof.state is AofState.WAIT_REWRITE and not server.replication.state.rules.is_durable
        if self._has_data_of_aof and (is_aof_replaced or not server.settings.appendonly):
            state = AFTER
        try:
            return " ".join(Stamp(self._note.aof_name, state, self._aof_end()))
        except OSError:
            return ""

    def aof_begun(self) -> None:
        """Note that a new AOF has the whole data set, and so supersedes the node's own snapshot."""
        is_foreign = self._server.data.own_files.was_snapshot_replaced()
        snapshot = NONE if is_foreign else content_digest([self._server.saving.path()])
        self._has_data_of_aof = True
        self._write_note(snapshot_digest=snapshot, aof_digest=self._own_aof_digest)

    def aof_turned_off(self) -> None:
        """Note that the AOF gets no more writes. If no snapshot will ever supersede it, no start may prefer it."""
        server = self._server
        if self._note is None or server.settings.save:
            return
        if server.data.shutdown_snapshot.is_for_one_start or not MACHINE.files.exists(server.saving.path()):
            is_temporary = self._own_aof_digest == UNCONFIGURED  # So a start need not keep it either.
            self._write_note(aof_digest=content_digest(aof_paths(server)) if is_temporary else NONE)

    def snapshot_received(self) -> None:
        """Note that the snapshot is the master's, and replaces the data of the AOF."""
        if self._note is not None:
            self._has_data_of_aof = True
            snapshot, aof = content_digest([self._server.saving.path()]), content_digest(aof_paths(self._server))
            self._write_note(snapshot_digest=snapshot, aof_digest=NONE if self._server.settings.appendonly else aof)

    # The files --------------------------------------------------------------------------------------------------

    def _write_note(self, **digests: str) -> None:
        """Change the note, or create it. After a failure, the next start may keep a file without need."""
        old = parse_note(sidecars.SNAPSHOTS.read(aof_sidecar_base(self._server)))
        note = (old or Note(self._server.run_id[:16]))._replace(**digests)
        self._note = note if note == old or sidecars.SNAPSHOTS.write(aof_sidecar_base(self._server), note) else old

    def _aof_end(self) -> str:
        """Return a fingerprint that changes with each write to the AOF, and with each rewrite. Raises OSError."""
        aof = self._server.aof
        manifest = aof.directory.manifest
        size = sum(map(end_of_commands, aof_paths(self._server)[-1:]))
        size += aof.buffer_bytes if aof.state is AofState.ON else 0  # Otherwise the buffer is for the next AOF.
        return f"{manifest.base_number}.{manifest.incr_number}.{size}"
