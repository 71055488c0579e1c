"""Faults on demand: the faults that DEBUG FAULT causes in a node, for tests of its clients.

A node can refuse connections to chosen peers, refuse clients, and delay requests. It can also tell the cluster engine
at once about failures that it would otherwise detect after a node timeout. :meth:`Faults.heal` ends all faults. Command
recording and the clock of set_time.py are not affected by ``heal``.

While there are faults or a record, ``is_active`` is set and all checks are made. On the Unix socket, DEBUG and the
client named hashslot-control are never refused or delayed, so that a test can end faults.
"""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING, Final

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.node.clients.listening import PausedListener
from cluster.node.faults import set_time
from cluster.node.faults.command_faults import (
    LATE_REPLY,
    CommandFault,
    CommandFaults,
    Effect,
    commands_of,
    is_automatic_request,
)
from cluster.node.faults.command_record import CommandRecord
from cluster.store.replication.state import LinkState
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.registry import Command
from cluster.store.sessions.session import BlockedState

_ENGINE_COMMANDS: Final = frozenset({b"suspect", b"fail", b"elect", b"forgive", b"trust", b"announce"})
_CONTROL_NAME: Final = b"hashslot-control"
_SENTINEL_NAME: Final = re.compile(rb"sentinel-[0-9a-f]{8}-(?:cmd|pubsub)")
_CENTURY_MS: Final = 100 * 365 * 86_400_000

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server


