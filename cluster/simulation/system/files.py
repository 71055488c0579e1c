"""The calls for files and pipes of a simulated process."""

from __future__ import annotations

import errno
import io
import os
import stat
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, BinaryIO, Final, cast

from cluster.base.machine.files import FileSystem, Mode, Path
from cluster.simulation.system.descriptors import Descriptor, PipeEnd, os_error
from cluster.simulation.system.disk import Inode
from cluster.simulation.system.failing_calls import Call

if TYPE_CHECKING:
    from cluster.simulation.system.process import SimulatedProcess

_FLAGS: Final = {
    "rb": os.O_RDONLY,
    "r+b": os.O_RDWR,
    "wb": os.O_WRONLY | os.O_CREAT | os.O_TRUNC,
    "ab": os.O_WRONLY | os.O_CREAT | os.O_APPEND,
}
_ROOM_BYTES: Final = 1 << 40
_PIECE_MS: Final = 100
"""A slow disk delivers a data file in pieces that take this long each. A node serves clients between them."""


class OpenFile(Descriptor):
    """A file or a directory, with the position of its reader or writer."""

    def __init__(self, inode: Inode, flags: int) -> None:
        super().__init__()
        self.inode = inode
        self.flags = flags
        self.position = 0

    def read(self, size: int) -> bytes:
        if self.inode.is_directory:
            raise os_error(errno.EISDIR)
        data = bytes(self.inode.data[self.position : self.position + size])
        self.position += len(data)
        return data

    def close(self) -> None:
        self.inode.locks.pop(self, None)


