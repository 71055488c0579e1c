"""Reads the answer to PSYNC: a line, and for a full sync the snapshot."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.admin.connection import Connection
from cluster.admin.errors import ReplyError, UnexpectedReply

IDLE_TIMEOUT_S: Final = 60.0
"""The longest silence during a transfer; the default of repl-timeout."""
_MARK_BYTES: Final = 40
_LINE_BYTES_MAX: Final = 4096


class SyncReader:
    def __init__(self, link: Connection) -> None:
        self._link = link
        self.received = b""
        """The bytes after those that were returned. In the end, they are the first of the stream."""

    def snapshot(self) -> Iterator[bytes]:
        """Yield the bytes of the RDB file. After an end mark, the server sends nothing until it gets an ACK."""
        header = self.line(IDLE_TIMEOUT_S)
        if header.startswith("$EOF:") and len(header) == len("$EOF:") + _MARK_BYTES:
            mark = header[-_MARK_BYTES:].encode()
            data = self.received
            while not data.endswith(mark):
                yield data[:-_MARK_BYTES]
                data = data[-_MARK_BYTES:] + self._link.receive_bytes(IDLE_TIMEOUT_S)
            self.received = b""
            yield data[:-_MARK_BYTES]
        elif header.startswith("$") and header[1:].isdecimal():
            left, data = int(header[1:]), self.received
            while len(data) < left:
                yield data
                left, data = left - len(data), self._link.receive_bytes(IDLE_TIMEOUT_S)
            self.received = data[left:]
            yield data[:left]
        else:
            raise UnexpectedReply(self._link.address, "PSYNC")

    def line(self, timeout_s: float) -> str:
        """Return the next line that is not empty. A master sends empty ones while it saves."""
        while True:
            self.received = self.received.lstrip(b"\n")
            line, end, rest = self.received.partition(b"\r\n")
            if end:
                break
            if len(line) > _LINE_BYTES_MAX:
                raise UnexpectedReply(self._link.address, "PSYNC")
            self.received += self._link.receive_bytes(timeout_s)
        self.received, text = rest, line.decode("utf-8", "replace")
        if text.startswith("-"):
            raise ReplyError(self._link.address, text[1:])
        return text
