"""Connects the bootstrap engine (cluster/extensions/bootstrap/) with the bus, the resolver, the log and CLUSTER INFO.

Each DNS lookup runs in a thread that does not delay shutdown. A name has one lookup at a time, and at most LOOKUPS_MAX
run together. So a resolver that hangs costs a fixed number of threads.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final

import trio

from cluster.base.machine import MACHINE
from cluster.base.net.hosts import without_colons
from cluster.base.resp.info_text import info_line
from cluster.extensions.bootstrap.discovery import MODULE_ID
from cluster.extensions.bootstrap.engine import LOG_MS, BootstrapEngine
from cluster.extensions.bootstrap.node_info import Stage
from cluster.extensions.bootstrap.zones import EvenZones
from cluster.gossip.effects import LogLevel
from cluster.gossip.nodes import ClusterHealth
from cluster.gossip.transport.sockets import host_bytes
from cluster.gossip.wire.messages import Message, MessageType, Module
from cluster.node.monitoring.readiness import unmet_condition
from cluster.node.threads import only_in_thread

if TYPE_CHECKING:
    from cluster.extensions.durability.engine import Durability
    from cluster.gossip.nodes import Link, Node
    from cluster.node.server import Server

LOOKUPS_MAX: Final = 16


class BootstrapAdapter:
    """``server.bootstrap`` of a node with ``cluster-members``."""

    def __init__(self, server: Server, durability: Durability) -> None:
        """Raises ConfigError if the record in nodes.conf is damaged."""
        assert server.engine is not None and server.bus is not None
        self._server, self._bus, self._ctx = server, server.bus, server.engine.context
        self.engine = BootstrapEngine(self._ctx, server.engine.operations, durability)
        self.zones = EvenZones(self._ctx, lambda: server.search is not None and server.search.progress.lacks_keys)
        self._asked: set[str] = set()
        self._logged, self._quiet_since_ms = "", self._ctx.now_ms
        """The last logged problem, and the time at which the node was last healthy or last logged a problem."""
        self._threads = trio.Semaphore(LOOKUPS_MAX)
        self._on_other_module = self._ctx.handlers[MessageType.MODULE]
        self._ctx.handlers[MessageType.MODULE] = self._on_module
        self._ctx.hooks.on_tick.append(self.tick)

    def reason_to_wait(self) -> str | None:
        """Return why this node is no member, or None."""
        return None if self.engine.stage is Stage.MEMBER else self.engine.reason or "this node is not in a cluster"

    def problem(self) -> str:
        """Return why this member is not ready or does not serve, or nothing."""
        engine = self.engine
        if engine.stage is not Stage.MEMBER or engine.is_spare:
            return ""
        own = unmet_condition(self._server)
        if own is None and self._ctx.state.health is ClusterHealth.OK:
            return ""
        return "; ".join(filter(None, (own or "the cluster is down", engine.reason, engine.cause_of_outage())))

    def _log_problem(self) -> None:
        """Log a problem that has lasted for LOG_MS. The engine logs its own reasons, if it runs."""
        ctx, problem = self._ctx, self.engine.reason if self._bus.cannot_save else self.problem()
        if not problem:
            self._logged, self._quiet_since_ms = "", ctx.now_ms
        elif problem != self._logged and ctx.age_ms(self._quiet_since_ms) >= LOG_MS:
            self._logged, self._quiet_since_ms = problem, ctx.now_ms
            ctx.log(LogLevel.WARNING, f"Cluster members: {problem}.")

    def info(self) -> str:
        """Return the lines for CLUSTER INFO."""
        engine = self.engine
        waits = self.problem() or engine.reason
        fields = {"state": engine.stage.value, "entry": self._confirmed_entry(), "waits": waits}
        return "".join(info_line(f"cluster_members_{name}", without_colons(value)) for name, value in fields.items())

    def _confirmed_entry(self) -> str:
        """Return the engine's entry, unless this machine has the name of another one, as a pod behind stale DNS."""
        entry, name = self.engine.confirmed_entry, MACHINE.network.host_name().lower().partition(".")[0]
        named = [one for one in self.engine.discovery.contacts if one.partition(":")[0].partition(".")[0] == name]
        return "" if named and entry not in named else entry

    def tick(self) -> None:
        """Run the engine, and begin the lookups that it wants."""
        self._log_problem()
        if self._bus.cannot_save:
            self.engine.reason = "this node cannot save its nodes.conf"
            return
        self.engine.tick()
        self.zones.tick(self.engine.stage)
        replication = self._server.replication
        if replication.state.is_replaced and replication.state.link_up:
            replication.link_lost()  # The link was opened before a peer reported that this node has been replaced.
        for replica in replication.feed.replicas:
            node = self._ctx.state.find(replica.announced.node_id)
            replica.member_ip = "" if node is None else node.ip
        names, self.engine.discovery.lookups = self.engine.discovery.lookups, []
        for name in names:
            if name not in self._asked:
                self._asked.add(name)
                self._server.nursery.start_soon(self._look_up, name)

    def _on_module(self, link: Link, sender: Node | None, message: Message) -> None:
        assert isinstance(message.body, Module)
        if message.body.module_id != MODULE_ID:
            self._on_other_module(link, sender, message)
        elif not self._bus.cannot_save:  # A node info must not promise what a restart would lose.
            self.engine.on_node_info(link, message.header, message.body)

    async def _look_up(self, name: str) -> None:
        network, found = MACHINE.network, []
        async with self._threads:
            with contextlib.suppress(OSError, RuntimeError):  # RuntimeError: the system has no thread left.
                found = await only_in_thread(
                    lambda: network.getaddrinfo(host_bytes(name), None), abandon_on_cancel=True
                )
        self._asked.remove(name)
        self.engine.discovery.note_addresses(name, tuple(dict.fromkeys(str(info[4][0]) for info in found)))
        self._bus.tick_soon()
