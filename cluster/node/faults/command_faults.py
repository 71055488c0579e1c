"""Injects faults into an application's next commands: an error, a late reply, a lost reply.

A transaction counts as one command: a fault hits its EXEC, also for the names and keys of the queued commands.
"""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, Final

import attrs

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.base.resp.encode import array, bulk_array
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.registry import Command
from cluster.store.sessions.session import BlockedState

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server

LATE_REPLY: Final = "late reply"
"""The ``BlockedState.kind`` of a client whose reply is held back."""
_HOUSEKEEPING: Final = frozenset(
    {b"hello", b"auth", b"client", b"select", b"ping", b"quit", b"info", b"role", b"command", b"debug"}
    | {b"cluster", b"readonly", b"readwrite", b"asking", b"replconf", b"psync", b"sync", b"restore-asking"}
)
_AROUND_TRANSACTIONS: Final = (b"multi", b"discard", b"watch", b"unwatch")


def is_automatic_request(argv: list[bytes]) -> bool:
    """Return whether client libraries or other servers send such a request by themselves."""
    return argv[0].lower() in _HOUSEKEEPING


def commands_of(client: Client, cmd: Command, argv: list[bytes]) -> list[tuple[Command, list[bytes]]]:
    """Return the command of a request, and for EXEC those of the transaction too."""
    queue = client.transaction.queue if client.transaction is not None and cmd.name == b"exec" else []
    return [(cmd, argv), *queue]


class Effect(enum.Enum):
    """The effect of a fault, by its name in DEBUG FAULT."""

    ERROR = b"fail-next"
    LATE_REPLY = b"slow-next"
    LOST_REPLY = b"lose-reply"


@attrs.define(eq=False)
class CommandFault:
    """A fault for the next ``count`` commands that have this name and key, as far as these are given."""

    effect: Effect
    count: int
    name: bytes
    key: bytes | None
    error: bytes = b""
    delay_ms: int = 0
    has_hit: bool = False

    def matches(self, cmd: Command, argv: list[bytes]) -> bool:
        if self.key is not None and self.key not in keys_of(cmd, argv):
            return False
        if self.name:
            return self.name in (cmd.name, argv[0].lower())
        return not is_automatic_request(argv) and cmd.name not in _AROUND_TRANSACTIONS


class CommandFaults:
    """The faults of one server that wait for their commands. The oldest one comes first."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.waiting: list[CommandFault] = []
        self._running: dict[int, tuple[list[CommandFault], int]] = {}
        """The faults that match a running request, and the count of changes before it, by client id."""

    def before(self, client: Client, cmd: Command, argv: list[bytes]) -> None:
        """Find the faults for a request that has passed the checks. Raises CommandError if one refuses it."""
        if client.transaction is not None and not cmd.is_never_queued:
            return
        commands = commands_of(client, cmd, argv)
        faults = [fault for fault in self.waiting if any(fault.matches(*command) for command in commands)]
        if faults and faults[0].effect is Effect.ERROR:
            self._count(faults[0])
            raise CommandError(faults[0].error)
        if faults:
            self._running[client.id] = (faults, self._server.keyspace.dirty)

    def after(self, client: Client, reply: bytes | None) -> bytes | None:
        """Return the reply to a request that has run, or None if a fault takes the reply."""
        server = self._server
        faults, dirty_before = self._running.pop(client.id, ([], 0))
        if reply is None or client.closed:
            return reply
        has_written = server.keyspace.dirty > dirty_before
        for fault in faults:
            if fault.effect is Effect.LATE_REPLY:
                due_ms = clock.monotonic_ms() + fault.delay_ms
                server.sessions.block(client, BlockedState(LATE_REPLY, due_ms, lambda: reply))
            elif fault.effect is Effect.LOST_REPLY and (has_written or (fault.name and not client.has_failed)):
                server.sessions.close(client, after_reply=True)  # Earlier replies are sent, and replicas are fed.
            else:
                continue
            self._count(fault)
            return None
        return reply

    def describe_unused(self) -> bytes:
        """Return the reply to DEBUG FAULT UNUSED: effect, name and key of each fault that has hit no command."""
        unused = [fault for fault in self.waiting if not fault.has_hit]
        return array([bulk_array([fault.effect.value, fault.name, fault.key or b""]) for fault in unused])

    def _count(self, fault: CommandFault) -> None:
        fault.count -= 1
        fault.has_hit = True
        self.waiting = [each for each in self.waiting if each.count > 0]
