"""A server in the test's own process, which works only when the test sends a request.

The server has no listening socket, no trio and no cron. The reactor iterates when a client sends something, or
when the test calls `run`. The clock is frozen until the server is closed, and `bench.clock.pass_ms(…)` advances it.
Each client is one end of a socket pair, so it reads as a real client does, and sees when the server closes the
connection.

    bench = ServerHarness(requirepass="sesame")
    client = bench.connect()
    assert client.ask("PING") == b"-NOAUTH Authentication required.\r\n"
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable
from types import TracebackType
from typing import Any, ClassVar, Final, NoReturn, Self

from cluster.base.settings import Settings
from cluster.node.clients.connection import Client
from cluster.node.config.live import Config
from cluster.node.config_changes import SettingsListeners
from cluster.node.monitoring.log import Log
from cluster.node.server import Server
from tests.support import fake_clock
from tests.support.wire import Argument, encode

_AMPLE_S: Final = 600
"""A time that no command takes."""

_NEVER_NS: Final = 1 << 62
"""The start of an iteration whose time never runs out, on any clock."""


class NodeExited(BaseException):
    """The exit of the server's process after an exception in a write. It must not end the test's process."""


class HarnessClient:
    """A client of the harness."""

    def __init__(self, bench: ServerHarness, address: str) -> None:
        self._bench = bench
        ours, theirs = socket.socketpair()
        ours.setblocking(False)
        theirs.setblocking(False)
        self._socket = theirs
        self.session: Client = bench.server.reactor.adopt(ours)
        self.session.address = address
        self.session.local_address = "127.0.0.1:6379"
        self.closed = False
        """The server has closed the connection, and the client has read all earlier replies."""

    def ask(self, *arguments: Argument) -> bytes:
        """Send one request. Return the bytes that the server answers at once."""
        return self.send(encode(*arguments))

    def pipeline(self, *requests: tuple[Argument, ...]) -> bytes:
        """Send several requests so that the server reads them together. Return the bytes of its answers."""
        return self.send(b"".join(encode(*request) for request in requests))

    def send(self, data: bytes) -> bytes:
        """Send bytes in as few writes as possible. Return the bytes that the server answers."""
        reply = b""
        while data and not self.closed:
            data = data[self.say(data) :]
            self._bench.run()
            reply += self.read()
        return reply

    def say(self, data: bytes) -> int:
        """Write bytes into the socket without running the server. Return how many bytes the socket took."""
        try:
            return self._socket.send(data)
        except BrokenPipeError:
            return len(data)

    def read(self) -> bytes:
        """Return the bytes that have arrived since the last call."""
        data = b""
        try:
            while chunk := self._socket.recv(1 << 16):
                data += chunk
            self.closed = True
        except BlockingIOError:
            pass
        except ConnectionResetError:
            self.closed = True  # The server closed the connection before it had read all bytes.
        return data

    def close(self) -> None:
        self._socket.close()


class ServerHarness:
    """The server in the test's process. Keyword arguments are attributes of Settings."""

    watch: ClassVar[Callable[[ServerHarness], Callable[[], None]] | None] = None
    """Gets each new server, and returns a check for the end of its ``with`` block. See replay.py."""

    def __init__(
        self, config_path: str | None = None, overrides: bytes = b"", *, real_clock: bool = False, **settings: Any
    ) -> None:
        """With ``config_path``, apply that file and the command line's ``overrides``, as a starting node does.

        ``real_clock`` is for a test that involves something outside the process, such as the dates of certificates.
        """
        if not real_clock:
            self.clock = fake_clock.freeze(self)
        # The slow log counts as used memory, which tests compare exactly.
        values = Settings(logfile=os.devnull, set_proc_title=False, slowlog_log_slower_than=_AMPLE_S * 10**6)
        for name, value in settings.items():
            assert hasattr(values, name), name
            setattr(values, name, value)
        config = Config(values, Log(values))
        if config_path is not None:
            config.read(config_path, overrides=overrides)
        directory = os.getcwd()
        self.server = Server(config, Log(values))
        self.has_exited = False
        self.server.exceptions._exit = self._exit  # type: ignore[method-assign]
        if config_path is not None:
            for old, new in values.rename_command:
                self.server.commands.rename(old, new)
            self.server.acl_adapter.load_at_start()
        assert os.getcwd() == directory
        values.dir = settings.get("dir", directory)  # Config has set the working directory, which all tests share.
        self.server.time_slices.query_slice_ms = _AMPLE_S * 1000
        SettingsListeners(self.server).register()
        self._clients: list[HarnessClient] = []
        watch = type(self).watch
        self._check = None if watch is None else watch(self)

    def _exit(self) -> NoReturn:
        self.has_exited = True
        raise NodeExited

    def connect(self, address: str | None = None) -> HarnessClient:
        """Connect a new client. By default, it has its own address."""
        client = HarnessClient(self, address or f"10.0.0.1:{50000 + len(self._clients)}")
        self._clients.append(client)
        return client

    def run(self) -> None:
        """Run passes of the reactor until all clients' input is read. Run at least one, for other work that is due."""
        reactor = self.server.reactor
        while True:
            events = reactor.poller.poll(0, 1024)
            reactor._run_iteration(events, _NEVER_NS)
            if not events:
                return

    def close(self) -> None:
        self.server.reactor.close()
        for client in self._clients:
            with contextlib.suppress(OSError):
                client.close()
        fake_clock.thaw(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        with contextlib.closing(self):
            if self._check is not None and kind is None and not self.has_exited:
                self._check()
