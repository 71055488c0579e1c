"""``server.data.erase_guard``: writes a safety snapshot before the node discards keys that may exist nowhere else.

Suppose that master A restarts from an old backup, and replica B resyncs from it. B has the only copy of the newer keys.
It first saves them to a file, from which an operator can recover them. No file is needed
if another node is known to have the same keys or newer versions of them.

Each caller passes its evidence for that (evidence.py). The callers handle lost slots and resets (node/cluster_mode.py),
finished migrations (node/migration/trimming.py), full syncs (full_sync.py), and files ignored at startup
(ignored_files.py). Deletion by clients, expiry and eviction bypass the guard.

Disk errors are logged and never raised, so the caller proceeds even if no snapshot could be written.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

import attrs

from cluster.base import clock
from cluster.base.errors import reason_of
from cluster.base.files.atomic_files import Replacement, sync_directory
from cluster.base.machine import MACHINE
from cluster.node.data_set.evidence import Evidence, Weight
from cluster.node.data_set.records.file_digests import aof_paths
from cluster.node.data_set.safety import directory
from cluster.node.data_set.safety.disk_reserve import DiskReserve
from cluster.node.data_set.safety.files import SafetySnapshots
from cluster.node.data_set.safety.former_master import FormerMaster
from cluster.node.data_set.safety.writing import Writing
from cluster.store.persistence.aof_manifest import manifest_name
from cluster.store.persistence.snapshot import write_snapshot
from cluster.store.recovery import lost_writes_file
from cluster.store.recovery.safety_snapshots import (
    AOF_SUFFIX,
    SNAPSHOT_SUFFIX,
    Reason,
    SafetySnapshot,
    State,
    of_lost_writes,
)

if TYPE_CHECKING:
    from cluster.node.server import Server

HEAD_START_MS: Final = 200
"""The longest time for which a caller that cannot wait lets the child write, before it erases the keys."""
CHILDREN_MAX: Final = 2
"""Each child can double the node's memory."""
_EMPTY_SNAPSHOT: Final = b"REDIS0009\xff" + bytes(8)
_FULL: Final = (errno.ENOSPC, errno.EDQUOT)


