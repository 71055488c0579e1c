"""A simulated server in cluster mode."""

from __future__ import annotations

from typing import Final

from cluster.failover.engine import ClusterEngine
from cluster.failover.operations import FailoverMode
from cluster.gossip.nodes import BUS_PORT_INCREMENT, ClusterHealth
from cluster.gossip.state import ClusterState
from cluster.simulation.machines.server import DIR, PORT, SimulatedServer

BUS_PORT: Final = PORT + BUS_PORT_INCREMENT
NODES_CONF: Final = f"{DIR}/nodes.conf"
_OPTIONS: Final = {FailoverMode.NORMAL: (), FailoverMode.FORCE: ("FORCE",), FailoverMode.TAKEOVER: ("TAKEOVER",)}


class SimulatedNode(SimulatedServer):
    """A node of a simulated cluster."""

    @property
    def engine(self) -> ClusterEngine:
        assert self.server.engine is not None
        return self.server.engine

    @property
    def state(self) -> ClusterState:
        return self.engine.state

    @property
    def node_id(self) -> str:
        return self.state.myself.node_id

    def process_waits(self) -> None:
        self.world.clients.split_slots.update(self.state.migrating)
        super().process_waits()

    def synced_nodes_conf(self) -> str:
        """Return the content of nodes.conf that surely outlasts a power cut."""
        return (self.disk.read(NODES_CONF, is_synced=True) or b"").decode()

    def serves(self, slot: int) -> bool:
        return self.is_awake and self.state.owners[slot] is self.state.myself and self.accepts_queries()

    def accepts_queries(self) -> bool:
        """Return whether this node is a master that serves its slots."""
        return self.state.myself.is_master and self.state.health is ClusterHealth.OK and not self.is_loading

    def fail_over(self, mode: FailoverMode) -> None:
        self.command("CLUSTER", "FAILOVER", *_OPTIONS[mode])
        master = self.state.myself.master
        if not self.has_complete_data and self.state.manual.end_ms and master is not None and not master.is_fail:
            if any(write.keeper.ip == master.ip for writes in self.world.history.writes.values() for write in writes):
                self.world.checker.fail(f"{self} accepts the order to replace its master without a complete data set")

    def replicate(self, master: SimulatedServer) -> None:
        assert isinstance(master, SimulatedNode)
        self.command("CLUSTER", "REPLICATE", master.node_id)
