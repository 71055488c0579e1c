"""A blocking connection to the Unix socket of a server. Every failure is an OSError."""

from __future__ import annotations

import contextlib
import os
import select
import socket
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from hashslot import resp
from hashslot.waits import Wait

REPLY_TIMEOUT_S: Final = 60.0
"""The longest wait for a reply. A server on a busy machine may get no CPU time for many seconds."""
_ADDRESS_BYTES: Final = 103
"""The longest path of a Unix socket on macOS. Linux takes 107 bytes."""
Argument = str | bytes | int


class Connection:
    """One connection, with the replies that have arrived."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._reader = resp.Reader()
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            self._socket.settimeout(REPLY_TIMEOUT_S)
            with socket_address(path) as address:
                self._socket.connect(address)
        except BaseException:
            self.close()
            raise

    def send_all(self, commands: Sequence[Sequence[Argument]]) -> None:
        """Send several commands in one write."""
        packed = [resp.pack([as_bytes(word) for word in command]) for command in commands]
        self._socket.sendall(b"".join(packed))

    def receive(self) -> Any:
        """Return the next reply. An error reply is returned as a ReplyError."""
        while not self._reader.replies:
            wait = Wait(f"a reply from the server in {self._path.parent}", lambda: "it may be suspended or busy")
            if not wait.until_readable(self._socket.fileno(), REPLY_TIMEOUT_S):
                raise TimeoutError("timed out")
            received = self._socket.recv(65536)
            if not received:
                raise ConnectionError("the server closed the connection")
            self._reader.feed(received)
        return self._reader.replies.popleft()

    def is_readable(self, timeout_s: float = 0.0) -> bool:
        """Return whether data or the end of the connection has arrived, or arrives within the timeout."""
        poller = select.poll()  # Unlike select(), it takes any descriptor number.
        poller.register(self._socket, select.POLLIN)
        return bool(poller.poll(timeout_s * 1000))

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()


@contextlib.contextmanager
def socket_address(path: Path) -> Iterator[str]:
    """Provide an address for the Unix socket at ``path``, which may be too long for an address."""
    if len(os.fsencode(path)) <= _ADDRESS_BYTES:
        yield str(path)
    elif sys.platform == "linux":
        directory = os.open(path.parent, os.O_PATH)
        try:
            yield f"/proc/self/fd/{directory}/{path.name}"
        finally:
            os.close(directory)
    else:
        with tempfile.TemporaryDirectory(dir="/tmp") as short:
            os.symlink(path.parent.absolute(), f"{short}/link")
            yield f"{short}/link/{path.name}"


def as_bytes(argument: Argument) -> bytes:
    """Return an argument as a server gets it. Words of a command line keep their original bytes."""
    return argument if isinstance(argument, bytes) else str(argument).encode("utf-8", "surrogateescape")
