"""RESP in pure Python. Depending on hiredis would change the parser that the application's redis-py uses."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

from hashslot.errors import ReplyError

_LINES: Final[dict[bytes, Callable[[bytes], Any]]] = {
    b"+": bytes,
    b"-": lambda text: ReplyError(text.decode(errors="replace")),
    b":": int,
    b",": float,
    b"(": bytes,
    b"#": lambda text: text == b"t",
    b"_": lambda _text: None,
}
"""The types whose value is the rest of their line."""
_STRINGS: Final = {b"$": 0, b"=": len("txt:")}
"""The types whose line has a length, with the number of bytes that precede their text."""
_AGGREGATES: Final = {b"*": 1, b"~": 1, b">": 1, b"%": 2}
"""The types whose line has a count, with the number of values for each counted item."""


def pack(words: Sequence[bytes]) -> bytes:
    """Return a command as a server reads it."""
    return b"".join([b"*%d\r\n" % len(words), *(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)])


class Reader:
    """A parser for replies of RESP2 and RESP3 that arrive in pieces. An error reply becomes a ReplyError."""

    def __init__(self) -> None:
        self.replies: deque[Any] = deque()
        """The complete replies, which the caller takes."""
        self._buffer = bytearray()
        self._open: list[tuple[bytes, int, list[Any]]] = []
        """The type, the full length and the values of each incomplete aggregate. The innermost comes last."""

    def feed(self, received: bytes) -> None:
        """Parse further bytes. Raises ConnectionError if they are not RESP."""
        buffer = self._buffer
        buffer += received
        start = 0
        try:
            while (end := buffer.find(b"\r\n", start)) >= 0:
                line = bytes(buffer[start:end])
                kind, text, after = line[:1], line[1:], end + 2
                if kind in _LINES:
                    self._add(_LINES[kind](text))
                elif kind not in _STRINGS and kind not in _AGGREGATES:
                    raise ValueError(kind)
                elif (length := int(text)) < 0:
                    self._add(None)
                elif kind in _STRINGS:
                    if len(buffer) < after + length + 2:
                        break
                    self._add(bytes(buffer[after + _STRINGS[kind] : after + length]))
                    after += length + 2
                elif length:
                    self._open.append((kind, length * _AGGREGATES[kind], []))
                else:
                    self._add(_aggregate(kind, []))
                start = after
        except ValueError:
            raise ConnectionError(f"the server's reply is not RESP: {bytes(buffer[start : start + 40])!r}") from None
        finally:
            del buffer[:start]

    def _add(self, value: Any) -> None:
        while self._open:
            kind, length, values = self._open[-1]
            values.append(value)
            if len(values) < length:
                return
            self._open.pop()
            value = _aggregate(kind, values)
        self.replies.append(value)


def _aggregate(kind: bytes, values: list[Any]) -> Any:
    return dict(zip(values[::2], values[1::2], strict=True)) if kind == b"%" else values
