"""A simple client for tests: one socket, with replies parsed by hiredis.

redis-py retries and reconnects by itself, which would hide errors. `RawConnection.call` sends one command and returns
its reply in the types of RESP2, or of RESP3 after HELLO 3. `call` raises an error reply, `ask` returns it.
"""

from __future__ import annotations

import itertools
import select
import socket
import ssl
from collections.abc import Iterable, Sequence
from types import TracebackType
from typing import Any, Self

import hiredis

from tests.support.waiting import PATIENCE

_PIPELINE = 200
DEFAULT_TIMEOUT = PATIENCE

Argument = bytes | str | int | float
_NOTHING = object()


class ReplyError(Exception):
    """An error reply. `str()` returns its text, which begins with the error code."""


class RawConnection:
    """A client connection on which the test controls every byte."""

    def __init__(
        self,
        port: int,
        host: str = "127.0.0.1",
        *,
        timeout: float = DEFAULT_TIMEOUT,
        tls: ssl.SSLContext | None = None,
        password: str = "",
    ) -> None:
        self.sock = socket.create_connection((host, port), timeout=timeout)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self.sock = tls.wrap_socket(self.sock, server_hostname=host)
        self._reader = hiredis.Reader(notEnoughData=_NOTHING, replyError=ReplyError)
        if password:
            try:
                self.call("AUTH", password)
            except BaseException:
                self.sock.close()
                raise

    def send(self, *arguments: Argument) -> None:
        """Send one command, without waiting for its reply."""
        self.sock.sendall(encode(*arguments))

    def sendall(self, data: bytes) -> None:
        self.sock.sendall(data)

    def recv(self, size: int = 65536) -> bytes:
        return self.sock.recv(size)

    def recv_exactly(self, size: int) -> bytes:
        """Read exactly `size` bytes. Raises ConnectionError if the peer closes the connection before."""
        data = bytearray()
        while len(data) < size:
            chunk = self.sock.recv(size - len(data))
            if not chunk:
                raise ConnectionError(f"closed after {bytes(data)!r}")
            data += chunk
        return bytes(data)

    def recv_until_closed(self) -> bytes:
        """Return all bytes until the peer closes the connection. Raises TimeoutError if it does not close."""
        data = bytearray()
        try:
            while chunk := self.sock.recv(65536):
                data += chunk
        except ConnectionResetError:
            pass  # The peer closed the connection before it had read all bytes.
        return bytes(data)

    def reply(self) -> Any:
        """Return the next reply. An error reply is returned as a `ReplyError`."""
        while (value := self._reader.gets()) is _NOTHING:
            chunk = self.sock.recv(65536)
            if not chunk:
                raise ConnectionError("connection closed by the server")
            self._reader.feed(chunk)
        return value

    def ask(self, *arguments: Argument) -> Any:
        """Send one command and return its reply. An error reply is returned as a `ReplyError`."""
        self.send(*arguments)
        return self.reply()

    def call(self, *arguments: Argument) -> Any:
        """Send one command and return its reply. Raises `ReplyError` for an error reply."""
        value = self.ask(*arguments)
        if isinstance(value, ReplyError):
            raise value
        return value

    def call_each(self, commands: Iterable[Sequence[Argument]]) -> list[Any]:
        """Do what `call` does for many short commands, in pipelines, which is much cheaper. Return the replies."""
        replies, rest = [], iter(commands)
        while batch := list(itertools.islice(rest, _PIPELINE)):
            self.sock.sendall(b"".join(encode(*command) for command in batch))
            replies += [self.reply() for _ in batch]
        if error := next((reply for reply in replies if isinstance(reply, ReplyError)), None):
            raise error
        return replies

    def is_closed_by_peer(self) -> bool:
        """Return whether the server has closed the connection. Call this while no reply is due."""
        return bool(select.select([self.sock], [], [], 0)[0])

    def close(self) -> None:
        self.sock.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


def encode(*arguments: Argument) -> bytes:
    """Return a command as an array of bulk strings."""
    words = [argument if isinstance(argument, bytes) else str(argument).encode() for argument in arguments]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def decode(reply: bytes) -> Any:
    """Return the value of one reply."""
    reader = hiredis.Reader()
    reader.feed(reply)
    return reader.gets()
