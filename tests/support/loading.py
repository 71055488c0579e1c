"""``restore`` and ``import`` in the process of the test, which can act right before one of their commands."""

from __future__ import annotations

import io
from collections.abc import Callable
from pathlib import Path

import attrs

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.command_line import parse
from cluster.admin.commands import RUNNERS
from cluster.admin.connection import REPLY_TIMEOUT_S, Argument, Connection, Credentials, Reply, connect
from cluster.admin.console import Console
from tests.support.servers import Server


@attrs.define
class Before:
    """An action that runs once, before the tool sends the command ``name`` with ``word`` for the ``count``-th time."""

    name: bytes | str
    word: bytes | str
    action: Callable[[], object]
    count: int = 1


@attrs.define
class _WatchedLink:
    address: Address
    connection: Connection
    before: Before

    def send(self, *command: Argument) -> None:
        if command[0] == self.before.name and self.before.word in command:
            self.before.count -= 1
            if self.before.count == 0:
                self.before.action()
        self.connection.send(*command)

    def receive(self, timeout_s: float = REPLY_TIMEOUT_S) -> Reply:
        return self.connection.receive(timeout_s)

    def close(self) -> None:
        self.connection.close()


class _Keyboard(io.StringIO):
    def isatty(self) -> bool:
        return True


def tool(
    *words: object,
    before: Before | None = None,
    out: io.StringIO | None = None,
    typed: str | None = None,
    leaves_out: bool = False,
) -> str:
    """Run a command of the CLI, and return its output. A failure raises AdminError. With ``typed``, on a terminal."""
    out = out or io.StringIO()
    answers = io.StringIO() if typed is None else _Keyboard(typed)
    context = Context(Console(out, out, answers, typed is not None, has_colours=False, progress_stream=None))
    if before is not None:

        def open_link(address: Address, credentials: Credentials) -> _WatchedLink:
            return _WatchedLink(address, connect(address, credentials), before)

        context.open_link = open_link
    name, arguments = parse([str(word) for word in words])
    try:
        is_ok = RUNNERS[name](context, arguments)
        assert (is_ok, context.console.has_left_out) == (not leaves_out, leaves_out), out.getvalue()
    finally:
        context.close()
    assert before is None or before.count <= 0, "the tool has not sent that command"
    return out.getvalue()


def saved(server: Server, path: Path) -> Path:
    """Save a server's data, and move its RDB file to ``path``."""
    server.call("SAVE")
    directory = Path(server.call("CONFIG", "GET", "dir")[1].decode())
    path.write_bytes((directory / "dump.rdb").read_bytes())
    (directory / "dump.rdb").unlink()
    return path
