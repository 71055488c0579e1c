"""Append-only files that consist of gzip members, which ``zcat`` reads as one.

Each member has its own CRC-32. After a crash, the intact members at the beginning of a file are therefore known, and a
file needs no second pass to be compressed or checksummed when it is closed.
"""

from __future__ import annotations

import contextlib
import os
import zlib
from collections.abc import Iterator
from typing import BinaryIO, Final

from cluster.base.files.atomic_files import sync_directory, write_all
from cluster.base.machine import MACHINE

MEMBER_BYTES_MAX: Final = 256 << 20
_GZIP: Final = 16 + zlib.MAX_WBITS
_READ_BYTES: Final = 64 << 10


def member(data: bytes) -> bytes:
    return zlib.compress(data, zlib.Z_BEST_SPEED, _GZIP)


def read_members(file: BinaryIO) -> Iterator[tuple[bytes, int]]:
    """Yield the verified content of each member, with the file's size up to its end. Raises ValueError and OSError."""
    data, size = b"", 0
    while data := data or file.read(_READ_BYTES):
        inflater, content = zlib.decompressobj(_GZIP), bytearray()
        while True:
            try:
                content += inflater.decompress(data, MEMBER_BYTES_MAX + 1 - len(content))
            except zlib.error:
                raise ValueError("its checksum or its compressed data is wrong") from None
            if len(content) > MEMBER_BYTES_MAX:
                raise ValueError("a part of it is too large")
            size += len(data) - len(inflater.unused_data)
            if inflater.eof:
                break
            if not (data := file.read(_READ_BYTES)):
                raise ValueError("it is truncated")
        data = inflater.unused_data
        yield bytes(content), size


def intact_members(file: BinaryIO) -> Iterator[tuple[bytes, int]]:
    """Do the same for a file that may end with a torn write."""
    with contextlib.suppress(ValueError):
        yield from read_members(file)


class GzipLog:
    """A new file. All methods raise OSError, after which the file has exactly what was synced before."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._descriptor = MACHINE.files.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND, 0o600)
        self._size = self._synced_size = 0

    def append(self, data: bytes) -> None:
        compressed = member(data)
        with self._undoing_failure():
            write_all(self._descriptor, compressed)
        self._size += len(compressed)

    def sync(self) -> None:
        with self._undoing_failure():
            MACHINE.files.sync_data(self._descriptor)
            if not self._synced_size:
                sync_directory(os.path.dirname(self.path))
        self._synced_size = self._size

    @contextlib.contextmanager
    def _undoing_failure(self) -> Iterator[None]:
        try:
            yield
        except OSError:
            self._size = self._synced_size
            MACHINE.files.ftruncate(self._descriptor, self._size)
            raise

    def close(self) -> None:
        MACHINE.files.close(self._descriptor)