class Faults:
    """The faults of one server."""

    def __init__(self, server: Server, record: CommandRecord | None = None) -> None:
        self._server = server
        self._record = record
        self._has_faults = False
        self.of_commands = CommandFaults(server)
        self._listeners: list[PausedListener] = []
        """The sockets that refuse clients."""
        self._admitted: dict[int, int] = {}
        """The number of requests that have waited long enough, by client id."""
        self.refused_ports: frozenset[int] = frozenset()
        """The ports of peers to which this node does not connect: client ports and bus ports."""
        self.delay_ms = 0
        self._refuses_writes = False
        self.pretends_to_load = False

    @property
    def is_active(self) -> bool:
        """True while this object must see each request."""
        return self._has_faults or self._record is not None

    def execute(self, name: bytes, arguments: list[str]) -> None:
        """Carry out DEBUG FAULT. Raises LookupError for an unknown name, and ValueError for invalid arguments."""
        if name in _ENGINE_COMMANDS:
            self._inform_engine(name, arguments)
        elif name == b"heal":
            self.heal()
        elif name == b"clock":
            (ahead_ms,) = map(_duration_ms, arguments)
            set_time.move_forward(self._server, ahead_ms)
        elif name == b"time":
            set_time.set_clock(self._server, arguments)
        elif name == b"record":
            (is_on,) = map(int, arguments)
            self._switch_record(bool(is_on))
        else:
            self._begin(name, arguments)
            self._has_faults = True
            self._server.conditions.refresh()

    def _begin(self, name: bytes, arguments: list[str]) -> None:
        match name:
            case b"refuse-peers":
                self.refuse_peers(frozenset(map(int, arguments)))
            case b"delay":
                (self.delay_ms,) = map(_duration_ms, arguments)
                if not self.delay_ms:
                    self._server.pauses.retry_postponed()
            case b"refuse-clients":
                self.refuse_clients()
            case b"refuse-writes":
                self._refuses_writes = True
            case b"load":
                self.pretends_to_load = True
                self._server.loader.pretend(is_loading=True)
            case _:
                self._await_commands(Effect(name), *(argument.encode("latin-1") for argument in arguments))

    def _await_commands(self, effect: Effect, *arguments: bytes) -> None:
        value, count, name, *keys = arguments
        fault = CommandFault(effect, int(count), name.lower(), keys[0] if keys else None)
        if fault.count < 1 or len(keys) > 1:
            raise ValueError(arguments)
        if name and self._server.commands.resolve(name.split(b"|")) is None:
            raise CommandError(b"ERR unknown command '%b'" % errors.quoted(name[:128]))
        if effect is Effect.ERROR:
            fault.error = value or b"ERR"
        elif effect is Effect.LATE_REPLY:
            fault.delay_ms = _duration_ms(value)
        self.of_commands.waiting.append(fault)

    def _inform_engine(self, name: bytes, node_ids: list[str]) -> None:
        """Tell the cluster engine about a failure that it would otherwise detect only after a node timeout."""
        engine, bus = self._server.engine, self._server.bus
        if engine is None or bus is None:
            raise LookupError(name)
        now_ms = clock.monotonic_ms()
        match name:
            case b"suspect":
                engine.suspect(node_ids, now_ms)
            case b"fail":
                engine.declare_failed(node_ids, now_ms)
            case b"elect":
                engine.elect_now(now_ms)
            case b"forgive":
                engine.forgive(node_ids, now_ms)
            case b"trust":
                bus.perform(engine.trust_configuration(now_ms))
            case b"announce":
                engine.announce(now_ms)
        bus.tick_soon()
        self._server.reactor.request_flush()

    # Peers --------------------------------------------------------------------------------------------------

    def refuse_peers(self, ports: frozenset[int]) -> None:
        """Close the connections to peers at ``ports``, and open no new ones until :meth:`heal`."""
        server = self._server
        self.refused_ports = ports
        if server.bus is not None and server.engine is not None and server.cluster is not None:
            server.bus.dialer.refused_ports = ports
            for node in list(server.cluster.nodes.values()):
                if node.bus_port in ports and not node.is_myself:
                    server.engine.kill_links(node.node_id, outbound=True, inbound=True)
                    if not node.is_suspected:  # The peer may have closed the links first, which is no crash.
                        node.has_hung_up, node.refused_since_ms, node.crashed_ms = False, 0, 0
        state = server.replication.state
        if state.is_replica and state.master_port in ports:
            if state.link is LinkState.CONNECTED:
                server.replication.link_lost()
            else:
                server.replication.perform(server.replication.engine.cancel_link())
        if server.plain is not None:
            server.plain.review()

    # Clients ------------------------------------------------------------------------------------------------

    def refuse_clients(self) -> None:
        """Disconnect the clients on TCP, and let the kernel refuse new ones."""
        reactor = self._server.reactor
        for sock in reactor.acceptor.release_listeners(tcp_only=True):
            self._listeners.append(PausedListener(sock))
        if self._server.plain is not None:
            self._server.plain.close()
        for client in list(self._server.sessions.by_id.values()):
            if client.replica is None and not client.is_master_link and not client.is_unix:
                reactor.disconnect(client)

    def must_wait(self, client: Client, cmd: Command, argv: list[bytes], *, is_write: bool) -> bool:
        """Return whether a request may not run now. Raises CommandError for a refused one.

        A delayed request goes through the checks again later.
        """
        if _is_control(client) or (client.is_unix and is_automatic_request(argv) and cmd.name != b"ping"):
            return False  # The control connection must be able to log in and to give its name.
        if self._listeners:
            self._server.sessions.close(client, after_reply=True)  # The Unix socket still accepts clients.
            return True
        if is_write and self._refuses_writes:
            raise CommandError(errors.READONLY)
        if self.delay_ms and self._delay(client, argv):
            return True
        if _is_application(client):
            self.of_commands.before(client, cmd, argv)
        return False

    def hides_load(self, client: Client, cmd: Command) -> bool:
        """Return whether a request runs despite a pretended load, because the test needs to know the nodes' roles."""
        return self.pretends_to_load and _is_control(client) and cmd.name.startswith(b"cluster|")

    def _delay(self, client: Client, argv: list[bytes]) -> bool:
        """Block a client, unless its request has waited already. Return whether the client is blocked."""
        admitted = self._admitted.pop(client.id, 0)
        if admitted:
            if admitted > 1:
                self._admitted[client.id] = admitted - 1
            return False
        blocked = self._server.sessions.postpone(client, argv)
        self._server.timers.call_at(clock.monotonic_ms() + self.delay_ms, lambda: self._release(client, blocked))
        return True

    def _release(self, client: Client, blocked: BlockedState) -> None:
        if client.blocked is blocked and not client.closed:
            # The requests that arrived during the delay run without another one: a pipeline is delayed once.
            self._admitted[client.id] = len(client.queued)
            self._server.sessions.unblock(client, None)

    # The record ---------------------------------------------------------------------------------------------

    def _switch_record(self, is_on: bool) -> None:
        if is_on and self._record is None:
            try:
                self._record = CommandRecord()
            except OSError as failure:
                raise CommandError(f"ERR Can't open the command recording: {failure.strerror}".encode()) from None
        elif not is_on and self._record is not None:
            with contextlib.suppress(OSError):
                self._record.close()
            self._record = None
        self._server.conditions.refresh()

    def record(self, client: Client, argv: list[bytes]) -> None:
        """Add a request of an application to the record, if there is one. The checks may still refuse the request."""
        if self._record is None or not _is_application(client):
            return
        cmd = self._server.commands.resolve(argv)
        commands = commands_of(client, cmd, argv) if cmd is not None and cmd.accepts(len(argv)) else []
        has_token = argv[0].lower() == b"config" and any(word.lower().endswith(b"token") for word in argv[:-1])
        keys = (
            None
            if has_token or is_automatic_request(argv)
            else [key for command in commands for key in keys_of(*command)]
        )
        try:
            self._record.add(client, argv, keys)
        except OSError as failure:
            self._server.log.warning(f"Stopped recording commands: {failure.strerror}")
            self._switch_record(False)

    # The end ------------------------------------------------------------------------------------------------

    def heal(self) -> None:
        server = self._server
        for listener in self._listeners:
            server.reactor.acceptor.listen(listener.resume(server.settings))
        self._listeners.clear()
        if server.bus is not None:
            server.bus.dialer.refused_ports = frozenset()
        if self.pretends_to_load:
            server.loader.pretend(is_loading=False)
            server.aof_adapter.data_set_is_settled()  # A full sync may have stopped the file.
        set_time.shorten_waits(server, (LATE_REPLY,), _CENTURY_MS)
        server.faults = Faults(server, self._record)
        server.conditions.refresh()
        if self.delay_ms:
            server.pauses.retry_postponed()


def _is_control(client: Client) -> bool:
    return client.name == _CONTROL_NAME and client.is_unix


def _is_application(client: Client) -> bool:
    if client.is_master_link or client.replica is not None or _is_control(client):
        return False
    return not _SENTINEL_NAME.fullmatch(client.name or b"")


def _duration_ms(text: str | bytes) -> int:
    if not 0 <= int(text) <= _CENTURY_MS:
        raise ValueError(text)
    return int(text)
