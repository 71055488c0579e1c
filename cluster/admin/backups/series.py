"""``backup --keep``: maintains a directory of timestamped backups, and deletes those that rotation.py selects.

A lock admits one run at a time. A new backup gets its final name, and allows older ones to be deleted, only after its
files have been read back. A directory is deleted only if it follows this module's naming and holds nothing but a backup
of this cluster or the leftovers of a killed run. Nothing is deleted while a restore reads one of the backups.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
import time
from typing import Final, Self

from cluster.admin.backups.file_names import FUNCTIONS_NAME, MANIFEST_NAME, USERS_NAME
from cluster.admin.backups.manifest import Manifest, read_manifest, verify
from cluster.admin.backups.rotation import Backup, Verdict, decide_retention
from cluster.admin.console import Console
from cluster.admin.errors import Refused, refusing_os_errors
from cluster.base.clock import unix_ms
from cluster.base.files.atomic_files import sync_directory
from cluster.base.machine import MACHINE

_LOCK_NAME: Final = ".backup.lock"
_INCOMPLETE: Final = ".incomplete"
_NAME: Final = re.compile(r"backup-\d{8}T\d{6}Z(\.incomplete)?")
_REMAINS: Final = re.compile(rf"\.{_NAME.pattern}\.\w+\.partial")  # As NewDirectory and _delete name them.
_FILE: Final = re.compile("|".join([r"shard-\d+\.rdb", *map(re.escape, (FUNCTIONS_NAME, MANIFEST_NAME, USERS_NAME))]))


class Series:
    """A context manager that locks the directory. The caller saves a backup into ``unfinished``."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._name = ""
        self._failure = f"Cannot keep backups in {path}"
        self._lock = contextlib.ExitStack()

    def __enter__(self) -> Self:
        files = MACHINE.files
        if not self._path:
            raise Refused("[ERR] The directory name is empty.")
        with contextlib.ExitStack() as stack, refusing_os_errors(self._failure):
            if not files.exists(self._path):
                with contextlib.suppress(FileExistsError):
                    files.mkdir(self._path, 0o700)
            descriptor = files.open(self._at(_LOCK_NAME), os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
            stack.callback(files.close, descriptor)
            try:
                files.lock(descriptor)
            except BlockingIOError:
                raise Refused(f"[ERR] No backup: another backup into {self._path} is still running.") from None
            for name in self._directories(_REMAINS):
                with contextlib.suppress(OSError):
                    self._delete(name)
            unix_s = unix_ms() // 1000
            while any(files.exists(self._at(_name_at(unix_s) + end)) for end in ("", _INCOMPLETE)):
                unix_s += 1
            self._name = _name_at(unix_s)
            self._lock = stack.pop_all()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._lock.close()

    @property
    def unfinished(self) -> str:
        """The path of the new backup, until :meth:`finish` accepts it."""
        return self._at(self._name + _INCOMPLETE)

    def finish(self, *, is_complete: bool) -> str:
        """Verify the new backup, and return its path. Only a complete one gets its final name."""
        try:
            verify(self.unfinished, read_manifest(self.unfinished))
        except Refused:
            with contextlib.suppress(OSError):
                self._delete(self._name + _INCOMPLETE)
            raise
        if not is_complete:
            return self.unfinished
        with refusing_os_errors(self._failure):
            MACHINE.files.rename(self.unfinished, self._at(self._name))
            sync_directory(self._path)
        return self._at(self._name)

    def prune(self, console: Console, keep: int, manifest: Manifest) -> None:
        """Delete the backups that the last ``keep`` ones displace. ``manifest`` is that of the new backup."""
        with refusing_os_errors(self._failure):
            names = sorted((name for name in self._directories(_NAME) if name != self._name), reverse=True)
        older, foreign = self._read_backups(console, names)
        verdicts = list(decide_retention(Backup(self._name, manifest), older, keep))
        in_use = next((backup.name for backup in older if self._is_in_use(backup)), None)
        if in_use is not None:
            console.warn(f"*** WARNING: A restore is reading {self._at(in_use)}, so no backup is deleted this time.")
        kept, deleted = [self._name], []
        for backup, verdict in verdicts:
            name, path = backup.name, self._at(backup.name)
            if verdict is Verdict.FOREIGN:
                foreign.append(name)
                console.line(f"{path} was not deleted: it is not known to be a backup of this cluster")
            elif verdict is Verdict.DISPLACED and in_use is None:
                deleted += [name] * self._delete_old(console, name)
            elif backup.counts:
                kept.append(name)
            elif not self._has_all_bytes(name, backup.manifest):
                console.warn(f"*** WARNING: {path} is damaged and does not count towards --keep.")
        self._explain(console, manifest, verdicts)
        console.result({"kept": kept, "deleted": deleted, "foreign": sorted(foreign, reverse=True)})

    def _read_backups(self, console: Console, names: list[str]) -> tuple[list[Backup], list[str]]:
        """Return the backups that are subject to retention, and the names of the other directories."""
        backups, others = [], []
        for name in names:
            manifest = self._manifest_of(name)
            if manifest is None:
                others.append(name)
                console.line(f"{self._at(name)} was not deleted: it is not a backup, or contains other files too")
            elif manifest.created_unix_ms > unix_ms():  # If it counted, it would displace the recent backups.
                console.warn(
                    f"*** WARNING: {self._at(name)} is newer than this machine's clock. "
                    "It is kept and does not count towards --keep."
                )
            else:
                counts = not name.endswith(_INCOMPLETE) and self._has_all_bytes(name, manifest)
                backups.append(Backup(name, manifest, counts))
        return backups, others

    def _explain(self, console: Console, new: Manifest, verdicts: list[tuple[Backup, Verdict]]) -> None:
        """Tell the operator of a new backup that does not continue the series."""
        if verdicts and all(verdict is Verdict.FOREIGN for _, verdict in verdicts):
            console.warn(
                f"*** WARNING: The earlier backups in {self._path} may be from other nodes. "
                "They are kept until you delete them."
            )
        fuller = [backup for backup, verdict in verdicts if verdict is Verdict.FULLER]
        for backup in fuller:
            counts = f"{_key_counts(backup.manifest)} keys, and the new one only {_key_counts(new)}"
            console.left_out("file", self._at(backup.name), f"this old backup was not deleted: it has {counts}")
        if fuller:
            console.complain(
                "The new backup is saved. If the data has shrunk on purpose, run once with --allow-shrink."
            )

    def _delete_old(self, console: Console, name: str) -> bool:
        try:
            self._delete(name)
        except OSError as error:
            console.left_out("file", self._at(name), f"this old backup was not deleted: {error.strerror}")
            return False
        console.line(f"Deleted {self._at(name)}")
        return True

    def _is_in_use(self, backup: Backup) -> bool:
        """Return whether a restore has locked one of the RDB files."""
        return any(_is_locked(self._at(backup.name, shard.file.name)) for shard in backup.manifest.shards)

    def _at(self, *names: str) -> str:
        return os.path.join(self._path, *names)

    def _directories(self, pattern: re.Pattern[str]) -> list[str]:
        """Return the names of the directories that match. A link is no directory."""
        files = MACHINE.files
        names = filter(pattern.fullmatch, files.listdir(self._path))
        return [name for name in names if stat.S_ISDIR(files.stat(self._at(name), follow_symlinks=False).st_mode)]

    def _has_only_our_files(self, name: str) -> bool:
        return all(map(_FILE.fullmatch, MACHINE.files.listdir(self._at(name))))

    def _manifest_of(self, name: str) -> Manifest | None:
        try:
            return read_manifest(self._at(name)) if self._has_only_our_files(name) else None
        except (Refused, OSError):
            return None

    def _has_all_bytes(self, name: str, manifest: Manifest) -> bool:
        try:
            return all(MACHINE.files.stat(self._at(name, file.name)).st_size == file.size for file in manifest.files)
        except OSError:
            return False

    def _delete(self, name: str) -> None:
        """Delete a directory. It is renamed first, so that the next run finishes an interrupted deletion."""
        if not self._has_only_our_files(name):
            return
        files, to_delete = MACHINE.files, name
        if not _REMAINS.fullmatch(name):
            to_delete = f".{name}.old.partial"
            files.rename(self._at(name), self._at(to_delete))
        for file in files.listdir(self._at(to_delete)):
            files.unlink(self._at(to_delete, file))
        files.rmdir(self._at(to_delete))


def _is_locked(path: str) -> bool:
    files = MACHINE.files
    for access in (os.O_RDONLY, os.O_RDWR):  # NFS gives this lock only to a writer.
        try:
            descriptor = files.open(path, access | os.O_NONBLOCK)
            try:
                files.lock(descriptor)
            finally:
                files.close(descriptor)
        except BlockingIOError:
            return True
        except OSError:
            continue
        break
    return False


def _key_counts(manifest: Manifest) -> str:
    """Return the numbers of keys in the shards, as a sum."""
    return " + ".join(str(sum(shard.keys.values())) for shard in sorted(manifest.shards, key=lambda one: one.slots))


def _name_at(unix_s: int) -> str:
    return time.strftime("backup-%Y%m%dT%H%M%SZ", time.gmtime(unix_s))
