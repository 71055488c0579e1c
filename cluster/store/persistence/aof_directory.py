"""The directory of an append-only file: the current manifest, and the files that it lists.

:class:`AofDirectory` finds, reads and replaces the manifest. It also adopts the single file of versions before 7.0.

``manifest`` equals the file on the disk. A new manifest is written to a temporary file, synced and renamed. Then the
directory is synced, which also makes new files in it durable. If that fails, a power cut can bring back the former
manifest. So the failure counts as a failed sync of the append-only file.

See aofLoadManifestFromDisk, persistAofManifest, aofUpgradePrepare in aof.c. Log texts are Redis's.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
from collections.abc import Callable, Iterator

from cluster.base.errors import ConfigError
from cluster.base.files.atomic_files import (
    DATA_DIRECTORY_MODE,
    DATA_FILE_MODE,
    Replacement,
    reason_with_owner,
    sync_directory,
)
from cluster.base.files.text_files import normalized_text
from cluster.base.machine import MACHINE
from cluster.base.settings import Settings
from cluster.store.persistence.aof_manifest import Manifest, ManifestError, manifest_name, parse_manifest
from cluster.store.persistence.snapshot_head import read_head

Log = Callable[[str, str], None]
_BLOCK_BYTES = 4 << 20


class AofDirectory:
    """The directory of a server's append-only file."""

    def __init__(self, settings: Settings, log: Log, on_failed_sync: Callable[[int], None]) -> None:
        self._settings = settings
        self._log = log
        self._on_failed_sync = on_failed_sync
        self.manifest = Manifest()

    @property
    def parent(self) -> str:
        """The ``dir`` that contains this directory."""
        return self._settings.dir

    @property
    def name(self) -> str:
        """The directory's name in the server's ``dir``."""
        return self._settings.appenddirname

    def path(self, name: str) -> str:
        """Return the path of a file in the directory."""
        return os.path.join(self.parent, self._settings.appenddirname, name)

    def create(self) -> None:
        """Create the directory if it does not exist. Raises OSError."""
        path = self.path("")
        if is_new := not MACHINE.files.isdir(path):
            MACHINE.files.mkdir(path, DATA_DIRECTORY_MODE)
        if is_new or not self.manifest.files:  # An earlier attempt may have failed, or crashed, before this sync.
            sync_directory(self.parent)
        self._note_unfinished()

    def sync(self) -> None:
        """Make the names in the directory durable, or report the failure."""
        try:
            sync_directory(self.path(""))
        except OSError as failure:
            self._on_failed_sync(failure.errno or errno.EIO)

    def write_again(self, name: str) -> Iterator[int]:
        """Overwrite a file with its own content and sync it, or report the failure. Yield 0 after each block.

        If an fsync of an earlier process has failed, the kernel still shows pages that it will never write. A power
        cut would turn them into a hole, and nothing behind it could be loaded. No call tells which pages these are.
        """
        try:
            with MACHINE.files.open_file(self.path(name), "r+b") as file:
                while block := file.read(_BLOCK_BYTES):
                    file.seek(-len(block), os.SEEK_CUR)
                    file.write(block)
                    file.flush()
                    MACHINE.files.sync_data(file.fileno())
                    yield 0
        except OSError as failure:
            self._on_failed_sync(failure.errno or errno.EIO)

    def size(self, name: str) -> int:
        """Return the size of a file. On an error, log it and return 0."""
        try:
            return self.exact_size(name)
        except OSError:
            return 0

    def exact_size(self, name: str) -> int:
        """Return the size of a file. On an error, log it and raise OSError."""
        try:
            return MACHINE.files.stat(self.path(name)).st_size
        except OSError as failure:
            self._log("warning", f"Unable to obtain the AOF file {name} length. stat: {failure.strerror}")
            raise

    def load(self) -> None:
        """Read the manifest; it is empty if there is no file. On an error, log it and raise ConfigError."""
        self.manifest = Manifest()
        if not MACHINE.files.isdir(self.path("")):
            self._log("debug", f"The AOF directory {self.name} doesn't exist")
            return
        name = manifest_name(self._settings.appendfilename)
        path = self.path(name)
        try:
            MACHINE.files.stat(path, follow_symlinks=False)
        except OSError as failure:
            # The directory of another user hides its files, and an AOF that counts as missing begins with older data.
            if not (isinstance(failure, PermissionError) and self._settings.appendonly):
                self._log("debug", f"The AOF manifest file {name} doesn't exist")
                self._protect_unlisted_files()
                return
        try:
            with MACHINE.files.open_file(path, "rb") as file:
                text = normalized_text(file.read())
        except OSError as failure:
            raise ConfigError(
                f"Fatal error: can't open the AOF manifest file {path} for reading: {reason_with_owner(failure, path)}"
            ) from None
        try:
            self.manifest = parse_manifest(text)
        except ManifestError as problem:
            *lines, last = problem.log_lines()
            for line in lines:
                self._log("warning", line)
            raise ConfigError(last) from None

    def _protect_unlisted_files(self) -> None:
        """Keep a new AOF from overwriting the files of one that has lost its manifest. Raises ConfigError."""
        filename, names = self._settings.appendfilename, []
        with contextlib.suppress(OSError):
            names = sorted(MACHINE.files.listdir(self.path("")))
        pattern = re.compile(re.escape(filename) + r"\.(\d{1,18})\.(?:base\.rdb|base\.aof|incr\.aof)")
        found = [match for name in names if (match := pattern.fullmatch(name)) and not self._is_empty(name)]
        if not found or self._temporary_manifest in names:
            return
        if self._settings.appendonly:
            raise ConfigError(
                f"{self.path(manifest_name(filename))} is missing, but the directory has data in "
                f"{', '.join(match[0] for match in found)}. Put the manifest back, or write it with the line "
                "'file <name> seq <number> type b' for the latest base, and the same with 'type i' for each incr file. "
                f"To start without that data, move {self.path('')} away."
            )
        number = max(int(match[1]) for match in found)
        self.manifest = Manifest(base_number=number, incr_number=number)

    def _is_empty(self, name: str) -> bool:
        try:
            return read_head(self.path(name)).is_empty
        except OSError:
            return False

    @property
    def _temporary_manifest(self) -> str:
        return f"temp-{manifest_name(self._settings.appendfilename)}"

    def _note_unfinished(self) -> None:
        """Create the temporary file of the first manifest before its base, so that a crash in between is no loss.

        The next start can then tell these files from those of an AOF whose manifest is lost. Raises OSError.
        """
        path = self.path(self._temporary_manifest)
        if self.manifest == Manifest() and not MACHINE.files.exists(path):
            MACHINE.files.close(MACHINE.files.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, DATA_FILE_MODE))
            sync_directory(self.path(""))

    def save(self, manifest: Manifest) -> bool:
        """Replace the current manifest by ``manifest``; on an error, log it and return False."""
        text = manifest.format()
        if text == self.manifest.format():
            self.manifest = manifest
            return True
        final = manifest_name(self._settings.appendfilename)
        temporary = self._temporary_manifest
        replacement = Replacement(self.path(final), self.path(temporary))
        try:
            with replacement as file:
                file.write(text)
        except OSError as failure:
            match replacement.step:
                case "open":
                    failed = f"Can't open the AOF manifest file {temporary}"
                case "fsync":
                    failed = f"Fail to fsync the temp AOF file {temporary}"
                case "rename":
                    failed = f"Error trying to rename the temporary AOF manifest file {temporary} into {final}"
                case "fsync directory":
                    failed = f"Fail to fsync AOF directory {self.path(final)}"
                case _:
                    failed = f"Error trying to write the temporary AOF manifest file {temporary}"
            self._log("warning", f"{failed}: {failure.strerror}")
            if replacement.step != "fsync directory":
                with contextlib.suppress(OSError):
                    self._note_unfinished()
                return False
            # The new manifest is in use nevertheless. Returning False would make the caller remove files that it lists.
            self._on_failed_sync(failure.errno or errno.EIO)
        self.manifest = manifest
        return True

    def upgrade(self) -> None:
        """Make the single file of an older version the base, if there is one. Raises ConfigError.

        After a crash at any point, the next call starts again.
        """
        filename = self._settings.appendfilename
        old_path = os.path.join(self._settings.dir, filename)
        if not MACHINE.files.exists(old_path, follow_symlinks=False) or not self._may_upgrade():
            return
        try:
            self.create()
        except OSError as failure:
            raise ConfigError(f"Can't open or create append-only dir {self.name}: {failure.strerror}") from None
        if not self.save(self.manifest.adopting(filename)):
            raise ConfigError("The manifest of the append only file could not be written")
        try:
            MACHINE.files.rename(old_path, self.path(filename))
            sync_directory(self.path(""))
        except OSError as failure:
            raise ConfigError(
                f"Error trying to move the old AOF file {filename} into dir {self.name}: {failure.strerror}"
            ) from None
        self._log(
            "notice",
            f"Successfully migrated an old-style AOF file ({filename}) into the AOF directory ({self.name}).",
        )

    def _may_upgrade(self) -> bool:
        manifest = self.manifest
        if manifest.incrs:
            return not MACHINE.files.isdir(self.path(""))
        base = manifest.base
        filename = self._settings.appendfilename
        return base is None or (
            base.name == filename and not MACHINE.files.exists(self.path(filename), follow_symlinks=False)
        )
