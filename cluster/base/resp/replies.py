"""A parser of the replies of other servers, with limits for their size and nesting.

hiredis is faster, but it has no limits. It reserves the memory for an array when it reads the header: the 13 bytes
``*2000000000`` would take 16 GB. This parser takes memory only for bytes that have arrived.

The pieces in which the bytes arrive do not change a reply. The time is proportional to the size.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

from cluster.base.errors import HashslotError

REPLY_BYTES_MAX: Final = 1 << 30
"""The default for the maximum number of bytes of one reply."""
LINE_BYTES_MAX: Final = 64 * 1024
ELEMENTS_MAX: Final = 10_000_000
"""The maximum number of elements of all arrays of one reply together."""
NESTING_MAX: Final = 100
_KEPT_BYTES_MAX: Final = 4096
"""A longer string leaves the buffer at once, or each idle connection would hold its last reply."""
_RUN_BYTES: Final = 1 << 16
_LONG_ARRAY: Final = 64


class InvalidReply(HashslotError):
    """Bytes that are no reply of a Redis server, or a reply that exceeds a limit. Nothing after it can be read.

    The text says what is wrong about the server.
    """

    def __init__(self, reason: str = "what it sends is not the Redis protocol") -> None:
        super().__init__(reason)


INCOMPLETE: Final = object()
"""The value that ``gets`` returns until a reply is complete."""
_HEADER_READ: Final = object()
_INT64_MAX: Final = (1 << 63) - 1
_is_number: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}").fullmatch
_match_string_header: Final = re.compile(rb"\$(0|[1-9][0-9]{0,8})\r\n").match
_match_usual: Final = re.compile(rb"(?:\+OK|:(0|-?[1-9][0-9]{0,17})|\$(0|[1-9][0-9]{0,4})|\$(-1))\r\n").match
_match_integers: Final = re.compile(rb"(?::(?:0|-?[1-9][0-9]{0,17})\r\n){2,1024}").match
_KINDS: Final = (b"+", b"-", b":", b"$", b"*", b"%", b"")
"""The first bytes of all replies, and the empty string for a reply that has not begun to arrive."""


class _Array:
    """An array or a map whose elements are being read."""

    __slots__ = ("elements", "is_map", "size")

    def __init__(self, size: int, is_map: bool) -> None:
        self.elements: list[Any] = []
        self.size = size
        self.is_map = is_map

    def value(self) -> Any:
        if not self.is_map:
            return self.elements
        try:
            return dict(zip(self.elements[::2], self.elements[1::2], strict=True))
        except TypeError:
            raise InvalidReply from None  # The key is an array.


class ReplyReader:
    """A parser for one connection. Strings become bytes; an error becomes an exception that is returned, not raised.

    It knows RESP2, and the maps of RESP3: HELLO answers with one.
    """

    def __init__(
        self, *, error_type: Callable[[str], Exception] = Exception, reply_bytes_max: int = REPLY_BYTES_MAX
    ) -> None:
        self._error_type = error_type
        self._reply_bytes_max = reply_bytes_max
        self._buffer = bytearray()
        self._position = 0
        """The number of bytes in the buffer that are read."""
        self._string_bytes: int | None = None
        """The size of the string whose header is read, and whose bytes are not."""
        self._arrays: list[_Array] = []
        """The arrays around the next value, the outermost first."""
        self._reply_bytes = 0
        """The size of the current reply, as far as headers have announced it."""
        self._element_count = 0
        """The number of elements that the headers of the current reply have announced."""

    def feed(self, data: bytes) -> None:
        """Add received bytes."""
        self._buffer += data

    def gets(self) -> Any:
        """Return the next reply, or INCOMPLETE. Raises InvalidReply."""
        while True:
            value = self._read_string() if self._string_bytes is not None else self._read_line()
            if value is INCOMPLETE:
                self._discard_read_bytes()
                return value
            if value is _HEADER_READ:
                continue
            while self._arrays:
                array = self._arrays[-1]
                array.elements.append(value)
                if len(array.elements) < array.size:
                    self._read_strings(array)
                    break
                value = self._arrays.pop().value()
            else:
                self._reply_bytes = self._element_count = 0
                return value

    def gets_usual(self, most: int) -> list[Any]:
        """Return up to ``most`` next replies, as long as they are complete and OK, nil, an integer or a short string.

        This is faster than ``gets`` for the replies to a long pipeline. ``gets`` reads all others.
        """
        replies: list[Any] = []
        if self._arrays or self._string_bytes is not None:
            return replies
        buffer, position = self._buffer, self._position
        if len(buffer) - position >= 5 * most and buffer.startswith(b"+OK\r\n" * most, position):
            self._position += 5 * most
            return [b"OK"] * most
        replies += self._read_run_of_strings(most)
        position = self._position
        if (run := _match_integers(buffer, position)) is not None:
            lines = run[0].split(b"\r\n", most - len(replies))
            position = run.end() - len(lines.pop())
            replies += [int(line[1:]) for line in lines]
        while len(replies) < most and (found := _match_usual(buffer, position)) is not None:
            end = found.end()
            if found.lastindex is None:
                replies.append(b"OK")
            elif found.lastindex == 1:
                replies.append(int(found[1]))
            elif found.lastindex == 3:
                replies.append(None)
            else:
                start, end = end, end + int(found[2]) + 2
                if end - position > self._reply_bytes_max or not buffer.startswith(b"\r\n", end - 2):
                    break
                replies.append(bytes(buffer[start : end - 2]))
            position = end
        self._position = position
        return replies

    def _read_run_of_strings(self, most: int) -> list[bytes]:
        """Read up to ``most`` short strings with one split. The run ends before a string that contains a line end."""
        start = self._position
        if _match_string_header(self._buffer, start) is None:
            return []
        lines = bytes(self._buffer[start : start + min(_RUN_BYTES, self._reply_bytes_max)]).split(b"\r\n", 2 * most)
        texts = lines[1:-1:2]
        are_whole = [header == b"$%d" % len(text) for header, text in zip(lines[::2], texts, strict=False)]
        count = are_whole.index(False) if False in are_whole else len(texts)
        self._position += sum(map(len, lines[: 2 * count])) + 4 * count
        return texts[:count]

    def _read_line(self) -> Any:
        """Read a line: a short value, or the header of a string or an array."""
        start = self._position
        kind = bytes(self._buffer[start : start + 1])
        if kind not in _KINDS:
            raise InvalidReply
        end = self._buffer.find(b"\r\n", start, start + LINE_BYTES_MAX + 2)
        if end < 0:
            if len(self._buffer) - start > LINE_BYTES_MAX + 1:
                raise InvalidReply("a line of its reply is too long")
            return INCOMPLETE
        text = bytes(self._buffer[start + 1 : end])
        self._position = end + 2
        self._count_bytes(end + 2 - start)
        if kind in (b"+", b"-"):
            if b"\r" in text or b"\n" in text:
                raise InvalidReply
            return text if kind == b"+" else self._error_type(text.decode("utf-8", "replace"))
        if not _is_number(text):
            raise InvalidReply
        number = int(text)
        if not -_INT64_MAX - 1 <= number <= _INT64_MAX:
            raise InvalidReply
        if kind == b":":
            return number
        if number < 0:
            if number < -1:
                raise InvalidReply
            return None
        if kind == b"$":
            self._count_bytes(number + 2)
            self._string_bytes = number
            return _HEADER_READ
        return self._begin_array(number, is_map=kind == b"%")

    def _read_strings(self, array: _Array) -> None:
        """Read the next strings of an array that have arrived, but not its last element.

        Long arrays of keys are frequent. Anything else is left to the separate steps.
        """
        buffer, elements = self._buffer, array.elements
        start = self._position
        if len(elements) == 1 and array.size >= _LONG_ARRAY:
            elements += self._read_run_of_strings(array.size - 2)
        position = self._position
        with memoryview(buffer) as view:
            for _ in range(array.size - 1 - len(elements)):
                header = _match_string_header(buffer, position)
                if header is None:
                    break
                text_start = header.end()
                end = text_start + int(header[1])
                if buffer[end : end + 2] != b"\r\n":
                    break
                elements.append(bytes(view[text_start:end]))
                position = end + 2
        self._position = position
        self._count_bytes(position - start)

    def _read_string(self) -> Any:
        assert self._string_bytes is not None
        start, end = self._position, self._position + self._string_bytes
        if len(self._buffer) < end + 2:
            return INCOMPLETE
        if self._buffer[end : end + 2] != b"\r\n":
            raise InvalidReply
        self._position = end + 2
        self._string_bytes = None
        with memoryview(self._buffer) as view:  # A slice of the buffer itself would be a second copy.
            value = bytes(view[start:end])
        if len(value) > _KEPT_BYTES_MAX:
            self._discard_read_bytes()
        return value

    def _discard_read_bytes(self) -> None:
        del self._buffer[: self._position]
        self._position = 0

    def _begin_array(self, size: int, *, is_map: bool) -> Any:
        if is_map:
            size *= 2
        self._element_count += size
        if self._element_count > ELEMENTS_MAX:
            raise InvalidReply("its reply has too many elements")
        array = _Array(size, is_map)
        if not size:
            return array.value()
        if len(self._arrays) == NESTING_MAX:
            raise InvalidReply("its reply is nested too deeply")
        self._arrays.append(array)
        return _HEADER_READ

    def _count_bytes(self, size: int) -> None:
        self._reply_bytes += size
        if self._reply_bytes > self._reply_bytes_max:
            raise InvalidReply("its reply is too long")
