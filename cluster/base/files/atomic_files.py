"""Durable replacement of files: after a crash, there is the complete old version or the complete new one.

:class:`Replacement` writes the new version to a temporary file, and renames that to the final name.
:func:`sync_directory` makes the names in a directory durable. All code of the server that replaces an important file
uses this module.

Some files can be written, but not replaced: the file is a mount of its own, the directory belongs to another user, or
the disk has no space for a second file. :func:`write_in_place` overwrites them. A power cut at that moment can damage a
file of more than one block.

A file is on disk before it gets its final name. A disk error is raised. It is no error if a directory does not support
fsync (SMB, shared directories of virtual machines): names there are as durable as the system makes them.

See Redis 7.0.15, util.c: fsyncFileDir.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from types import TracebackType
from typing import BinaryIO, Final, Literal

from cluster.base.errors import reason_of
from cluster.base.machine import MACHINE
from cluster.base.shell_commands import as_argument, shell_command

_DIRECTORY_NOT_OPENED: Final = frozenset({errno.EISDIR, errno.EACCES, errno.EPERM})
_DIRECTORY_NOT_SYNCED: Final = frozenset({errno.EINVAL, errno.EBADF, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS})

DATA_FILE_MODE: Final = 0o660
DATA_DIRECTORY_MODE: Final = 0o770
"""Other local users could otherwise read the data without a password. The umask decides what the group may do."""
_PRIVATE: Final = 0o600

Step = Literal["open", "write", "flush", "fsync", "close", "rename", "fsync directory"]


def sync_directory(directory: str) -> None:
    """Make renames and removals in ``directory`` durable, if the file system supports that. Raises OSError."""
    try:
        descriptor = MACHINE.files.open(directory or ".", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError as failure:
        if failure.errno in _DIRECTORY_NOT_OPENED:
            return
        raise
    try:
        MACHINE.files.fsync(descriptor)
    except OSError as failure:
        if failure.errno not in _DIRECTORY_NOT_SYNCED:
            raise
    finally:
        MACHINE.files.close(descriptor)


def remove_quietly(path: str) -> None:
    """Remove a file, if it exists and can be removed."""
    with contextlib.suppress(OSError):
        MACHINE.files.unlink(path)


def write_all(descriptor: int, data: bytes) -> None:
    """Write every byte. Raises OSError."""
    view = memoryview(data)
    while view:
        view = view[MACHINE.files.write(descriptor, view) :]


def write_in_place(descriptor: int, content: bytes, *, fsync: bool) -> None:
    """Overwrite a text file. Raises OSError; if the disk has no space for the content, the old one stays.

    A power cut can keep the content without its length, or the reverse. So a file grows by blank lines, which are on
    disk before longer content is written. Blank lines also fill the place of old content that was longer, until the new
    content is on disk. Without ``fsync``, the caller removes them after its own sync.
    """
    old_bytes = MACHINE.files.fstat(descriptor).st_size
    if len(content) > old_bytes:
        try:
            _write_at(descriptor, b"\n" * (len(content) - old_bytes), old_bytes)
            MACHINE.files.fsync(descriptor)
        except OSError:
            with contextlib.suppress(OSError):
                MACHINE.files.ftruncate(descriptor, old_bytes)
            raise
    _write_at(descriptor, content.ljust(old_bytes, b"\n"), 0)
    if fsync:
        MACHINE.files.fsync(descriptor)
        if len(content) < old_bytes:
            MACHINE.files.ftruncate(descriptor, len(content))


def _write_at(descriptor: int, data: bytes, offset: int) -> None:
    if MACHINE.files.pwrite(descriptor, data, offset) != len(data):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def may_write_in_place(failure: OSError) -> bool:
    """Return whether to overwrite a file that could not be replaced.

    Not after EIO: the disk may have lost data that it reported as written.
    """
    return failure.errno != errno.EIO


def reason_with_owner(failure: BaseException, path: str) -> str:
    """Return why a file cannot be opened, and the remedy if another user owns it, as after a trial as root."""
    if isinstance(failure, PermissionError):
        for each in (path, os.path.dirname(path)):  # A directory of another user hides its files.
            with contextlib.suppress(OSError):
                if (owner := MACHINE.files.stat(each).st_uid) != os.geteuid():
                    command = shell_command("chown", os.geteuid(), as_argument(each))  # -R could hit all of /tmp or /.
                    return f"{reason_of(failure)}. The owner of {each} is the user with id {owner}. Run: {command}"
    return reason_of(failure)


def make_private(descriptor: int) -> None:
    """Give a file that others can read the mode 0600, as :class:`Replacement` does. Raises OSError."""
    if MACHINE.files.fstat(descriptor).st_mode & stat.S_IROTH:
        MACHINE.files.fchmod(descriptor, _PRIVATE)


def _may_give(user: int, group: int) -> bool:
    """Return whether the system lets this process give a file of its own to ``user`` and ``group``."""
    return os.geteuid() == 0 or (user == os.geteuid() and group in os.getgroups())


class Replacement:
    """The new version of a file: written to ``temporary``, made durable, and renamed to ``path`` at the end.

        replacement = Replacement(path, temporary)
        try:
            with replacement as file:
                file.write(…)
        except OSError as failure:
            …  # replacement.step names the failed step. The old file is unchanged, and ``temporary`` is removed.

    If "fsync directory" fails, the new version is already in place.
    """

    def __init__(self, path: str, temporary: str, *, mode: int = DATA_FILE_MODE, has_secrets: bool = False) -> None:
        """Prepare a replacement. The umask applies to ``mode``.

        With ``has_secrets``, the file gets mode 0600. If the old file has a mode that keeps others from reading it, it
        keeps that mode. It also keeps the old owner, if that is allowed.
        """
        self._path = path
        self._temporary = temporary
        self._mode = _PRIVATE if has_secrets else mode
        self._has_secrets = has_secrets
        self._file: BinaryIO
        self.step: Step = "open"

    def __enter__(self) -> BinaryIO:
        flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
        self._file = MACHINE.files.open_file(MACHINE.files.open(self._temporary, flags, self._mode), "wb")
        self.step = "write"
        return self._file

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None:
            self._abandon()
            return
        try:
            self._finish()
        except BaseException:
            self._abandon()
            raise
        self.step = "fsync directory"
        sync_directory(os.path.dirname(self._path))

    def _finish(self) -> None:
        file = self._file
        self.step = "flush"
        file.flush()
        if self._has_secrets:
            self._copy_mode(file.fileno())
        self.step = "fsync"
        MACHINE.files.fsync(file.fileno())
        self.step = "close"
        file.close()
        self.step = "rename"
        MACHINE.files.rename(self._temporary, self._path)

    def _copy_mode(self, descriptor: int) -> None:
        mode = _PRIVATE
        new = MACHINE.files.fstat(descriptor)
        try:
            old = MACHINE.files.stat(self._path)
            if not old.st_mode & stat.S_IROTH:
                mode = stat.S_IMODE(old.st_mode)
            # systemd's SystemCallFilter=~@privileged kills a process that calls fchown, even if it changes nothing.
            if (old.st_uid, old.st_gid) != (new.st_uid, new.st_gid) and _may_give(old.st_uid, old.st_gid):
                MACHINE.files.fchown(descriptor, old.st_uid, old.st_gid)
        except OSError:
            pass  # There is no old file.
        if mode != stat.S_IMODE(new.st_mode):
            with contextlib.suppress(OSError):  # Some file systems have no modes.
                MACHINE.files.fchmod(descriptor, mode)

    def _abandon(self) -> None:
        with contextlib.suppress(OSError):  # Closing first writes the rest of the buffer.
            self._file.close()
        remove_quietly(self._temporary)
