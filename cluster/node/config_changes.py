"""Listeners that apply the changes of CONFIG SET to the running server (the ``update*`` functions of config.c).

Most directives are read from Settings whenever they are needed, and have no listener. The others concern sockets,
copied limits, the cluster's announced addresses, and the title in ps. A listener that cannot apply a change raises
ConfigError with Redis's reason, and changes nothing; Config then restores the old values.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING

from cluster.base import clock
from cluster.base.errors import ConfigError
from cluster.base.machine import MACHINE
from cluster.node.clients.listening import (
    PausedListener,
    TlsListener,
    listen_on_tcp,
    listen_on_tls,
    raise_descriptor_limit,
)
from cluster.node.config.checks import check_durable_writes, check_token_source
from cluster.node.config.directives import DURABLE_SETTINGS, TABLE
from cluster.node.config.directory_change import DirectoryChange
from cluster.node.persistence import data_locks
from cluster.node.process.proc_title import set_title
from cluster.node.tls.context import contexts_for

if TYPE_CHECKING:
    from cluster.base.settings import Settings
    from cluster.node.config.live import Listener
    from cluster.node.server import Server

_PROGRAM = "redis-cluster-node"
"""The program name that ps shows for ``python -m cluster.node``."""

_CLUSTER_DIRECTIVES = (
    "cluster-node-timeout",
    "cluster-replica-validity-factor",
    "cluster-migration-barrier",
    "cluster-allow-replica-migration",
    "cluster-require-full-coverage",
    "cluster-replica-no-failover",
    "cluster-replica-priority",
    "cluster-allow-reads-when-down",
    "cluster-allow-pubsubshard-when-down",
    "cluster-announce-ip",
    "cluster-announce-hostname",
    "cluster-announce-port",
    "cluster-announce-tls-port",
    "cluster-announce-bus-port",
    "cluster-announce-human-nodename",
    "cluster-announce-client-ipv4",
    "cluster-announce-client-ipv6",
    "cluster-announce-client-port",
    "cluster-announce-client-tls-port",
    "availability-zone",
    "cluster-preferred-endpoint-type",
)
_PERSISTENCE_LEVEL_DIRECTIVES = ("appendonly", "appendfsync", "save", "shutdown-on-sigterm")
"""The directives that determine the persistence level.

