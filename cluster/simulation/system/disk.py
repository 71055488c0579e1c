"""A simulated disk that can be slow, fill up, return errors, and lose unsynced data in a power failure.

After a power failure, a file has its synced content plus any prefix of what was appended later. As in a journaling file
system, a prefix of the unsynced directory changes survives too. A file that is renamed over another is flushed first,
as in ext4 and btrfs, unless ``flushes_at_rename`` is off. A sync of a directory also commits the earlier changes of all
other directories, unless ``orders_directories`` is off.

As in Linux, a failed fsync marks the dirty pages clean: readers still see them, and the next fsync succeeds without
writing them. After a power failure they have their old content or zeros, unless they were dirtied again. A failed fsync
of a directory loses nothing.
"""

from __future__ import annotations

import errno
import itertools
import os
import stat
from collections.abc import Callable, Iterator
from random import Random
from typing import TypeAlias

from cluster.simulation.system.descriptors import os_error


class Inode:
    """A file or a directory."""

    def __init__(self, number: int, mode: int, now_ns: int) -> None:
        self.number = number
        self.mode = mode
        self.changed_ns = now_ns
        self.data = bytearray()
        self.synced_data = b""
        self.lost_pages: set[int] = set()
        """The numbers of the pages that a failed sync has marked as clean, although the disk lacks them."""
        self.locks: dict[object, bool] = {}
        """The open files that have a lock, and whether that is shared."""
        self.names: dict[str, Inode] = {}
        self.synced_names: dict[str, Inode] = {}

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)

    def status(self) -> os.stat_result:
        seconds = self.changed_ns / 1e9
        times = {
            "st_mtime": seconds,
            "st_ctime": seconds,
            "st_mtime_ns": self.changed_ns,
            "st_ctime_ns": self.changed_ns,
        }
        fields = self.mode, self.number, 1, 1, os.geteuid(), 0, len(self.data), *[int(seconds)] * 3
        return os.stat_result(fields, times)


Change: TypeAlias = tuple[Inode, str, Inode | None]
"""A directory, a name in it, and what the name stands for from now on."""


