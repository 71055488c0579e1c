"""The files of a restore, which stay open from their check until its end.

A file that is deleted or renamed, or whose name gets another file, stays readable as it was checked. A file that is
overwritten in place is refused. After :meth:`HeldFiles.make_private`, that has no effect. Each file has a shared lock,
by which ``backup --keep`` sees the restore. The lock needs no right to write.
"""

from __future__ import annotations

import contextlib
import shutil
from typing import BinaryIO, Final, NamedTuple

from cluster.base.machine import MACHINE

SHARE_OF_FREE_SPACE: Final = 4
"""Copies take at most one part in so many, because a node may write to the same disk."""


class Version(NamedTuple):
    """The metadata that changes when a file is written to."""

    size: int
    changed_ns: int


class HeldFiles:
    """Open files by their paths."""

    def __init__(self) -> None:
        self._originals: dict[str, tuple[BinaryIO, Version]] = {}
        self._copies: dict[str, BinaryIO] = {}
        self._stack = contextlib.ExitStack()

    def __contains__(self, path: str) -> bool:
        return path in self._originals

    def close(self) -> None:
        self._stack.close()

    def hold(self, path: str, source: str | None = None) -> Version:
        """Open a file unless it is open, and return its version at that time. ``source`` is read in its place."""
        if path not in self._originals:
            stream = self._stack.enter_context(MACHINE.files.open_file(source or path, "rb"))
            with contextlib.suppress(OSError):  # Some file systems have no locks.
                MACHINE.files.lock(stream.fileno(), is_shared=True)
            self._originals[path] = stream, _version_of(stream)
        return self._originals[path][1]

    def rewound(self, path: str) -> BinaryIO:
        """Return a file for reading from its beginning. The caller leaves it open. Raises OSError."""
        self.hold(path)
        if path not in self._copies:
            self.require_unchanged(path)
        stream = self._copies.get(path, self._originals[path][0])
        stream.seek(0)
        return stream

    def require_unchanged(self, path: str) -> None:
        """Raise OSError if a file was written to since it was opened, or if its file server has deleted it."""
        stream, version = self._originals[path]
        if _version_of(stream) != version:
            raise OSError(0, "it has changed since it was opened", path)

    def make_private(self, paths: list[str]) -> str:
        """Copy files into temporary files without names. Return the cause if that fails, and else an empty text."""
        directory, copies = MACHINE.files.temporary_directory(), {}
        try:
            if sum(self.hold(path).size for path in paths) * SHARE_OF_FREE_SPACE > MACHINE.files.free_bytes(directory):
                return f"{directory} has too little free space"
            with contextlib.ExitStack() as stack:
                for path in paths:
                    copy = copies[path] = stack.enter_context(MACHINE.files.temporary_file(directory))
                    shutil.copyfileobj(self.rewound(path), copy)
                    copy.flush()
                    self.require_unchanged(path)
                self._stack.push(stack.pop_all())
        except OSError as error:
            return f"{error.filename or directory}: {error.strerror}"
        self._copies |= copies
        return ""


def _version_of(stream: BinaryIO) -> Version:
    status = MACHINE.files.fstat(stream.fileno())
    return Version(status.st_size, status.st_mtime_ns)
