"""Append-only files that consist of Zstandard frames, which ``zstdcat`` reads as one.

Each frame has its own checksum. After a crash, the intact frames at the beginning of a file are therefore known, and a
file needs no second pass to be compressed or checksummed when it is closed. With zlib, compressing values that look
random would cost several times as much as all other work of the follower.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from typing import BinaryIO, Final

import zstandard

from cluster.base.files.atomic_files import sync_directory, write_all
from cluster.base.machine import MACHINE

FRAME_BYTES_MAX: Final = 256 << 20
_READ_BYTES: Final = 64 << 10


def frame(data: bytes) -> bytes:
    return zstandard.ZstdCompressor(level=1, write_checksum=True).compress(data)


def read_frames(file: BinaryIO) -> Iterator[tuple[bytes, int]]:
    """Yield the verified content of each frame, with the file's size up to its end. Raises ValueError and OSError."""
    data, size, decompressor = b"", 0, zstandard.ZstdDecompressor()
    while data := data or file.read(_READ_BYTES):
        decoder, content = decompressor.decompressobj(), bytearray()
        while True:
            try:
                content += decoder.decompress(data)
            except zstandard.ZstdError:
                raise ValueError("its checksum or its compressed data is wrong") from None
            if len(content) > FRAME_BYTES_MAX:
                raise ValueError("a part of it is too large")
            size += len(data) - len(decoder.unused_data)
            if decoder.eof:
                break
            if not (data := file.read(_READ_BYTES)):
                raise ValueError("it is truncated")
        data = decoder.unused_data
        yield bytes(content), size


def intact_frames(file: BinaryIO) -> Iterator[tuple[bytes, int]]:
    """Do the same for a file that may end with a torn write."""
    with contextlib.suppress(ValueError):
        yield from read_frames(file)


class FrameLog:
    """A new file. All methods raise OSError, after which the file has exactly what was synced before."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._descriptor = MACHINE.files.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND, 0o600)
        self._size = self._synced_size = 0

    def append(self, data: bytes) -> None:
        compressed = frame(data)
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
