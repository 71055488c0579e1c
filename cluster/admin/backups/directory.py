"""Creates a backup directory atomically: files are written to a hidden sibling and synced, which is then renamed.

The directory and its files are readable only by their owner from the start. No existing file is replaced.
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import re
from collections.abc import Iterable
from typing import Self

from cluster.admin.backups.file_names import MANIFEST_NAME
from cluster.admin.backups.manifest import File
from cluster.admin.errors import Refused, refusing_os_errors
from cluster.base.files.atomic_files import sync_directory
from cluster.base.machine import MACHINE
from cluster.base.shell_commands import shell_command


class NewDirectory:
    """A context manager for the directory. Without :meth:`publish`, leaving the block deletes all that was written."""

    def __init__(self, path: str) -> None:
        self._name = path
        self.path = MACHINE.files.realpath(path)
        self._failure = f"Cannot write the backup to {path}"
        self._temporary = ""

    def __enter__(self) -> Self:
        parent, name = os.path.split(self.path)
        if not self._name:
            raise Refused("[ERR] The directory name is empty.")
        with refusing_os_errors(self._failure):
            if MACHINE.files.exists(self.path):
                hint = f"Name a new directory, such as {shell_command(self._unused_name())}"
                if not MACHINE.files.isdir(self.path):
                    raise Refused(f"[ERR] {self._name} exists and is not a directory.")
                if MACHINE.files.listdir(self.path):
                    raise Refused(f"[ERR] {self._name} exists and is not empty.", hint)
                if os.path.ismount(self.path) or os.path.samefile(self.path, os.curdir):
                    raise Refused(f"[ERR] {self._name} is a mount point or the current directory.", hint)
                if not os.access(parent, os.W_OK) and os.access(self.path, os.W_OK):
                    raise Refused(f"[ERR] The backup would replace {self._name}, but {parent} is not writable.", hint)
            temporary = os.path.join(parent, f".{name[:50]}.{MACHINE.process.random_bytes(6).hex()}.partial")
            MACHINE.files.mkdir(temporary, 0o700)
            self._temporary = temporary
        return self

    def _unused_name(self) -> str:
        """Return a name beside the directory if that is a backup itself, and otherwise one inside it."""
        stem, first = os.path.join(self._name, "backup"), 1
        if MACHINE.files.exists(os.path.join(self.path, MANIFEST_NAME)):
            name = os.path.normpath(self._name)
            name = self.path if os.path.basename(name) in (os.curdir, os.pardir) else name
            stem, first = re.sub(r"(?<!\d)-\d{1,3}$", "", name), 2
        names = (f"{stem}-{number}" for number in itertools.count(first))
        return next(name for name in names if not MACHINE.files.exists(name))

    def __exit__(self, *_exception: object) -> None:
        if self._temporary:
            with contextlib.suppress(OSError):
                for name in MACHINE.files.listdir(self._temporary):
                    MACHINE.files.unlink(os.path.join(self._temporary, name))
                MACHINE.files.rmdir(self._temporary)

    def write(self, name: str, chunks: Iterable[bytes]) -> File:
        """Write and sync a file. Several threads may call this."""
        digest, size = hashlib.sha256(), 0
        path, files = os.path.join(self._temporary, name), MACHINE.files
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        with refusing_os_errors(self._failure), files.open_file(files.open(path, flags, 0o600), "wb") as file:
            for chunk in chunks:
                file.write(chunk)
                digest.update(chunk)
                size += len(chunk)
            file.flush()
            files.fsync(file.fileno())
        return File(name, size, digest.hexdigest())

    def publish(self) -> None:
        with refusing_os_errors(self._failure):
            sync_directory(self._temporary)
            MACHINE.files.rename(self._temporary, self.path)
            self._temporary = self.path  # A failure to sync is a failure of the backup.
            sync_directory(os.path.dirname(self.path))
            self._temporary = ""
