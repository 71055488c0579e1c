"""The replication backlog: the newest part of the replication stream, kept for replicas that lost their connection.

This is one shared copy of the end of the stream. Partial resynchronisations read from it. Connected replicas read from
it too: each has a *cursor* into the backlog and not a copy in its output buffer.

``first_byte_offset + histlen - 1`` is the offset of the last byte; the first byte of a stream has offset 1. Chunks are
immutable, so sending one to ten replicas copies nothing. Bytes that a replica still has to read are never dropped, even
if the backlog then exceeds its configured size.

See Redis 7.0 replication.c, "replication buffer" functions.
"""

from __future__ import annotations

import sys
from bisect import bisect_left, bisect_right
from typing import Final, final

from cluster.base.compat.families import Family

MIN_SIZE_BYTES = 16 * 1024
"""The smallest size; a lower repl-backlog-size is raised to it."""

CHUNK_BYTES = 16 * 1024
"""The approximate size of chunks into which small appends are joined. A separate object for each 30-byte command would
take 100 bytes."""

_BYTES_HEADER: Final = 33
_SMALL_BLOCK_BYTES: Final = 512
_INTEGER_BYTES: Final = 32
_MERGE_AFTER_APPENDS = 64
_COMPACT_AFTER_DROPS = 64


def object_bytes(length: int) -> int:
    """Return the memory for a bytes object of this length: a multiple of 16, plus 8 from glibc if it is large."""
    size = _BYTES_HEADER + length
    return (size + 15 if size <= _SMALL_BLOCK_BYTES else size + 23) & ~15


