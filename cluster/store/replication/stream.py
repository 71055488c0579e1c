"""Splits the master's stream into commands and keeps the exact bytes of each.

Replicas compare offsets and pass executed bytes on unchanged. The parser therefore returns the exact end of each
command.

The commands do not depend on how the stream is divided into chunks. The only exception is :class:`StreamError`. After
it, the position is lost and a full synchronisation is needed. An empty line is not a command; it counts with the
command after it.

A master always uses the canonical RESP encoding. A window of the stream is therefore split at its line ends, and each
piece is compared with its expected header. Commands that do not match are read step by step: a value with a line end,
an incomplete command, or anything unusual. A large value is gathered while it arrives. No later step copies it, because
that would stall the node.

See Redis 7.0 networking.c (processMultibulkBuffer, processInlineBuffer, for a client that is the master).
"""

from __future__ import annotations

from collections import deque
from io import BytesIO
from typing import Final, final

from cluster.base.native.kernel import scan
from cluster.store.replication.unit_encoding import joined_unless_large

WORDS_MAX = 0x7FFFFFFF
BULK_MAX_BYTES = (1 << 32) - 1
"""The longest value. proto-max-bulk-len does not apply: the master has accepted the value under its own limit."""
HEADER_MAX_BYTES = 64 * 1024

_STAR: Final = 0x2A
_DOLLAR: Final = 0x24
_CR: Final = 0x0D
_LF: Final = 0x0A
_BETWEEN: Final = -1

_WINDOW_BYTES = 64 * 1024
_PAUSE_MAX = 256
"""The maximum number of commands read step by step before the fast path is tried again."""


class StreamError(Exception):
    """The bytes are not a valid stream of commands. The text is for the log."""


