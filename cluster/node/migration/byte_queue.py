"""A queue of bytes that wait for a socket."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

CHUNK_BYTES: Final = 64 * 1024
"""Shorter chunks are joined, so that a long queue needs few objects and few system calls."""
SEND_BYTES_MAX: Final = 1024 * 1024
"""The maximum that is sent before clients are served again."""


class ByteQueue:
    """Bytes in order. No operation copies more than the bytes that it adds."""

    def __init__(self) -> None:
        self._chunks: deque[bytes | bytearray | memoryview] = deque()
        self.size = 0

    def add(self, data: bytes) -> None:
        self.size += len(data)
        last = self._chunks[-1] if self._chunks else None
        if len(data) >= CHUNK_BYTES:
            self._chunks.append(data)
        elif isinstance(last, bytearray) and len(last) < CHUNK_BYTES:
            last += data
        elif data:
            self._chunks.append(bytearray(data))

    def take_all(self, other: ByteQueue) -> None:
        """Append the bytes of another queue, which is empty afterwards."""
        if other.size < CHUNK_BYTES:
            self.add(b"".join(other._chunks))
        else:
            self._chunks += other._chunks
            self.size += other.size
        other.clear()

    def clear(self) -> None:
        self._chunks.clear()
        self.size = 0

    def send(self, send: Callable[[memoryview], int], extra_bytes: int = 0) -> None:
        """Give bytes to ``send``, until it blocks or has taken SEND_BYTES_MAX + ``extra_bytes``. Raises OSError."""
        chunks, goal = self._chunks, max(self.size - SEND_BYTES_MAX - extra_bytes, 0)
        while self.size > goal:
            first = chunks[0] = memoryview(chunks[0])  # It must not grow from now on: TLS repeats the same bytes.
            try:
                sent = send(first[:SEND_BYTES_MAX])
            except BlockingIOError:
                return
            self.size -= sent
            if sent < len(first):
                chunks[0] = first[sent:]
            else:
                chunks.popleft()