@final
class Backlog:
    """A part of the stream that grows at its end and is trimmed by whole chunks at its beginning."""

    def __init__(self, size_bytes: int, first_byte_offset: int) -> None:
        self.size_bytes = size_bytes
        self.first_byte_offset = first_byte_offset
        """The offset of the first stored byte. If the backlog is empty, that of the next appended byte."""
        self.histlen = 0
        self.unreadable_until: dict[Family | bytes, int] = {}
        """The last offset with a command that a family cannot run, or that needs the added type of this name."""
        self._chunks: list[bytes] = []
        self._starts: list[int] = []
        # Both lists are trimmed later: entries before _head are dropped chunks.
        self._head = 0
        # Entries from _merged on are recent small appends, which will be joined into one chunk.
        self._merged = 0
        self._small_bytes = 0
        # The memory of the objects in _chunks, without the shared empty one that replaces dropped chunks.
        self._held_bytes = 0
        # As much memory as the first chunk will take. Redis allocates that at once, so maxmemory can be set just above
        # the used memory without an eviction when the backlog fills.
        self._reserve = bytes(CHUNK_BYTES)

    @classmethod
    def starting_after(cls, stream_offset: int, size_bytes: int) -> Backlog:
        """Return an empty backlog for a stream whose last offset is ``stream_offset``."""
        return cls(size_bytes=max(size_bytes, MIN_SIZE_BYTES), first_byte_offset=stream_offset + 1)

    @property
    def next_offset(self) -> int:
        """The offset of the next appended byte."""
        return self.first_byte_offset + self.histlen

    @property
    def memory_bytes(self) -> int:
        """The memory of the backlog: the chunks or their reserve, the integers of their offsets, and both lists."""
        lists = sys.getsizeof(self._chunks) + sys.getsizeof(self._starts)
        reserve = object_bytes(CHUNK_BYTES) if self._reserve else 0
        return self._held_bytes + _INTEGER_BYTES * len(self._starts) + lists + reserve

    def shares(self, data: bytes, end: int) -> bool:
        """Return True if the backlog contains the object ``data``, whose bytes end before offset ``end``."""
        index = bisect_left(self._starts, end - len(data), self._head)
        return index < len(self._chunks) and self._chunks[index] is data

    def copy(self) -> Backlog:
        """Return a backlog that shares the present chunks, and keeps them whatever happens to this one."""
        other = Backlog(self.size_bytes, self.first_byte_offset)
        for chunk in self._chunks[self._head :]:
            other._append_chunk(chunk)
        return other

    def resize(self, size_bytes: int, keep_from: int | None = None) -> None:
        """Apply a new ``repl-backlog-size`` and drop the oldest data that no longer fits."""
        self.size_bytes = max(size_bytes, MIN_SIZE_BYTES)
        self.trim(keep_from)

    def append(self, data: bytes) -> None:
        """Add the next bytes of the stream. Call :meth:`trim` afterwards, with the replicas' slowest cursor."""
        chunk_limit = max(CHUNK_BYTES, self.size_bytes // 16)
        if len(data) > chunk_limit + chunk_limit // 4:  # A small excess is not worth a copy.
            # Split a huge value. As a single chunk it would keep the backlog huge until all of it can be dropped.
            for start in range(0, len(data), chunk_limit):
                self._append_chunk(data[start : start + chunk_limit])
        elif data:
            self._append_chunk(data)

    def _append_chunk(self, data: bytes) -> None:
        if self._small_bytes and self._small_bytes + len(data) > CHUNK_BYTES:
            # Do not join: the result would be too large, and only whole chunks can be dropped.
            self._merge_small()
            self._small_bytes = 0
            self._merged = len(self._chunks)
        self._starts.append(self.first_byte_offset + self.histlen)
        self._chunks.append(data)
        self._held_bytes += object_bytes(len(data))
        self.histlen += len(data)
        self._small_bytes += len(data)
        if self._small_bytes >= CHUNK_BYTES or len(self._chunks) - self._merged >= _MERGE_AFTER_APPENDS:
            self._merge_small()

    def _merge_small(self) -> None:
        self._reserve = b""
        first = max(self._merged, self._head)
        if len(self._chunks) - first > 1:
            small = self._chunks[first:]
            whole = b"".join(small)
            self._held_bytes += object_bytes(len(whole)) - sum(map(object_bytes, map(len, small)))
            self._chunks[first:] = [whole]
            del self._starts[first + 1 :]
        self._small_bytes = 0 if not self._chunks else len(self._chunks[-1])
        if self._small_bytes >= CHUNK_BYTES:
            self._small_bytes = 0
            self._merged = len(self._chunks)
        else:
            # The next merge begins with this chunk, until it is full.
            self._merged = len(self._chunks) - 1

    def trim(self, keep_from: int | None = None) -> None:
        """Drop the oldest chunks that exceed ``size_bytes`` and that no replica needs.

        ``keep_from`` is the smallest cursor of all replicas (the next byte to send to one of them), or None.
        """
        last = len(self._chunks) - 1
        head = self._head
        while head < last:
            length = len(self._chunks[head])
            if self.histlen - length < self.size_bytes:
                break
            if keep_from is not None and keep_from < self.first_byte_offset + length:
                break
            self._chunks[head] = b""
            self._held_bytes -= object_bytes(length)
            head += 1
            self.histlen -= length
            self.first_byte_offset += length
        self._head = head
        if head >= _COMPACT_AFTER_DROPS and head * 8 >= len(self._chunks):
            del self._chunks[:head], self._starts[:head]
            self._merged = max(self._merged - head, 0)
            self._head = 0

    def can_continue_from(self, offset: int) -> bool:
        """Return True if the backlog has all bytes from ``offset`` on, or if the reader has everything already."""
        return self.first_byte_offset <= offset <= self.next_offset

    def read(self, offset: int, limit_bytes: int) -> bytes:
        """Return about ``limit_bytes`` bytes of the stream from ``offset`` on, or none if the reader is up to date.

        Chunks are not cut, so that they can be shared. The result may therefore exceed the limit by one chunk.
        """
        if not self.first_byte_offset <= offset < self.next_offset:
            return b""
        index = bisect_right(self._starts, offset, self._head) - 1
        within = offset - self._starts[index]
        first = self._chunks[index]
        if within:
            first = first[within:]
        if len(first) >= limit_bytes or index == len(self._chunks) - 1:
            return first
        parts = [first]
        taken = len(first)
        while taken < limit_bytes and index + 1 < len(self._chunks):
            index += 1
            parts.append(self._chunks[index])
            taken += len(self._chunks[index])
        return b"".join(parts)
