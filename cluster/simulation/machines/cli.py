"""Runs the real ``redis-cluster-cli`` as a simulated process, on a machine of its own.

``world.cli.call("fix", contact(node))`` returns the exit status; ``start`` and ``wait`` run a command in the
background. ``kill``, ``crash_later`` and the disk work as on other machines.

A *step* of the CLI is a request that changes something or reads keys, unlike one that only inspects a node. Scripts
count steps and use ``before_step`` to inject a fault or a write at an exact point of a command.

Network partitions leave this machine out unless :meth:`Cli.cut_off` is called, and it gets no Ctrl-C. A script must not
pass it a safety snapshot that is an ``.aof`` directory, because the CLI starts a real server to read one.
"""

from __future__ import annotations

import io
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TextIO, cast

from cluster.admin.cli_context import Context
from cluster.admin.command_line import parse
from cluster.admin.commands import RUNNERS
from cluster.admin.console import Console
from cluster.simulation.clients.items import Item, Value
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.system.host import Host
from cluster.simulation.system.network import Endpoint

if TYPE_CHECKING:
    from cluster.simulation.world import World

RUN_MS_MAX: Final = 180_000
_COMMAND: Final = re.compile(rb"\*\d+\r\n\$\d+\r\n(\S+)\r\n(?:\$\d+\r\n(\S+)\r\n)?")
_INSPECTION: Final = re.compile(
    rb"(INFO|PING|HELLO|SELECT|ACL|COMMAND|MODULE|FT\.\w+) .*|CONFIG GET|FUNCTION (LIST|DUMP)|CLIENT SET\w+"
    rb"|CLUSTER (NODES|INFO|GETSLOTMIGRATIONS)"
)
"""The first two words of the requests that only inspect a node."""


def contact(server: Host) -> str:
    """Return the address of a server as the CLI takes it."""
    return f"{server.ip}:{PORT}"


class Cli(Host):
    """An operator's machine, which runs one command at a time. Its user answers every question with ``yes``."""

    def __init__(self, world: World, name: str = "tool") -> None:
        super().__init__(world.network, name, f"10.9.0.{len(world.network.hosts) + 1}")
        self.world = world
        self.lines: list[str] = []
        """The output of the latest command, from both streams."""
        self.canary_keys: list[Item] = []
        """The keys that the operator has written; see operator/canary_keys.py."""
        self.undecided: set[Item] = set()
        """The canary keys whose last write has no reply."""
        self.strays: dict[Item, Node] = {}
        """The canary keys of which the operator has left a copy on another master, until ``fix``."""
        self.steps = 0
        """The number of steps of all commands."""
        self.before_step: Callable[[Node, bytes], None] | None = None
        """Called with the receiver and the bytes of each step, before these arrive."""
        self.last_backup: tuple[str, dict[Item, Value]] | None = None
        """The directory of the last backup, and the values in it."""

    @property
    def status(self) -> int | None:
        """The exit status of the latest command, or the negated signal. None while it runs."""
        return None if self.is_running else self.process.exit_code

    def start(self, *words: str | int) -> None:
        """Start a command, which runs while time passes. Raises CommandLineError."""
        name, arguments = parse([str(word) for word in words])
        arguments.command, arguments.yes, self.lines = name, True, []
        terminal = cast(TextIO, _Terminal(self))
        console = Console(terminal, terminal, terminal, is_terminal=False, has_colours=False, progress_stream=None)
        self.world.trace(self.name, " ".join(["$", *map(str, words)]))
        self.run(lambda: Context(console).run(RUNNERS[name], arguments))

    def wait(self, limit_ms: int = RUN_MS_MAX) -> int:
        """Let time pass until the command has ended, and return its :attr:`status`."""
        self.scheduler.run_until(self.world.now_ms + limit_ms, lambda: not self.is_running)
        if self.is_running:
            self.world.fail(f"{self} still runs after {limit_ms} ms: {self.lines[-3:]}")
        return self.process.exit_code

    def call(self, *words: str | int) -> int:
        """Run a command to its end, and return its :attr:`status`."""
        self.start(*words)
        return self.wait()

    def sends(self, end: Endpoint, data: bytes) -> None:
        """Count outgoing bytes as a step, and schedule ``before_step``, unless they only inspect a node."""
        receiver = end.peer and end.peer.host
        commands = (b" ".join(found.groups(b"")).upper() for found in _COMMAND.finditer(data))
        if isinstance(receiver, Node) and not all(map(_INSPECTION.fullmatch, commands)):
            self.steps += 1
            self.world.check_waits()
            if (callback := self.before_step) is not None:
                # If the command is killed first, the next one replaces the callback, and would not expect its writes.
                self.scheduler.after(0, lambda: callback(receiver, data) if self.before_step is callback else None)

    def has_printed(self, text: str) -> bool:
        return text in "\n".join(self.lines)

    def beside(self, machine: Host | None = None) -> Cli:
        """Return a second CLI that works with the files of this machine, or of another one."""
        second = Cli(self.world, f"{(machine or self).name}+")
        second.disk = (machine or self).disk
        return second

    def cut_off(self, *servers: Host) -> None:
        """Drop all packets between this machine and some servers, until the network is repaired."""
        for server in servers:
            self.network.cut |= {(self.ip, server.ip), (server.ip, self.ip)}

    def reset(self, *servers: Host) -> None:
        """Break the connections to some servers."""
        for end in list(self.endpoints):
            if end.peer is not None and end.peer.host in servers:
                self.network.reset(end)

    def process_ends(self) -> None:
        super().process_ends()
        self.world.trace(self.name, f"exit status {self.process.exit_code}")
        self.world.check_waits()

    def process_waits(self) -> None:
        self.world.check_waits()


class _Terminal(io.TextIOBase):
    """The standard streams of one command. Complete lines go into the trace."""

    def __init__(self, cli: Cli) -> None:
        self._cli = cli
        self._incarnation = cli.incarnation + 1
        """Identifies the process that is about to start. What it prints after it was killed is dropped."""
        self._partial_line = ""

    def write(self, text: str) -> int:
        cli = self._cli
        *lines, self._partial_line = (self._partial_line + text).split("\n")
        if cli.is_running and cli.incarnation == self._incarnation:
            for line in filter(None, lines):
                cli.lines.append(line)
                cli.world.trace(cli.name, line)
        return len(text)

    def readline(self, _size: int = -1, /) -> str:  # type: ignore[override]
        self.write("yes\n")
        return "yes\n"
