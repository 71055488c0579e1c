"""A reader of both directions of RESP2 and RESP3, for the bytes that a recording overhears.

hiredis does not fit: it tells no push from a reply before its version 3.2, and it reads no inline command or snapshot.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, TypeAlias

Value: TypeAlias = Any
"""None, a number, bytes, a list, or one of the classes below. A map is a list of its keys and values."""
_ITEMS_EACH: Final = {b"*": 1, b"~": 1, b">": 1, b"%": 2, b"|": 2}


class Status(bytes):
    """A reply that stands without quotes: a simple string, a double or a boolean."""


class Error(bytes):
    """An error reply."""


class Push(list[Value]):
    """A push of RESP3."""


class Snapshot(int):
    """The size of the snapshot that a master has sent."""


class Reader:
    """The values in one direction of a connection. After bytes that are no RESP, it finds none."""

    def __init__(self, *, takes_inline: bool = False) -> None:
        self._takes_inline = takes_inline
        self._buffer = bytearray()
        self._at = 0
        self.is_lost = False
        self.awaits_snapshot = False
        """True from a master's FULLRESYNC until the end of its snapshot."""

    def values(self, data: bytes) -> Iterator[Value]:
        """Yield the values that ``data`` completes."""
        self._buffer += data
        while self._buffer and not self.is_lost:
            self._at = 0
            if self._buffer[0] in b"\r\n":  # Masters and replicas send empty lines as keepalives.
                del self._buffer[0]
                continue
            try:
                value = self._next()
            except EOFError:
                return
            except (ValueError, RecursionError):
                self.is_lost = True
                break
            del self._buffer[: self._at]
            yield value
        self._buffer.clear()

    def _next(self) -> Value:
        if self.awaits_snapshot:
            return self._snapshot()
        if self._takes_inline and self._buffer[:1] != b"*":
            return self._until(b"\n").split()
        value = self._value()
        self.awaits_snapshot = type(value) is Status and value.startswith(b"FULLRESYNC ")
        return value

    def _snapshot(self) -> Snapshot:
        head = self._until(b"\r\n")
        content = self._until(head[5:]) if head.startswith(b"$EOF:") else self._take(int(head[1:]))
        self.awaits_snapshot = False
        return Snapshot(len(content))

    def _value(self) -> Value:
        line = self._until(b"\r\n")
        sign, rest = line[:1], line[1:]
        if sign == b"_" or (rest == b"-1" and sign in (b"$", b"*")):
            return None
        if sign in (b"$", b"=", b"!"):
            text = self._take(int(rest) + 2)[:-2]
            return Error(text) if sign == b"!" else text[4:] if sign == b"=" else text
        if sign in _ITEMS_EACH:
            items = [self._value() for _ in range(int(rest) * _ITEMS_EACH[sign])]
            return self._value() if sign == b"|" else Push(items) if sign == b">" else items
        if sign == b":":
            return int(rest)
        if sign in (b"+", b",", b"(", b"#", b"-"):
            return Error(rest) if sign == b"-" else Status(rest)
        raise ValueError(line)

    def _until(self, mark: bytes) -> bytes:
        if (end := self._buffer.find(mark, self._at)) < 0:
            raise EOFError
        found, self._at = bytes(self._buffer[self._at : end]), end + len(mark)
        return found

    def _take(self, size: int) -> bytes:
        if size < 0:
            raise ValueError(size)
        if self._at + size > len(self._buffer):
            raise EOFError
        self._at += size
        return bytes(self._buffer[self._at - size : self._at])


def is_command(value: Value) -> bool:
    """Return whether a value is a list of words."""
    return type(value) is list and bool(value) and all(type(word) is bytes for word in value)
