"""Locks, reads and writes nodes.conf. Saves are atomic, with one exception.

Redis always overwrites the file in place. Here that is done only while the content fits into one block. It saves a
resharding thousands of renames, each of which costs several times an fsync. A file that grows in place needs a further
fsync. So spaces at the end of the last line round the length up, and most saves leave the length as it is.

Larger content is written to a new file, which then replaces the old one. Sometimes that is impossible: the file is a
bind mount, the directory is read-only, or the disk has no space for a second file. Then the file is overwritten in
place too. The exception: a power cut at that moment can damage a file of more than one block.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import os
import weakref
from typing import Final

from cluster.base.errors import ConfigError, reason_of
from cluster.base.files.atomic_files import (
    may_write_in_place,
    reason_with_owner,
    remove_quietly,
    sync_directory,
    write_all,
    write_in_place,
)
from cluster.base.files.text_files import normalized_text
from cluster.base.machine import MACHINE
from cluster.gossip.nodes_conf.parser import LoadedConfig, parse

BLOCK_BYTES: Final = 4096
"""The size that a disk writes in one step. Content within one block is never half old and half new."""
STEP_BYTES: Final = 512
"""The length of a file within one block is a multiple of this."""


class NodesConfFile:
    """The file nodes.conf, locked against a second node from :meth:`lock` until :meth:`close`.

    The lock belongs to the file and not to its name. So a save that replaces the file locks the new one first.
    """

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = MACHINE.files.realpath(os.fspath(path))  # Saving must replace the file, not a symbolic link to it.
        self.name = os.fspath(path)
        self._lock_fd = -1
        """Descriptor of the file that has the name now, open for writing; -1: not locked."""
        self._length = -1
        """The length of that file's content, if this object wrote it; -1: not known."""
        self._is_name_durable = False
        """True if that file still has the name after a power cut."""

    def lock(self) -> None:
        """Create the file if it is missing, and lock it. Raises ConfigError with Redis's message if that fails."""
        while self._lock_fd < 0:
            try:
                fd = MACHINE.files.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644)
            except OSError as error:
                reason = reason_with_owner(error, self.path)
                raise ConfigError(f"Can't open {self.name} in order to acquire a lock: {reason}") from error
            try:
                MACHINE.files.lock(fd)
            except OSError as error:
                MACHINE.files.close(fd)
                if error.errno != errno.EWOULDBLOCK:
                    raise ConfigError(f"Impossible to lock {self.name}: {os.strerror(error.errno or 0)}") from error
                raise ConfigError(
                    f"Sorry, the cluster configuration file {self.name} is already used by a different Redis Cluster "
                    "node. Please make sure that different nodes use different cluster configuration files."
                ) from error
            if self._is_current(fd):
                self._lock_fd = fd
            else:
                MACHINE.files.close(fd)  # Another node replaced the file between the open and the flock.
        # Otherwise a forked child would keep the lock after this process is killed, and the node could not restart.
        if MACHINE.process.owns_interpreter:
            os.register_at_fork(after_in_child=functools.partial(_close_after_fork, weakref.ref(self)))

    @property
    def is_locked(self) -> bool:
        return self._lock_fd >= 0

    def follow_to(self, path: str) -> bool:
        """Return whether ``path`` names the locked file, for example after a rename, and use that path if so."""
        with contextlib.suppress(OSError):
            if self.is_locked and os.path.samestat(MACHINE.files.fstat(self._lock_fd), MACHINE.files.stat(path)):
                self.path, self.name = MACHINE.files.realpath(path), path
                return True
        return False

    def _is_current(self, fd: int) -> bool:
        try:
            return os.path.samestat(MACHINE.files.fstat(fd), MACHINE.files.stat(self.path))
        except FileNotFoundError:
            return False

    def load(self, now_ms: int) -> LoadedConfig | None:
        """Read the file. Return None if it is missing or empty. Raises ConfigError."""
        try:
            with MACHINE.files.open_file(self.path, "rb") as file:
                content = file.read()
            text = normalized_text(content).decode("latin-1")
        except FileNotFoundError:
            return None
        except OSError as error:
            raise ConfigError(f"Loading the cluster node config from {self.name}: {reason_of(error)}") from error
        if text.rstrip("\0").endswith("\n"):
            text = text.rstrip("\0")  # A power cut can keep the old content with the length of the new one.
        return parse(text, now_ms) if content else None

    def save(self, text: str, *, fsync: bool) -> None:
        """Replace the content of the file. With ``fsync`` it is on disk when this returns. Raises OSError."""
        content = _padded(text.encode("latin-1", "replace"))
        fits_in_place = 0 <= self._length <= BLOCK_BYTES and len(content) <= BLOCK_BYTES
        can_overwrite = (
            fits_in_place
            and self._lock_fd >= 0
            and (self._is_name_durable or not fsync)
            and self._is_current(self._lock_fd)  # False if the file was deleted or replaced.
        )
        if not can_overwrite or not self._overwrite(content, fsync=fsync):
            try:
                self._replace(content)
            except OSError as failure:
                can_overwrite = may_write_in_place(failure) and self._lock_fd >= 0 and self._is_current(self._lock_fd)
                if not can_overwrite or not self._overwrite(content, fsync=fsync):
                    self._length = -1
                    raise
        self._length = len(content)
        if fsync:
            self._sync_name()

    def sync(self) -> None:
        """Put content on disk that was saved without ``fsync``. Raises OSError."""
        if self._lock_fd < 0:
            return
        try:
            MACHINE.files.fsync(self._lock_fd)
            if 0 <= self._length < MACHINE.files.fstat(self._lock_fd).st_size:
                MACHINE.files.ftruncate(self._lock_fd, self._length)  # The blank lines of write_in_place.
            self._sync_name()
        except OSError:
            self._length = -1  # Another fsync can succeed although pages are lost, so the next save writes a new file.
            raise

    def _overwrite(self, content: bytes, *, fsync: bool) -> bool:
        """Overwrite the old content. Return False if that failed."""
        try:
            write_in_place(self._lock_fd, content, fsync=fsync)
        except OSError:
            return False
        return True

    def _replace(self, content: bytes) -> None:
        """Write a new file, lock it, and put it in place of the old one."""
        # Only the holder of the lock writes here, so the name of the new file may be the same each time.
        temporary = f"{self.path}.tmp"
        fd = MACHINE.files.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o644)
        try:
            if self._lock_fd >= 0:
                MACHINE.files.lock(fd)
            write_all(fd, content)
            MACHINE.files.fsync(fd)  # Otherwise a power cut can keep the new name without the content.
            MACHINE.files.rename(temporary, self.path)
        except BaseException:
            MACHINE.files.close(fd)
            remove_quietly(temporary)
            raise
        if self._lock_fd >= 0:
            MACHINE.files.close(self._lock_fd)
            self._lock_fd = fd
        else:
            MACHINE.files.close(fd)
        self._is_name_durable = False

    def _sync_name(self) -> None:
        """Make the file's name outlast a power cut. Until then, the file that it has replaced can return."""
        if not self._is_name_durable:
            sync_directory(os.path.dirname(self.path))
            self._is_name_durable = True

    def close(self) -> None:
        """Release the lock."""
        if self._lock_fd >= 0:
            MACHINE.files.close(self._lock_fd)
            self._lock_fd = -1
        self._length = -1
        self._is_name_durable = False


def _padded(content: bytes) -> bytes:
    """Return the content with spaces before its last line break. Redis skips them too."""
    if len(content) > BLOCK_BYTES or not content.endswith(b"\n"):
        return content
    return content[:-1] + b" " * (-len(content) % STEP_BYTES) + b"\n"


def _close_after_fork(reference: weakref.ref[NodesConfFile]) -> None:
    file = reference()
    if file is not None:
        file.close()