class Disk:
    """The files of one machine. Paths are absolute."""

    def __init__(self, unix_ns: Callable[[], int]) -> None:
        self.unix_ns = unix_ns
        self._numbers = itertools.count(2)
        self._root = Inode(1, stat.S_IFDIR | 0o755, 0)
        self._journal: list[list[Change]] = []
        """The changes of names that are not on disk yet. Those of one inner list last together."""
        self.is_failing = False
        """True while every change and every sync fails with EIO."""
        self.flushes_at_rename = True
        """False for a file system such as XFS, where a rename can reach the disk before the content does."""
        self.orders_directories = True
        """False for a file system that promises no more than POSIX: a sync commits only that directory's changes."""
        self.page_bytes = 4096
        """The size of a page, fixed from the first failed sync on. Small pages give holes in small files too."""
        self.free_bytes: int | None = None
        """The room for files to grow; None for no limit."""
        self.sync_ms = 0
        """The time that a sync takes."""
        self.sync_ms_per_mb = 0
        """The further time for each megabyte by which the file has grown since its last sync."""
        self.load_ms = 0
        """The time that reading a data file takes."""
        self.edited: set[str] = set()
        """The paths that :meth:`write` has changed, as an operator does. The reader clears the set."""

    # -- the simulator's side: every change works, and is on disk at once ---------------------------------

    def read(self, path: str, *, is_synced: bool = False) -> bytes | None:
        """Return a file's content, or None if it is missing. ``is_synced``: only what must survive a power failure."""
        if (inode := self.inode_at(path, is_synced=is_synced)) is None:
            return None
        return inode.synced_data if is_synced else bytes(inode.data)

    def inode_at(self, path: str, *, is_synced: bool = False) -> Inode | None:
        """Return a file, or None if it is missing. ``is_synced``: the file that has this name after a power cut."""
        inode = self._root
        for name in filter(None, path.split("/")):
            names = inode.synced_names if is_synced else inode.names
            if name not in names:
                return None
            inode = names[name]
        return inode

    def write(self, path: str, content: bytes | None) -> None:
        """Put a new file in place, with its directories. None removes the file."""
        self.edited.add(path)
        directory = self.make_directory(os.path.dirname(path))
        inode = None
        if content is not None:
            inode = self.new_inode(stat.S_IFREG | 0o644)
            inode.data, inode.synced_data = bytearray(content), content
        self.change_names([(directory, os.path.basename(path), inode)])
        self.sync(directory)

    def make_directory(self, path: str) -> Inode:
        """Return a directory, which is created if it is missing."""
        directory = self._root
        for name in filter(None, path.split("/")):
            if name not in directory.names:
                self.change_names([(directory, name, self.new_inode(stat.S_IFDIR | 0o755))])
                self.sync(directory)
            directory = directory.names[name]
        return directory

    def files(self, directory: str) -> dict[str, bytes]:
        """Return the content of all files below a directory, by their paths."""
        return {
            path: bytes(one.data) for path, one in self._walk(self.find(directory), directory) if not one.is_directory
        }

    def replace_files(self, directory: str, files: dict[str, bytes]) -> None:
        """Replace all files below a directory by a result of :meth:`files`."""
        for path in self.files(directory) | files:
            self.write(path, files.get(path))

    def lose_power(self, rng: Random | None = None) -> None:
        """Forget what was not synced: some of it, or without ``rng`` all of it."""
        self._commit(rng.choice((0, rng.randint(0, len(self._journal)))) if rng else 0)
        self._journal.clear()
        for _path, inode in self._walk(self._root, ""):
            inode.names = dict(inode.synced_names)
            inode.data, inode.lost_pages = bytearray(self.written_back(inode)), set()
            least, most = len(inode.synced_data), len(inode.data)
            if rng is not None and inode.data != inode.synced_data and rng.random() < 0.5:
                is_appended = inode.data.startswith(inode.synced_data)
                size = rng.choice((most, rng.randint(least, most))) if is_appended else most
                inode.synced_data = bytes(inode.data[:size])
            inode.data = bytearray(inode.synced_data)

    def _walk(self, inode: Inode, path: str) -> Iterator[tuple[str, Inode]]:
        yield path, inode
        for name, inner in inode.names.items():
            yield from self._walk(inner, f"{path}/{name}")

    # -- the kernel's side --------------------------------------------------------------------------------

    def find(self, path: str) -> Inode:
        """Return a file or a directory. Raises OSError."""
        inode = self._root
        for name in filter(None, path.split("/")):
            if name not in inode.names:
                raise os_error(errno.ENOENT if inode.is_directory else errno.ENOTDIR)
            inode = inode.names[name]
        return inode

    def new_inode(self, mode: int) -> Inode:
        return Inode(next(self._numbers), mode, self.unix_ns())

    def change_names(self, changes: list[Change]) -> None:
        self._journal.append(changes)
        for directory, name, inode in changes:
            _put(directory.names, name, inode)

    def sync(self, inode: Inode) -> None:
        inode.synced_data = self.written_back(inode)
        places = [place for place, changes in enumerate(self._journal) if any(one[0] is inode for one in changes)]
        if self.orders_directories:
            self._commit(places[-1] + 1 if places else 0)
        else:
            self._journal.sort(key=lambda changes: not any(one[0] is inode for one in changes))
            self._commit(len(places))

    def fail_sync(self, inode: Inode) -> None:
        """Mark the changed pages of a file as clean, without writing them."""
        for page in self._pages(0, len(inode.data)):
            if inode.data[self._span(page)] != inode.synced_data[self._span(page)]:
                inode.lost_pages.add(page)

    def make_dirty(self, inode: Inode, start: int, end: int) -> None:
        """Note a change of these bytes, so that the next sync writes their pages."""
        if inode.lost_pages and start < end:
            inode.lost_pages.difference_update(self._pages(start, end))

    def written_back(self, inode: Inode) -> bytes:
        """Return the content that a file has on disk once the kernel has written all its dirty pages."""
        if not inode.lost_pages:
            return bytes(inode.data)
        content, former = bytearray(inode.data), inode.synced_data[: len(inode.data)].ljust(len(inode.data), b"\0")
        for page in inode.lost_pages:
            content[self._span(page)] = former[self._span(page)]
        return bytes(content)

    def _pages(self, start: int, end: int) -> range:
        return range(start // self.page_bytes, (end - 1) // self.page_bytes + 1)

    def _span(self, page: int) -> slice:
        return slice(page * self.page_bytes, (page + 1) * self.page_bytes)

    def _commit(self, count: int) -> None:
        for directory, name, inode in itertools.chain(*self._journal[:count]):
            _put(directory.synced_names, name, inode)
        del self._journal[:count]


def _put(names: dict[str, Inode], name: str, inode: Inode | None) -> None:
    if inode is None:
        names.pop(name, None)
    else:
        names[name] = inode
