"""A queue of bytes that wait for a socket."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

PIECE_BYTES: Final = 64 * 1024
"""Shorter pieces are joined, so that a long queue needs few objects and few system calls."""
SEND_BYTES_MAX: Final = 1024 * 1024
"""The maximum that is sent before clients are served again."""


class ByteQueue:
    """Bytes in order. No operation copies more than the bytes that it adds."""

    def __init__(self) -> None:
        self._pieces: deque[bytes | bytearray | memoryview] = deque()
        self.size = 0

    def add(self, data: bytes) -> None:
        """Append bytes."""
        self.size += len(data)
        last = self._pieces[-1] if self._pieces else None
        if len(data) >= PIECE_BYTES:
            self._pieces.append(data)
        elif isinstance(last, bytearray) and len(last) < PIECE_BYTES:
            last += data
        elif data:
            self._pieces.append(bytearray(data))

    def take_all(self, other: ByteQueue) -> None:
        """Append the bytes of another queue, which is empty afterwards."""
        if other.size < PIECE_BYTES:
            self.add(b"".join(other._pieces))
        else:
            self._pieces += other._pieces
            self.size += other.size
        other.clear()

    def clear(self) -> None:
        """Drop all bytes."""
        self._pieces.clear()
        self.size = 0

    def send(self, send: Callable[[memoryview], int], extra_bytes: int = 0) -> None:
        """Give bytes to ``send``, until it blocks or has taken SEND_BYTES_MAX + ``extra_bytes``. Raises OSError."""
        pieces, goal = self._pieces, max(self.size - SEND_BYTES_MAX - extra_bytes, 0)
        while self.size > goal:
            first = pieces[0] = memoryview(pieces[0])  # It must not grow from now on: TLS repeats the same bytes.
            try:
                sent = send(first[:SEND_BYTES_MAX])
            except BlockingIOError:
                return
            self.size -= sent
            if sent < len(first):
                pieces[0] = first[sent:]
            else:
                pieces.popleft()
