"""The adapter of the engine: calls its ``tick`` and performs its effects.

Effects are performed at the end of the event-loop iteration, in order, after one save for all of them. So votes and
epochs are never sent before they are saved, and a slow disk delays many votes as little as one.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import trio

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.base.machine import MACHINE
from cluster.base.resp.encode import error
from cluster.base.settings import encode_text
from cluster.gossip.transport.connecting import open_connection
from cluster.node.sentinel.connections import InstanceConnections
from cluster.node.sentinel.scripts import ScriptProcesses
from cluster.node.tls.context import encrypt_link
from cluster.sentinel.effects import (
    Close,
    Crash,
    Effect,
    Event,
    KillScript,
    Level,
    Log,
    LogDelay,
    LookUp,
    Open,
    SaveConfig,
    Send,
    StartScript,
)
from cluster.sentinel.engine import SentinelEngine
from cluster.store.sessions.session import BlockedState

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session

CRASH_STATUS: Final = 99
TICKS_PER_SECOND: Final = 10
"""The lowest rate of ticks. The rate varies at random up to twice this, so that Sentinels do not act simultaneously."""


class SentinelAdapter:
    """The connection of the engine to configuration file, log, subscribers, scripts and instances."""

    server: Server
    """The server that answers clients. The caller sets it before :meth:`start`."""

    def __init__(self, engine: SentinelEngine) -> None:
        self.engine = engine
        self.state = engine.state
        self.scripts = ScriptProcesses(self.engine)
        self._effects: list[Effect] = []
        """The effects that wait for the end of the event-loop iteration."""
        self._connections: InstanceConnections
        self._nursery: trio.Nursery

    # Effects ------------------------------------------------------------------------------------------------

    def save(self) -> None:
        """Write the configuration file and fsync it. Log a failure, and continue."""
        began_ms = clock.monotonic_ms()
        try:
            self.server.config.write_file()
        except OSError as failure:
            is_saved = False
            self.server.log.warning(
                "WARNING: Sentinel was not able to save the new configuration on disk!!!: "
                f"{failure.strerror or failure}"
            )
        else:
            is_saved = True
            self.server.log.notice("Sentinel new configuration saved on disk")
        now_ms = clock.monotonic_ms()
        self.engine.config_saved(now_ms, took_ms=now_ms - began_ms, is_saved=is_saved)

    def perform(self, effects: list[Effect]) -> None:
        """Perform effects of the engine at the end of the event-loop iteration."""
        if effects:
            self._effects += effects
            self.server.reactor.request_flush()

    def before_sleep(self) -> None:
        """Perform the effects of the event-loop iteration: save once, then do all others in order."""
        while self._effects:
            effects, self._effects = self._effects, []
            if any(isinstance(effect, SaveConfig) for effect in effects):
                self.save()
            for effect in effects:
                try:
                    self._perform_now(effect)
                except Exception:
                    self.server.report_exception()

    def _perform_now(self, effect: Effect) -> None:
        match effect:
            case Send():
                self._connections.send(effect)
            case Event():
                self._log(effect.level, f"{effect.name} {effect.text}")
                if effect.level is not Level.DEBUG:
                    self.server.channels.publish(effect.name.encode(), encode_text(effect.text))
            case Log():
                self._log(effect.level, effect.text)
            case Open():
                self._connections.open(effect)
            case Close():
                self._connections.close(effect)
            case LookUp():
                self._nursery.start_soon(self._look_up, effect.hostname)
            case StartScript():
                self.perform(self.scripts.start(effect))
            case KillScript():
                self.scripts.kill(effect.pid)
            case LogDelay():
                when = time.ctime(clock.system_unix_ms() // 1000 + effect.wait_ms // 1000)
                self.server.log.warning(f"Next failover delay: I will not start a failover before {when}")
            case Crash():
                self.server.log.warning("Sentinel CRASH because of SENTINEL simulate-failure")
                MACHINE.process.exit(CRASH_STATUS)

    def refuse_peers(self, ports: frozenset[int]) -> None:
        """Refuse connections to instances at these ports, as a firewall would. Other ports are allowed again."""
        self._connections.refuse(ports)

    def _log(self, level: Level, text: str) -> None:
        log = self.server.log
        (log.debug, log.verbose, log.notice, log.warning)[level](text)

    async def _look_up(self, hostname: str) -> None:
        try:
            found = await trio.socket.getaddrinfo(hostname, None, type=trio.socket.SOCK_STREAM)
        except (OSError, ValueError):
            found = []
        self.perform(self.engine.resolved(hostname, str(found[0][4][0]) if found else "", clock.monotonic_ms()))

    def after_look_up(self, client: Session, hostname: str, action: Callable[[], bytes]) -> None:
        """Block a client until a host name is looked up. Then call ``action`` and send its reply."""
        self.server.sessions.block(client, BlockedState("lookup", None, lambda: None))

        async def look_up_and_answer() -> None:
            await self._look_up(hostname)
            try:
                reply = action()
            except CommandError as refusal:
                reply = error(refusal.message)
            if client.id in self.server.sessions.by_id:
                self.server.sessions.unblock(client, reply)

        self._nursery.start_soon(look_up_and_answer)

    # Running ------------------------------------------------------------------------------------------------

    def start(self, nursery: trio.Nursery) -> None:
        settings = self.server.settings
        self._nursery = nursery
        self._connections = InstanceConnections(
            self.engine, self.perform, nursery, self._connect, self.server.report_exception
        )
        ctx = self.engine.ctx
        ctx.my_port = (settings.tls_replication and settings.tls_port) or settings.port
        ctx.my_password = settings.requirepass
        ctx.fails_over_like_redis = settings.fails_over_like_redis
        ctx.fails_over_early = settings.failover_behavior_in_effect == "hashslot"
        self.perform(self.engine.started(clock.monotonic_ms()))
        self.before_sleep()
        nursery.start_soon(self._tick)

    async def _connect(self, ip: str, port: int, hostname: str) -> socket.socket:
        """Connect to an instance, with TLS if ``tls-replication`` is on. Raises OSError."""
        settings = self.server.settings
        sock = await open_connection(ip, port, settings.bind_source_addr)
        if settings.tls_replication:
            return await encrypt_link(self.server, sock, peer=(hostname, port))
        return sock

    async def _tick(self) -> None:
        while True:
            await trio.sleep(1 / (TICKS_PER_SECOND + self.server.rng.randrange(TICKS_PER_SECOND)))
            try:
                self.perform(self.scripts.collect())
                self.perform(self.engine.tick(clock.monotonic_ms()))
            except Exception:
                self.server.report_exception()