class EraseGuard:
    """The erase guard of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.files = SafetySnapshots(server)
        self.former_master = FormerMaster(server)
        self.disk_reserve = DiskReserve(server)
        self._writings: dict[Writing, SafetySnapshot] = {}
        self._last: tuple[object, str] = (None, "")
        """The data set version and the path of the last safety snapshot of the whole data set."""

    def _wants_file(self, reason: Reason, evidence: Evidence) -> bool:
        """A node without persistence writes only the data that loses against its master's, or is of a backup."""
        settings = self._server.settings
        is_loss = evidence.weight is Weight.LOSS or self._server.replication.state.master_is_empty
        loses = reason is Reason.FULL_SYNC and is_loss and not settings.rdb_del_sync_files
        is_of_backup = reason is Reason.LOST_SLOTS and self._server.data.own_files.loaded.is_restored
        is_wanted = bool(settings.save or settings.appendonly or loses or is_of_backup)
        return settings.save_lost_writes and is_wanted and evidence.weight is not Weight.PROOF

    def start(self) -> None:
        """Register the safety snapshots and lost-writes files left by earlier runs."""
        with contextlib.suppress(OSError):
            for file in directory.find_files(self._server.settings.dir, self._port):
                if not self.files.has(file.name):
                    self.files.add(self._path_of(file.name), file)
                    if file.state is State.MISSING and not file.is_lost_writes_file:
                        self.files.log_verdict(self._path_of(file.name), file)

    def new_lost_writes_path(self) -> str:
        """Return the path for a lost-writes file. Call :meth:`add_lost_writes_file` when that is complete."""
        return self._new_path(lost_writes_file.SUFFIX)

    def add_lost_writes_file(self, path: str) -> None:
        self.files.add(path, of_lost_writes(os.path.basename(path)))

    # Keys in memory -----------------------------------------------------------------------------------------

    def before_erasing(self, reason: Reason, evidence: Evidence, slots: tuple[int, ...] = ()) -> None:
        """Save the keys of these slots, or all keys, unless the evidence suffices. The caller erases them at once."""
        if (writing := self.begin_safety_snapshot(reason, evidence, slots)) is not None:
            writing.block(HEAD_START_MS)

    def begin_safety_snapshot(self, reason: Reason, evidence: Evidence, slots: tuple[int, ...] = ()) -> Writing | None:
        """Do as :meth:`before_erasing`, but return the child, if any, for a caller that can wait for its end."""
        if not self._wants_file(reason, evidence) or not (keys := self._count(slots)):
            return None
        state = State.QUIET if evidence.weight is Weight.LIKELY else State.UNCHECKED
        position = self._server.data.history_tracker.present().end if reason is Reason.FULL_SYNC else None
        is_proven = evidence.weight is Weight.LOSS
        file = SafetySnapshot("", reason, state, keys, is_proven=is_proven, position=str(position or ""))
        if slots:
            return self._fork(file, evidence, slots)
        version = self._server.data.history_tracker.version
        if self._last[0] == version:  # An earlier attempt to replace this data set has failed.
            path = self._last[1]
            file = attrs.evolve(file, name=os.path.basename(path))
            if running := next((writing for writing in self._writings if writing.path == path), None):
                self._writings[running] = file
                return running
            if self.files.has(file.name):
                self.files.add(path, file)
                return None
        return self._fork(file, evidence, slots)

    def _count(self, slots: tuple[int, ...]) -> int:
        tables = [database.table for database in self._server.keyspace.databases if len(database.table)]
        return sum(sum(map(table.slot_size, slots)) if slots else len(table) for table in tables)

    def _fork(self, file: SafetySnapshot, evidence: Evidence, slots: tuple[int, ...]) -> Writing | None:
        server = self._server
        if len(self._writings) >= CHILDREN_MAX:
            oldest = next(iter(self._writings))
            oldest.block()
            self._finish(oldest)
        path = self._new_path(SNAPSHOT_SUFFIX)
        file = attrs.evolve(file, name=os.path.basename(path))
        directory.write_note(path, attrs.evolve(file, is_on_disk=False))
        try:
            writing = Writing(server, path, slots)
        except OSError as failure:
            server.log.warning(
                f"Cannot write a safety snapshot of {file.keys} keys {file.reason.words}: fork: {reason_of(failure)}"
            )
            self.files.discard(path, file)
            return None
        self._writings[writing] = file
        if not slots:
            self._last = self._server.data.history_tracker.version, path
        server.log.notice(f"Saving {file.keys} keys to the safety snapshot {path}: {evidence.words}.")
        return writing

    def _finish(self, writing: Writing, cause_of_kill: str = "") -> None:
        file = self._writings.pop(writing)
        if (failure := writing.failure()) is None:
            self._server.log.notice(
                f"Saved {file.keys} keys to the safety snapshot {writing.path} {file.reason.words}."
            )
            self.files.add(writing.path, file)
        else:
            self.files.discard(writing.path, file)
            failure = cause_of_kill or failure
            self._server.log.warning(
                f"Cannot save {file.keys} keys to the safety snapshot {writing.path}: {failure}. They may be lost."
            )

    def save_now(self, reason: Reason) -> bool:
        """Write a safety snapshot of all keys in this process, even without persistence. Return whether it stays."""
        server, saver = self._server, self._server.saving.saver

        def write(path: str) -> None:
            with Replacement(path, path + directory.PART) as file:
                write_snapshot(server.keyspace, file.write, saver.options(None), clock.system_unix_ms() // 1000)

        path = self._keep_as(SNAPSHOT_SUFFIX, SafetySnapshot("", reason), "the loaded data", write)
        self.files.prune()
        return bool(path) and _exists(path)

    def process_ends(self) -> None:
        """Wait for all children."""
        for writing in self._writings:
            writing.block()
        self.files.prune()  # It retries the note of an alarm that a full disk has refused.

    # Existing files -----------------------------------------------------------------------------------------

    def keep_old_snapshot(self, path: str, reason: Reason) -> bool:
        """Hard-link an RDB file that newer data supersedes as a quiet safety snapshot. Return True on success."""
        is_wanted = self._server.settings.save_lost_writes and MACHINE.files.exists(path)
        return is_wanted and bool(self._link_snapshot(path, SafetySnapshot("", reason, State.QUIET)))

    def keep_loaded_files(self, file: SafetySnapshot) -> None:
        """Hard-link the RDB file or the AOF that the start has loaded."""
        path = self.keep_files(file, is_aof=self._server.aof_adapter.has_loaded_aof)
        if path and file.state is State.QUIET:
            self._server.log.notice(f"To go back to that data: {self.files.restore_command(path)}")

    def keep_files(self, file: SafetySnapshot, *, is_aof: bool) -> str:
        """Hard-link the RDB file or the AOF, and return the path or nothing. An alarm ignores ``save-lost-writes``."""
        server = self._server
        if file.reason is Reason.DELETED:
            return self._keep_as(SNAPSHOT_SUFFIX, file, "an empty data set", _write_empty)
        if not server.settings.save_lost_writes and file.reason is not Reason.BACKUP:
            return ""
        if is_aof and (paths := aof_paths(server)):
            manifest = server.aof.directory.path(manifest_name(server.settings.appendfilename))
            return self._link_aof([manifest, *paths], file)
        return self._link_snapshot(server.saving.path(), file) if not is_aof and _exists(server.saving.path()) else ""

    def keep_snapshot_file(self, path: str) -> bool:
        """Hard-link an RDB file as a safety snapshot with a warning. Return True on success."""
        file = SafetySnapshot("", Reason.IGNORED_FILE)
        return self._server.settings.save_lost_writes and bool(self._link_snapshot(path, file))

    def keep_aof_directory(self, paths: Sequence[str], file: SafetySnapshot) -> bool:
        """Hard-link the files of an AOF into a new directory. Return True on success."""
        return self._server.settings.save_lost_writes and bool(self._link_aof(paths, file))

    def _link_aof(self, paths: Sequence[str], file: SafetySnapshot) -> str:
        def link_all(kept: str) -> None:
            MACHINE.files.mkdir(kept, 0o700)
            for path in paths:
                _link(path, os.path.join(kept, os.path.basename(path)))
            sync_directory(kept)

        return self._keep_as(AOF_SUFFIX, file, "the append-only file", link_all)

    def _link_snapshot(self, path: str, file: SafetySnapshot) -> str:
        return self._keep_as(SNAPSHOT_SUFFIX, file, path, lambda kept: _link(path, kept))

    def _keep_as(self, suffix: str, file: SafetySnapshot, what: str, create: Callable[[str], None]) -> str:
        """Let ``create`` make a safety snapshot at a new path. Return the path, or nothing after a failure."""
        path = self._new_path(suffix)
        try:
            create(path)
            sync_directory(os.path.dirname(path))
        except OSError as failure:
            directory.remove(path)
            self._server.log.warning(f"Cannot save {what} as {path}: {reason_of(failure)}")
            return ""
        self._server.log.notice(f"Saved {what} as the safety snapshot {path}.")
        self.files.add(path, attrs.evolve(file, name=os.path.basename(path)))
        return path

    # The disk -----------------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Do the periodic work, ten times a second."""
        for writing in [writing for writing in self._writings if writing.has_ended()]:
            self._finish(writing)
        self.disk_reserve.refresh()
        if self.files:
            self.files.prune()
        if self._writings and not self._has_margin():
            self.make_room(errno.ENOSPC)

    def _has_margin(self) -> bool:
        try:
            return MACHINE.files.free_bytes(self._server.settings.dir) >= directory.MARGIN_BYTES
        except OSError:
            return True

    def make_room(self, error_number: int | None) -> bool:
        """Delete a safety snapshot if another write has failed on a full disk. Return whether to repeat that write."""
        if error_number not in _FULL:
            return False
        if self.files.delete_one():
            return True
        if (writing := next(iter(self._writings), None)) is None:
            return False
        writing.kill()
        self._finish(writing, "the disk is low on space")
        return True

    @property
    def _port(self) -> int:
        return self._server.settings.port or self._server.settings.tls_port

    def _path_of(self, name: str) -> str:
        return os.path.join(MACHINE.files.abspath(self._server.settings.dir), name)

    def _new_path(self, suffix: str) -> str:
        taken = {writing.path for writing in self._writings} | {self._path_of(file.name) for file in self.files.all()}
        unix_ms = clock.system_unix_ms()
        while (path := self._path_of(directory.new_name(unix_ms, self._port, suffix))) in taken or _exists(path):
            unix_ms += 1
        return path


def _exists(path: str) -> bool:
    return MACHINE.files.exists(path, follow_symlinks=False)


def _write_empty(path: str) -> None:
    with Replacement(path, path + directory.PART) as file:
        file.write(_EMPTY_SNAPSHOT)


def _link(path: str, second_path: str) -> None:
    """Hard-link a file, or copy it if the file system has no links. Raises OSError."""
    try:
        MACHINE.files.link(MACHINE.files.realpath(path), second_path)
    except OSError:
        with (
            MACHINE.files.open_file(path, "rb") as source,
            Replacement(second_path, second_path + directory.PART, mode=0o600) as target,
        ):
            while block := source.read(1 << 16):
                target.write(block)
