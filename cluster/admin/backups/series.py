"""``backup --keep``: a folder of backups that are named by their times, of which the last ones stay.

Invariants  One run at a time uses the folder. A backup gets its final name only after its files were read back.
            Only such a backup lets older ones be deleted. A folder is deleted only if it has a name that this module
            gives, and holds nothing but the files of a backup of this cluster, or the remains of a killed run.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
import time
from collections.abc import Iterator, Set
from typing import Final, Self

from cluster.admin.address import Address
from cluster.admin.backups.manifest import FUNCTIONS_NAME, MANIFEST_NAME, USERS_NAME, Manifest, read_manifest, verify
from cluster.admin.console import Console
from cluster.admin.errors import Refused
from cluster.clock import unix_ms
from cluster.durable_files import sync_folder
from cluster.machine import MACHINE

_LOCK_NAME: Final = ".backup.lock"
_INCOMPLETE: Final = ".incomplete"
_NAME: Final = re.compile(r"backup-\d{8}T\d{6}Z(\.incomplete)?")
_REMAINS: Final = re.compile(rf"\.{_NAME.pattern}\.\w+\.partial")  # As NewFolder and _delete name them.
_FILE: Final = re.compile("|".join([r"shard-\d+\.rdb", *map(re.escape, (FUNCTIONS_NAME, MANIFEST_NAME, USERS_NAME))]))


class Series:
    """A context manager that locks the folder. The caller saves a backup into ``unfinished``."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._name = ""
        self._lock = contextlib.ExitStack()

    def __enter__(self) -> Self:
        files = MACHINE.files
        if not self._path:
            raise Refused("[ERR] The name of the folder is empty.")
        with contextlib.ExitStack() as stack, self._naming_failures():
            if not files.exists(self._path):
                with contextlib.suppress(FileExistsError):
                    files.mkdir(self._path, 0o700)
            descriptor = files.open(self._at(_LOCK_NAME), os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
            stack.callback(files.close, descriptor)
            try:
                files.lock(descriptor)
            except BlockingIOError:
                raise Refused(f"[ERR] No backup: another backup into {self._path} is still running.") from None
            for name in self._folders(_REMAINS):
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
        with self._naming_failures():
            MACHINE.files.rename(self.unfinished, self._at(self._name))
            sync_folder(self._path)
        return self._at(self._name)

    def prune(self, console: Console, keep: int, node_ids: Set[str], contact: Address) -> None:
        """Delete this cluster's backups that are older than the last ``keep`` whole ones. The new one is among these.

        A backup is this cluster's if one of its masters is still a node. A single server has only its address.
        """
        with self._naming_failures():
            names = [name for name in self._folders(_NAME) if name != self._name]
        kept, deleted, foreign = [self._name], [], []
        for name in sorted(names, reverse=True):
            manifest = self._manifest_of(name)
            if manifest is None or not any(
                shard.node_id in node_ids if shard.node_id else not node_ids and shard.address == str(contact)
                for shard in manifest.shards
            ):
                foreign.append(name)
                console.line(f"{self._at(name)} stays: it is no backup of this cluster, or has other files too")
            elif manifest.created_unix_ms > unix_ms():  # If it counted, it would displace the recent backups.
                console.warn(
                    f"*** WARNING: {self._at(name)} is newer than this machine's clock. It stays, and does not count."
                )
            elif len(kept) < keep:
                if not self._has_all_bytes(name, manifest):
                    console.warn(f"*** WARNING: {self._at(name)} is damaged, and does not count.")
                elif not name.endswith(_INCOMPLETE):
                    kept.append(name)
            else:
                try:
                    self._delete(name)
                except OSError as error:
                    console.left_out("file", self._at(name), f"this old backup was not deleted: {error.strerror}")
                else:
                    deleted.append(name)
                    console.line(f"Deleted {self._at(name)}")
        console.result({"kept": kept, "deleted": deleted, "foreign": foreign})

    def _at(self, *names: str) -> str:
        return os.path.join(self._path, *names)

    def _folders(self, pattern: re.Pattern[str]) -> list[str]:
        """Return the names of the folders that match. A link is no folder."""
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
        """Delete a folder. It is renamed first, so that the next run finishes an interrupted deletion."""
        if not self._has_only_our_files(name):
            return
        files, doomed = MACHINE.files, name
        if not _REMAINS.fullmatch(name):
            doomed = f".{name}.old.partial"
            files.rename(self._at(name), self._at(doomed))
        for file in files.listdir(self._at(doomed)):
            files.unlink(self._at(doomed, file))
        files.rmdir(self._at(doomed))

    @contextlib.contextmanager
    def _naming_failures(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise Refused(f"[ERR] Cannot keep backups in {self._path}: {error.strerror}") from None


def _name_at(unix_s: int) -> str:
    return time.strftime("backup-%Y%m%dT%H%M%SZ", time.gmtime(unix_s))
