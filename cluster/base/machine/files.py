"""Files, directories and pipes. The methods act like the functions of ``os`` with the same names, and raise OSError."""

from __future__ import annotations

import contextlib
import fcntl
import os
import stat
from typing import BinaryIO, Literal, TypeAlias

from cluster.base import system

Path: TypeAlias = str | bytes | os.PathLike[str]
Mode: TypeAlias = Literal["rb", "wb", "ab", "r+b"]


class FileSystem:
    """The file system and the descriptors of this process."""

    _pinned: tuple[str, os.stat_result] | None = None

    def pin_working_directory(self, path: str) -> None:
        """Let paths that begin with ``path`` lead to the working directory, even after that has been renamed.

        Redis saves to relative paths. Ours are absolute, because some outlive a change of ``dir``.
        """
        self._pinned = path, self.stat(".")

    def _current(self, path: Path) -> Path:
        """Return a path in the pinned directory as a relative one, if that directory has been renamed."""
        if self._pinned is not None:
            (pinned, status), text = self._pinned, os.fsdecode(path)
            with contextlib.suppress(OSError):
                is_moved = f"{text}/".startswith(f"{pinned}/") and os.getcwd() != pinned
                if is_moved and os.path.samestat(os.stat("."), status):
                    return "." + text.removeprefix(pinned)
        return path

    def open(self, path: Path, flags: int, mode: int = 0o777) -> int:
        return os.open(self._current(path), flags, mode)

    def open_file(self, file: Path | int, mode: Mode, buffering: int = -1) -> BinaryIO:
        """Return a file object, as the built-in ``open`` does."""
        return open(file if isinstance(file, int) else self._current(file), mode, buffering)

    def close(self, descriptor: int) -> None:
        os.close(descriptor)

    def dup(self, descriptor: int) -> int:
        return os.dup(descriptor)

    def pipe(self) -> tuple[int, int]:
        return os.pipe()

    def resize_pipe(self, descriptor: int, size_bytes: int) -> None:
        """Set the capacity of a pipe, if the system allows that."""
        system.resize_pipe(descriptor, size_bytes)

    def set_blocking(self, descriptor: int, is_blocking: bool) -> None:
        os.set_blocking(descriptor, is_blocking)

    def isatty(self, descriptor: int) -> bool:
        return os.isatty(descriptor)

    def read(self, descriptor: int, size: int) -> bytes:
        return os.read(descriptor, size)

    def write(self, descriptor: int, data: bytes | bytearray | memoryview) -> int:
        return os.write(descriptor, data)

    def pwrite(self, descriptor: int, data: bytes, offset: int) -> int:
        return os.pwrite(descriptor, data, offset)

    def ftruncate(self, descriptor: int, size: int) -> None:
        os.ftruncate(descriptor, size)

    def truncate(self, path: Path, size: int) -> None:
        os.truncate(self._current(path), size)

    def fsync(self, descriptor: int) -> None:
        os.fsync(descriptor)

    def sync_data(self, descriptor: int) -> None:
        """Write a file's data to the disk, as ``fdatasync`` does."""
        system.sync_data(descriptor)

    def lock(self, descriptor: int, *, is_shared: bool = False) -> None:
        """Lock a file against other processes. Raises BlockingIOError if one has it, unless both locks are shared."""
        fcntl.flock(descriptor, (fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)

    def fchmod(self, descriptor: int, mode: int) -> None:
        os.fchmod(descriptor, mode)

    def fchown(self, descriptor: int, user: int, group: int) -> None:
        os.fchown(descriptor, user, group)

    def fstat(self, descriptor: int) -> os.stat_result:
        return os.fstat(descriptor)

    def stat(self, path: Path, *, follow_symlinks: bool = True) -> os.stat_result:
        return os.stat(self._current(path), follow_symlinks=follow_symlinks)

    def rename(self, source: Path, target: Path) -> None:
        os.rename(self._current(source), self._current(target))

    def link(self, source: Path, target: Path) -> None:
        os.link(self._current(source), self._current(target))

    def unlink(self, path: Path) -> None:
        os.unlink(self._current(path))

    def mkdir(self, path: Path, mode: int = 0o777) -> None:
        os.mkdir(self._current(path), mode)

    def rmdir(self, path: Path) -> None:
        os.rmdir(self._current(path))

    def listdir(self, path: str) -> list[str]:
        return os.listdir(os.fsdecode(self._current(path)))

    def free_bytes(self, directory: str) -> int:
        """Return the space on a directory's disk for the files of an ordinary user."""
        status = os.statvfs(self._current(directory))
        return status.f_bavail * status.f_frsize

    def temporary_directory(self) -> str:
        """Return the directory for large temporary files. /tmp is often in memory, which the nodes need."""
        return os.environ.get("TMPDIR") or ("/var/tmp" if os.access("/var/tmp", os.W_OK) else "/tmp")

    def temporary_file(self, directory: str) -> BinaryIO:
        """Return a new file without a name, for writing and reading."""
        import tempfile  # noqa: PLC0415 - Only a restore needs it, and every command loads this module.

        return tempfile.TemporaryFile(dir=directory)

    def chdir(self, path: Path) -> None:
        os.chdir(path)

    def getcwd(self) -> str:
        return os.getcwd()

    def realpath(self, path: str) -> str:
        return os.path.realpath(os.fsdecode(self._current(path)))

    # Made of the calls above, for every machine -------------------------------------------------------------

    def abspath(self, path: str) -> str:
        return os.path.normpath(path if os.path.isabs(path) else os.path.join(self.getcwd(), path))

    def exists(self, path: Path, *, follow_symlinks: bool = True) -> bool:
        return self._mode(path, follow_symlinks=follow_symlinks) != 0

    def isdir(self, path: Path) -> bool:
        return stat.S_ISDIR(self._mode(path, follow_symlinks=True))

    def isfile(self, path: Path) -> bool:
        return stat.S_ISREG(self._mode(path, follow_symlinks=True))

    def _mode(self, path: Path, *, follow_symlinks: bool) -> int:
        try:
            return self.stat(path, follow_symlinks=follow_symlinks).st_mode
        except (OSError, ValueError):
            return 0