Replicas must know it, because only one that is at least as safe may take over in a fast failover.
"""
_KEEP_CONTEXTS = ("tls-auth-clients", "tls-auth-clients-user", "tls-auto-reload-interval", "tls-session-cache-size")
"""The TLS directives that can change without reading the certificates again."""
_TLS_DIRECTIVES = [row.name for row in TABLE if row.name.startswith("tls-") and row.name not in _KEEP_CONTEXTS]
"""The directives after whose change the TLS contexts are built anew."""


def _listening_on(settings: Settings) -> dict[bool, tuple[int, list[str]]]:
    """Return the port and the addresses for clients with TLS (True) and without it (False)."""
    return {False: (settings.port, settings.bind), True: (settings.tls_port, settings.bind)}


class SettingsListeners:
    """The listeners of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._listening = _listening_on(server.settings)

    def register(self) -> None:
        server = self._server
        directory = DirectoryChange(server)
        # The listeners of one directive are called in this order.
        table: list[tuple[Iterable[str], Listener]] = [
            (["maxclients"], self._maxclients),
            (["tcp-keepalive"], server.reactor.acceptor.set_options),
            (["bind"], self._bind),
            (_TLS_DIRECTIVES, self._tls),
            (["port", "tls-port"], self._port),
            (["tls-auth-clients"], self._tls_auth_clients),
            (["latency-tracking"], server.conditions.refresh),
            (["proto-max-bulk-len"], server.sessions.apply_bulk_limit),
            (["dir", *DURABLE_SETTINGS], lambda: server.shard.check_persistence()),  # noqa: PLW0108 - server.shard changes.
            (["dir"], directory.check),
            (data_locks.DIRECTIVES, server.data_locks.update),
            (["dir"], directory.apply),
            (["appendonly"], server.aof_adapter.appendonly_changed),
            (["aof-disable-auto-gc"], server.aof.rewrites.remove_history),
            (["notify-keyspace-events"], server.keyspace_events.settings_changed),
            (["durable-writes"], lambda: check_durable_writes(server.settings)),
            (["cluster-token", "cluster-token-file"], self._token),
            (["cluster-members"], self._members),
            (["requirepass"], server.acl_adapter.password_changed),
            (["repl-backlog-size"], server.replication.feed.resize_backlog),
            (["min-replicas-to-write", "min-replicas-max-lag"], self._good_replicas),
            (["maxmemory"], server.memory_limit.limit_changed),
            (["oom-score-adj", "oom-score-adj-values"], server.oom_score.settings_changed),
            (["watchdog-period"], server.watchdog.settings_changed),
            (["maxmemory-clients", "maxmemory"], self._client_limit),
            (["maxmemory-policy", "lfu-log-factor", "lfu-decay-time"], server.memory_limit.settings_changed),
            ((*_CLUSTER_DIRECTIVES, *_PERSISTENCE_LEVEL_DIRECTIVES), self._cluster),
            (["maxmemory"], self._cluster),
            (["proc-title-template", "port", "tls-port", "bind"], self.show_title),
        ]
        for names, listener in table:
            for name in names:
                server.config.on_change(name, listener)

    def show_title(self) -> None:
        """Set the process title that ps shows."""
        server = self._server
        if server.settings.set_proc_title and MACHINE.process.owns_interpreter:
            set_title(
                server.settings,
                title=_PROGRAM if os.path.basename(sys.argv[0]) == "__main__.py" else sys.argv[0],
                config_path=server.config.path,
                sentinel_mode=server.config.sentinel_mode,
            )

    # Sockets ------------------------------------------------------------------------------------------------

    def _port(self) -> None:
        self._listen_anew("Unable to listen on this port. Check server logs.")

    def _bind(self) -> None:
        self._listen_anew("Failed to bind to specified addresses.")

    def _tls(self) -> None:
        try:
            self._server.tls = contexts_for(self._server.settings)
        except ConfigError as refusal:
            self._server.log.warning(str(refusal))
            raise ConfigError("Unable to update TLS configuration. Check server logs.") from None

    def _tls_auth_clients(self) -> None:
        if self._server.tls is not None:
            self._server.tls.demand_certificates(self._server.settings)

    def _listen_anew(self, refusal: str) -> None:
        """Replace the TCP listeners whose port or addresses have changed. Connected clients stay.

        Raises ConfigError, and keeps the old listeners, if the new ones cannot be opened.
        """
        server = self._server
        settings = server.settings
        wanted = _listening_on(settings)
        changed = [uses_tls for uses_tls in wanted if wanted[uses_tls] != self._listening[uses_tls]]
        if not changed:
            return  # CONFIG SET of several directives calls this several times.
        reactor = server.reactor
        previous = []
        for sock in reactor.acceptor.release_listeners(tcp_only=True):
            if isinstance(sock, TlsListener) in changed:
                previous.append(PausedListener(sock))
            else:
                reactor.acceptor.listen(sock)
        sockets = self._open_listeners(changed)
        if sockets is None:
            for listener in previous:
                reactor.acceptor.listen(listener.resume(settings))
            raise ConfigError(refusal)
        for sock in sockets:
            reactor.acceptor.listen(sock)
        for listener in previous:
            listener.close()
        self._listening = wanted

    def _open_listeners(self, kinds: Iterable[bool]) -> list[socket.socket] | None:
        """Open the listeners with TLS (True) or without it (False); return None, and open none, if one fails."""
        settings = self._server.settings
        opened: list[socket.socket] = []
        for uses_tls in kinds:
            sockets = (listen_on_tls if uses_tls else listen_on_tcp)(settings, self._server.log)
            port, addresses = _listening_on(settings)[uses_tls]
            # Without any socket, the machine lacks the addresses' protocols. redis-server would not listen any more.
            if sockets is None or (not sockets and port and addresses):
                for sock in opened:
                    sock.close()
                return None
            opened += sockets
        return opened

    def _maxclients(self) -> None:
        settings = self._server.settings
        wanted = settings.maxclients
        if MACHINE.process.owns_interpreter:
            raise_descriptor_limit(settings, self._server.log)
        if settings.maxclients != wanted:
            raise ConfigError(
                "The operating system is not able to handle the specified number of clients, try with "
                f"{settings.maxclients}"
            )

    # Copies -------------------------------------------------------------------------------------------------

    def _client_limit(self) -> None:
        server = self._server
        server.client_limit.settings_changed()
        server.conditions.refresh()
        server.client_limit.enforce()

    def _good_replicas(self) -> None:
        self._server.replication.feed.refresh_good_replicas(clock.monotonic_ms())
        self._server.conditions.refresh()

    def _token(self) -> None:
        check_token_source(self._server.settings)
        if self._server.bus is not None:
            self._server.bus.tokens_changed()

    def _members(self) -> None:
        if bool(self._server.settings.cluster_members) != (self._server.bootstrap is not None):
            raise ConfigError("The member list can only be turned on or off by a restart in cluster mode")

    def _cluster(self) -> None:
        server = self._server
        if server.engine is not None and server.bus is not None:
            server.bus.perform(server.engine.on_settings_changed(clock.monotonic_ms()))
