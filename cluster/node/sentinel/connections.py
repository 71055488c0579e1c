"""Connections to the monitored instances.

This module performs the effects Open, Send and Close, and passes answers and messages to the engine. Commands that are
sent before the connection is up wait for it.
"""

from __future__ import annotations

import errno
import socket
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final

import attrs
import hiredis
import trio

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.base.resp.replies import INCOMPLETE, InvalidReply, ReplyReader
from cluster.base.settings import encode_text
from cluster.sentinel.effects import Close, Effect, Open, Request, Send
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.state import Connection

_READ_BYTES: Final = 65_536
REPLY_BYTES_MAX: Final = 4 << 20
"""The longest reply. The longest that an instance sends is INFO, with a line of 100 bytes for each replica."""


@attrs.define(eq=False)
class _Channel:
    """One connection: the commands that wait for an answer, and the bytes that are not sent yet."""

    port: int
    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    requests: deque[Request] = attrs.field(factory=deque)
    unsent: bytearray = attrs.field(factory=bytearray)
    has_unsent: trio.Event = attrs.field(factory=trio.Event)


@attrs.define(eq=False)
class InstanceConnections:
    _engine: SentinelEngine
    _perform: Callable[[list[Effect]], None]
    _nursery: trio.Nursery
    _connect: Callable[[str, int, str], Awaitable[socket.socket]]
    _report_exception: Callable[[], None]
    _channels: dict[Connection, _Channel] = attrs.field(factory=dict)
    _refused_ports: frozenset[int] = frozenset()

    def open(self, effect: Open) -> None:
        """Start to connect in the background."""
        channel = self._channels[effect.connection] = _Channel(effect.port)
        self._nursery.start_soon(self._serve, effect, channel)

    def send(self, effect: Send) -> None:
        """Queue a command for sending. Ignore it if the connection is closed."""
        channel = self._channels.get(effect.connection)
        if channel is not None:
            channel.requests.append(effect.request)
            words = tuple(encode_text(word) for word in effect.argv)
            channel.unsent += hiredis.pack_command(words)  # type: ignore[arg-type]  # Its stub is too narrow.
            channel.has_unsent.set()

    def close(self, effect: Close) -> None:
        """Close a connection. Drop its unsent commands and missing answers."""
        channel = self._channels.pop(effect.connection, None)
        if channel is not None:
            channel.scope.cancel()

    def refuse(self, ports: frozenset[int]) -> None:
        """Close the connections to these ports, and open none until the next call with other ports."""
        self._refused_ports = ports
        for channel in self._channels.values():
            if channel.port in ports:
                channel.scope.cancel()

    async def _serve(self, effect: Open, channel: _Channel) -> None:
        """Connect, and pass answers to the engine until the connection is lost or closed."""
        connection = effect.connection
        in_order = is_refused = False
        with channel.scope:
            try:
                in_order = await self._run(effect, channel)
            except OSError as error:
                is_refused = error.errno == errno.ECONNREFUSED
            except Exception:
                self._report_exception()
        if self._channels.pop(connection, None) is not None:
            now_ms = clock.monotonic_ms()
            self._perform(self._engine.disconnected(connection, now_ms, in_order=in_order, is_refused=is_refused))

    async def _run(self, effect: Open, channel: _Channel) -> bool:
        """Serve a connection. Return whether the instance has closed it."""
        if effect.port in self._refused_ports:
            return False
        with await self._connect(effect.ip, effect.port, effect.hostname) as sock:
            local_ip = sock.getsockname()[0]
            self._perform(self._engine.connected(effect.connection, local_ip, clock.monotonic_ms()))
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._write, sock, channel, nursery.cancel_scope)
                in_order = await self._read(sock, effect.connection, channel)
                nursery.cancel_scope.cancel()
                return in_order

    @staticmethod
    async def _write(sock: socket.socket, channel: _Channel, scope: trio.CancelScope) -> None:
        try:
            while True:
                await channel.has_unsent.wait()
                channel.has_unsent = trio.Event()
                while channel.unsent:
                    try:
                        sent = sock.send(bytes(channel.unsent))
                    except BlockingIOError:
                        sent = 0
                    del channel.unsent[:sent]
                    if not sent:
                        await MACHINE.loop.wait_writable(sock)
        except OSError:
            scope.cancel()

    async def _read(self, sock: socket.socket, connection: Connection, channel: _Channel) -> bool:
        """Pass answers to the engine until the instance closes the connection or sends invalid RESP.

        Return whether it has closed the connection.
        """
        reader = ReplyReader(reply_bytes_max=REPLY_BYTES_MAX)
        try:
            while True:
                await MACHINE.loop.wait_readable(sock)
                try:
                    data = sock.recv(_READ_BYTES)
                except BlockingIOError:
                    continue
                if not data:
                    return True
                reader.feed(data)
                while (reply := reader.gets()) is not INCOMPLETE:
                    self._pass_on(connection, channel, reply)
        except (OSError, InvalidReply):
            return False  # The engine opens a new connection.

    def _pass_on(self, connection: Connection, channel: _Channel, reply: Any) -> None:
        now_ms = clock.monotonic_ms()
        if channel.requests:
            effects = self._engine.answered(connection, channel.requests.popleft(), reply, now_ms)
        else:
            effects = self._engine.published(connection, reply, now_ms)
        self._perform(effects)