@final
class StreamParser:
    """The parser of a stream: feed it with data, take commands, and release the bytes of the taken ones."""

    def __init__(self) -> None:
        self._buffer = b""
        self._base = 0
        """The buffer's offset in the stream. A *position* is relative to the buffer."""
        self._parsed: deque[bytes] = deque()
        """The bytes before the buffer that are not released."""
        self._released = 0
        """The offset up to which :meth:`release` has returned the bytes."""
        self._end = 0
        """The offset after the last complete command."""
        self._last_start = 0
        """The offset of the last taken command."""
        # The command that is being read: its position, and what is known about it.
        self._position = 0
        self._words = 0
        self._bulk_length = _BETWEEN
        self._argv: list[bytes] = []
        self.ahead: list[list[bytes]] = []
        """The commands that were read ahead. Those before ``next_ahead`` are taken."""
        self.next_ahead = 0
        # The end of each command in ``ahead``, counted from the offset _ends_base.
        self._ends: list[int] = []
        self._ends_base = 0
        self._pause = 0
        self._pause_left = 0
        self._gathered = BytesIO()
        """The received part of a large value. The buffer has only the bytes after that value."""

    def feed(self, data: bytes) -> None:
        """Add received data."""
        buffer, position = self._buffer, self._position
        if position and self._released < self._base + position:
            self._parsed.append(buffer[max(self._released - self._base, 0) : position])
        if position < len(buffer):
            data = buffer[position:] + data
        if self._bulk_length > _WINDOW_BYTES:
            data = data[self._gathered.write(memoryview(data)[: self._bulk_length - self._gathered.tell()]) :]
        self._buffer = data
        self._base += position
        self._position = 0

    def missing_bytes(self) -> int:
        """Return the number of bytes that the value being read still lacks; 0 between values."""
        if self._bulk_length == _BETWEEN:
            return 0
        return max(self._position + self._bulk_length + 2 - len(self._buffer) - self._gathered.tell(), 0)

    def take(self) -> list[bytes] | None:
        """Return the next complete command, or None if more bytes are needed. Raises StreamError."""
        self.read_ahead()
        if self.next_ahead < len(self.ahead):
            self.take_up_to(self.next_ahead + 1)
            return self.ahead[self.next_ahead - 1]
        return self._take_step_by_step()

    def take_up_to(self, index: int) -> None:
        """Take the commands of ``ahead`` before ``index``."""
        if index == self.next_ahead:
            return
        # Empty lines before a command belong to it, so it starts where the one before it ends.
        self._last_start = self._end if index == self.next_ahead + 1 else self._ends[index - 2] + self._ends_base
        self._end = self._ends[index - 1] + self._ends_base
        self._position = self._end - self._base
        self.next_ahead = index

    def read_ahead(self) -> None:
        """Fill ``ahead`` if all its commands are taken."""
        if self.next_ahead == len(self.ahead) and not self._words and self._position < len(self._buffer):
            if self._pause_left:
                self._pause_left -= 1
            else:
                self._read_window()

    def _read_window(self) -> None:
        """Read all commands in canonical encoding from the next window. If there is none, pause this method."""
        start = self._position
        self.ahead, self._ends = [], []
        scan(self._buffer[start : start + _WINDOW_BYTES], self.ahead, self._ends)
        self._ends_base = start + self._base
        self.next_ahead = 0
        if self.ahead:
            self._pause = 0
        else:
            self._pause = self._pause_left = min(2 * self._pause + 1, _PAUSE_MAX)

    def _take_step_by_step(self) -> list[bytes] | None:
        buffer = self._buffer
        size = len(buffer)
        find = buffer.find
        position = self._position
        words = self._words
        length = self._bulk_length
        argv = self._argv
        gathered = self._gathered.tell() if length > _WINDOW_BYTES else 0
        while position < size:
            if length != _BETWEEN:
                after = position + length - gathered
                if after + 2 > size:
                    break
                argv.append(self._take_gathered() if gathered else buffer[position:after])
                gathered = 0
                position = after + 2
                length = _BETWEEN
                words -= 1
                if words:
                    continue
                self._last_start = self._end
                self._position, self._end = position, self._base + position
                self._words = 0
                self._bulk_length = _BETWEEN
                self._argv = []
                return argv
            first = buffer[position]
            if first != (_DOLLAR if words else _STAR):
                if words:
                    raise StreamError(f"expected '$', got '{chr(first)}'")
                if first == _CR and position + 1 == size:
                    break
                position = self._after_line_end(position)
                continue
            line_end = find(b"\r\n", position)
            if line_end < 0:
                if size - position > HEADER_MAX_BYTES:
                    raise StreamError("too big bulk count string" if words else "too big mbulk count string")
                break
            digits = buffer[position + 1 : line_end]
            position = line_end + 2
            if words:
                length = _number(digits, 0, BULK_MAX_BYTES, "invalid bulk length")
            else:
                # A count of zero or less is an empty request, which ends here.
                words = max(0, _number(digits, -WORDS_MAX, WORDS_MAX, "invalid multibulk length"))
        self._position = position
        self._words = words
        self._bulk_length = length
        return None

    def _take_gathered(self) -> bytes:
        value, self._gathered = self._gathered.getvalue(), BytesIO()
        self._parsed.append(value)
        self._base += len(value)
        return value

    def release(self) -> list[bytes]:
        """Return the bytes of the commands taken since the last call, with the empty lines before and between them.

        They are in one piece, unless that would copy a piece of more than half a window.
        """
        pieces = self._release_up_to(self._end)
        if _WINDOW_BYTES < self._position == len(self._buffer):
            self.feed(b"")  # Free the buffer: the master may be silent for a long time.
        return pieces

    def release_before_last(self) -> list[bytes]:
        """Return the same bytes as :meth:`release`, but without the last taken command."""
        return self._release_up_to(self._last_start)

    def _release_up_to(self, end: int) -> list[bytes]:
        pieces: list[bytes] = []
        while self._released < end:
            wanted = end - self._released
            if not self._parsed:
                piece = self._buffer[self._released - self._base : end - self._base]
            elif len(piece := self._parsed.popleft()) > wanted:
                self._parsed.appendleft(piece[wanted:])
                piece = piece[:wanted]
            pieces.append(piece)
            self._released += len(piece)
        return joined_unless_large(pieces, _WINDOW_BYTES // 2) if len(pieces) > 1 else pieces

    def _after_line_end(self, position: int) -> int:
        """Skip an empty line, which masters send to keep the link alive. Other text means that the position is lost."""
        if self._buffer[position] == _LF:
            return position + 1
        if self._buffer[position : position + 2] == b"\r\n":
            return position + 2
        raise StreamError("Master using the inline protocol. Desync?")


def _number(digits: bytes, minimum: int, maximum: int, complaint: str) -> int:
    if (digits.isdigit() and len(digits) < 20) or (digits[:1] == b"-" and digits[1:].isdigit() and len(digits) < 20):
        value = int(digits)
    else:
        raise StreamError(complaint)
    if not minimum <= value <= maximum:
        raise StreamError(complaint)
    return value
