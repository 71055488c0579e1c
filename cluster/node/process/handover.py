"""The handover of a master that shuts down in cluster mode: a replica takes over before the process ends.

The master chooses a replica (successor_search.py), and asks it to take over (graceful_shutdown.py
beside it). When it has done so, this node redirects clients for a moment. Then it can stop, and no client notices.

Source: Valkey 9 (SHUTDOWN FAILOVER), whose master does not wait for the election. Units: monotonic ms.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base import clock, role_gate
from cluster.failover.shutdowns.successor_search import SuccessorSearch
from cluster.gossip.extensions import persistence_levels
from cluster.node.failover_requests import request_handover

if TYPE_CHECKING:
    from cluster.gossip.nodes import Node
    from cluster.node.server import Server

QUIET_MS: Final = 200
"""The node stops when it has redirected no client for this long."""
REDIRECT_MS_MAX: Final = 1000
"""The longest time for which it redirects clients."""


class Handover:
    """The handover of one master, during one shutdown."""

    def __init__(self, server: Server) -> None:
        self._server = server
        assert server.engine is not None
        required_offset = 0
        if len({node.replica_priority for node in server.engine.state.myself.replicas}) > 1:
            required_offset = server.replication.state.master_repl_offset
            server.replication.feed.waits.request_acks()
        self._search = SuccessorSearch(server.engine.graceful_shutdown, clock.monotonic_ms(), required_offset)
        self._replaced_ms = 0
        """The time at which this node noticed that a replica has taken over."""
        self._redirected_ms = 0
        self._redirections = 0

    @property
    def is_done(self) -> bool:
        """True when a replica has taken over: nothing that this node has can get lost any more."""
        return self._replaced_ms > 0

    def advance(self) -> bool:
        """Do the next step. Return False if there is nothing to wait for."""
        server, now_ms = self._server, clock.monotonic_ms()
        assert server.cluster is not None and server.engine is not None
        if self._search.tried and server.cluster.myself.is_replica:
            return self._redirect_clients(now_ms)
        chosen = self._search.advance(server.replication.feed.counted_replicas(), now_ms)
        if chosen is None:
            return self._search.has_candidate
        server.log.notice(f"Perform auto failover to replica {chosen.node_id} on shutdown.")
        if chosen.persistence_level != persistence_levels.UNKNOWN or server.cluster.rules.is_durable:
            assert server.bus is not None
            server.engine.graceful_shutdown.request_handover(chosen, now_ms)
            server.bus.before_sleep()
        else:
            server.nursery.start_soon(self._send_failover_command, chosen)
        return True

    def log_failure(self) -> None:
        """Log why this master stops without a successor."""
        assert self._server.engine is not None
        log, objections = self._server.log, self._server.engine.graceful_shutdown.objections()
        if set(objections.values()) - {role_gate.DISABLED}:
            for node, objection in objections.items():
                log.notice(f"Replica {node.node_id} cannot take over: {objection or 'it was not elected'}.")
            log.notice("Unable to find a replica to perform the auto failover on shutdown.")

    def _redirect_clients(self, now_ms: int) -> bool:
        """Return whether clients still come to this node because they do not know the new master."""
        server = self._server
        redirections = server.statistics.errors_by_code.get(b"MOVED", 0)
        if not self._replaced_ms:
            self._replaced_ms = self._redirected_ms = now_ms
        if redirections != self._redirections:
            self._redirected_ms, self._redirections = now_ms, redirections
        assert server.cluster is not None
        master = server.cluster.myself.master
        return (
            now_ms - self._redirected_ms < QUIET_MS
            and now_ms - self._replaced_ms < REDIRECT_MS_MAX
            and not (master is not None and master.is_stopping)
        )

    async def _send_failover_command(self, replica: Node) -> None:
        if not await request_handover(self._server, replica):
            self._search.rule_out(replica)