class SimulatedFiles(FileSystem):
    def __init__(self, process: SimulatedProcess) -> None:
        self.process = process
        self._disk = process.host.disk
        self.directory = "/"
        """The working directory."""

    def _find(self, path: Path) -> Inode:
        return self._disk.find(self.abspath(os.fsdecode(path)))

    def _parent_and_name(self, path: Path) -> tuple[Inode, str]:
        directory, name = os.path.split(self.abspath(os.fsdecode(path)))
        return self._disk.find(directory), name

    def _set_name(self, path: Path, inode: Inode | None) -> None:
        self._disk.change_names([(*self._parent_and_name(path), inode)])

    def file(self, descriptor: int) -> OpenFile:
        file = self.process.get(descriptor)
        if not isinstance(file, OpenFile):
            raise os_error(errno.EINVAL)
        return file

    def _change(self, step: Callable[[], object] = lambda: None, *, is_seen: bool = False) -> None:
        """Take a step that changes the disk. A child takes it later if others can see it."""

        def checked() -> None:
            if self._disk.is_failing:
                raise os_error(errno.EIO)
            step()

        self.process.before_effect()
        if is_seen and self.process.steps is not None:
            self.process.steps.append((0, checked))
        else:
            checked()

    def _meet_failure(self, call: Call, data: bytes = b"") -> bytes:
        self.process.check_alive()
        return self.process.host.failing_calls.apply(call, data, lambda late_ms: self.process.sleep(late_ms / 1000))

    def open(self, path: Path, flags: int, mode: int = 0o777) -> int:
        directory, name = self._parent_and_name(path)
        if flags & os.O_CREAT and name not in directory.names:
            self._change()
            self._set_name(path, self._disk.new_inode(stat.S_IFREG | mode & 0o755))
        elif flags & os.O_CREAT and flags & os.O_EXCL:
            raise os_error(errno.EEXIST)
        inode = self._find(path)
        if flags & os.O_TRUNC:
            self._resize(inode, 0)
        return self.process.add(OpenFile(inode, flags))

    def open_file(self, file: Path | int, mode: Mode, buffering: int = -1) -> BinaryIO:
        raw = _RawFile(self, file if isinstance(file, int) else self.open(file, _FLAGS[mode], 0o666), buffering == 0)
        return cast(BinaryIO, raw if buffering == 0 else io.BufferedRandom(raw))

    def close(self, descriptor: int) -> None:
        self.process.close(descriptor)

    def dup(self, descriptor: int) -> int:
        return self.process.add(self.process.get(descriptor))

    def resize_pipe(self, descriptor: int, size_bytes: int) -> None:
        """Do nothing: a simulated pipe has room for any amount."""

    def pipe(self) -> tuple[int, int]:
        self.process.check_alive()
        end = PipeEnd()
        return self.process.add(end), self.process.add(end.other)

    def set_blocking(self, descriptor: int, is_blocking: bool) -> None:
        self.process.get(descriptor).is_blocking = is_blocking

    def isatty(self, descriptor: int) -> bool:
        return False

    def read(self, descriptor: int, size: int) -> bytes:
        return self.process.read(self.process.get(descriptor), size)

    def write(self, descriptor: int, data: bytes | bytearray | memoryview) -> int:
        file = self.process.get(descriptor)
        if not isinstance(file, OpenFile):
            return self.process.write(file, bytes(data))
        taken = self._meet_failure("write", bytes(data))
        if file.flags & os.O_APPEND:
            file.position = len(file.inode.data)
        count = self._write_at(file, taken, file.position)
        file.position += count
        return count

    def pwrite(self, descriptor: int, data: bytes, offset: int) -> int:
        return self._write_at(self.file(descriptor), self._meet_failure("write", data), offset)

    def _write_at(self, file: OpenFile, data: bytes, offset: int) -> int:
        inode, disk = file.inode, self._disk
        if file.flags & os.O_ACCMODE == os.O_RDONLY:
            raise os_error(errno.EBADF)
        self._change()
        if disk.free_bytes is not None and data:
            data = data[: max(len(inode.data) + disk.free_bytes - offset, 0)]
            if not data:
                raise os_error(errno.ENOSPC)
            disk.free_bytes -= max(offset + len(data) - len(inode.data), 0)
        inode.data += bytes(max(offset - len(inode.data), 0))
        inode.data[offset : offset + len(data)] = data
        disk.make_dirty(inode, offset, offset + len(data))
        inode.changed_ns = disk.unix_ns()
        return len(data)

    def ftruncate(self, descriptor: int, size: int) -> None:
        self._resize(self.file(descriptor).inode, size)

    def truncate(self, path: Path, size: int) -> None:
        self._resize(self._find(path), size)

    def _resize(self, inode: Inode, size: int) -> None:
        self._change()
        self._disk.make_dirty(inode, size, len(inode.data))
        inode.data = inode.data[:size].ljust(size, b"\0")
        inode.changed_ns = self._disk.unix_ns()

    def fsync(self, descriptor: int) -> None:
        inode = self.file(descriptor).inode
        megabytes = max(len(inode.data) - len(inode.synced_data), 0) >> 20
        self.process.sleep((self._disk.sync_ms + megabytes * self._disk.sync_ms_per_mb) / 1000)
        try:
            self._meet_failure("sync")
        except OSError:
            self._disk.fail_sync(inode)
            raise
        self._change(lambda: self._disk.sync(inode), is_seen=inode.is_directory)

    def sync_data(self, descriptor: int) -> None:
        self.fsync(descriptor)

    def lock(self, descriptor: int, *, is_shared: bool = False) -> None:
        file = self.file(descriptor)
        locks = file.inode.locks
        if any(other is not file and not (is_shared and shares) for other, shares in locks.items()):
            raise os_error(errno.EAGAIN)
        locks[file] = is_shared

    def fchmod(self, descriptor: int, mode: int) -> None:
        self.file(descriptor).inode.mode = stat.S_IFREG | mode

    def fchown(self, descriptor: int, user: int, group: int) -> None:
        raise os_error(errno.EPERM)

    def fstat(self, descriptor: int) -> os.stat_result:
        return self.file(descriptor).inode.status()

    def stat(self, path: Path, *, follow_symlinks: bool = True) -> os.stat_result:
        return self._find(path).status()

    def rename(self, source: Path, target: Path) -> None:
        def move() -> None:
            inode, (directory, name) = self._find(source), self._parent_and_name(target)
            if name in directory.names and self._disk.flushes_at_rename:
                inode.synced_data = self._disk.written_back(inode)
            self._disk.change_names([(*self._parent_and_name(source), None), (directory, name, inode)])

        self._meet_failure("rename")
        self._change(move, is_seen=True)

    def link(self, source: Path, target: Path) -> None:
        inode = self._find(source)
        self._change(lambda: self._set_name(target, inode))

    def unlink(self, path: Path) -> None:
        self._find(path)
        self._change(lambda: self._set_name(path, None))

    def mkdir(self, path: Path, mode: int = 0o777) -> None:
        if self.exists(path):
            raise os_error(errno.EEXIST)
        self._change(lambda: self._set_name(path, self._disk.new_inode(stat.S_IFDIR | mode)))

    def rmdir(self, path: Path) -> None:
        if self._find(path).names:
            raise os_error(errno.ENOTEMPTY)
        self.unlink(path)

    def listdir(self, path: str) -> list[str]:
        return list(self._find(path).names)

    def free_bytes(self, directory: str) -> int:
        return _ROOM_BYTES if self._disk.free_bytes is None else self._disk.free_bytes

    def temporary_directory(self) -> str:
        return "/"

    def temporary_file(self, directory: str) -> BinaryIO:
        return self.open_file(self.process.add(OpenFile(self._disk.new_inode(stat.S_IFREG), os.O_RDWR)), "r+b")

    def chdir(self, path: Path) -> None:
        self._find(path)
        self.directory = self.abspath(os.fsdecode(path))

    def getcwd(self) -> str:
        return self.directory

    def realpath(self, path: str) -> str:
        return self.abspath(path)


class _RawFile(io.RawIOBase):
    """A file object without a buffer. The node reads its data files that way, so ``is_slow`` stands for them."""

    def __init__(self, files: SimulatedFiles, descriptor: int, is_slow: bool) -> None:
        self._files = files
        self._descriptor = descriptor
        self._load_ms = files.process.host.disk.load_ms if is_slow else 0

    def fileno(self) -> int:
        return self._descriptor

    def readable(self) -> bool:
        return True

    writable = seekable = readable

    def readinto(self, buffer: Any) -> int:
        size, file = len(buffer), self._files.file(self._descriptor)
        if self._load_ms and file.position < len(file.inode.data):
            size = min(size, len(file.inode.data) * _PIECE_MS // self._load_ms + 16)
            self._files.process.sleep(min(self._load_ms, _PIECE_MS) / 1000)
        data = self._files.read(self._descriptor, size)
        buffer[: len(data)] = data
        return len(data)

    def write(self, data: Any) -> int:
        return self._files.write(self._descriptor, data)

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        file = self._files.file(self._descriptor)
        file.position = offset + (0, file.position, len(file.inode.data))[whence]
        return file.position

    def truncate(self, size: int | None = None) -> int:
        size = self.tell() if size is None else size
        self._files.ftruncate(self._descriptor, size)
        return size

    def close(self) -> None:
        if not self.closed and self._files.process.is_alive:
            self._files.close(self._descriptor)
        super().close()
