"""Stops a fixture outside a simulation from using the real server at an address that is simulated for its test.

Its ``flushdb()`` would empty a developer's own Redis, and the test would not find the keys that it sets. The guard
watches the sending instead of the connecting, because a client's pool can have a connection from an earlier test.
"""

from __future__ import annotations

import contextlib
import functools
import re
import socket
import ssl
import threading
from collections.abc import Callable, Collection, Iterator
from typing import Any, Final

import pytest

__tracebackhide__ = True

_SENDERS: Final = (
    *((socket.socket, name) for name in ("send", "sendall", "sendmsg")),
    (ssl.SSLSocket, "send"),
)
_COMMAND: Final = re.compile(rb"\*\d+\r\n\$\d+\r\n(\S+)")
_HARMLESS: Final = frozenset(b"AUTH CLIENT HELLO INFO PING SELECT".split())
"""The commands with which a fixture connects, or waits for a server that other tests need."""


@contextlib.contextmanager
def guarded(fixture: str, ports: Collection[int]) -> Iterator[None]:
    """Fail the test if this thread sends any other command to one of the ports."""
    thread = threading.get_ident()

    def checking(send: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(send)
        def checked(sock: socket.socket, data: Any, *arguments: Any) -> Any:
            if threading.get_ident() == thread and (port := _peer_port(sock)) in ports:
                data = list(data) if send.__name__ == "sendmsg" else data
                names = _COMMAND.findall(b"".join(data) if isinstance(data, list) else bytes(data))
                if not names or not _HARMLESS.issuperset(map(bytes.upper, names)):
                    pytest.fail(
                        f"The fixture {fixture} uses the real server at port {port}, but its test is simulated. "
                        "Give the fixture the parameter `world`, or move these commands into the test."
                    )
            return send(sock, data, *arguments)

        return checked

    with pytest.MonkeyPatch.context() as patch:
        for kind, name in _SENDERS:
            patch.setattr(kind, name, checking(getattr(kind, name)))
        yield


def _peer_port(sock: socket.socket) -> int | None:
    with contextlib.suppress(OSError):
        if isinstance(peer := sock.getpeername(), tuple):
            return int(peer[1])
    return None
