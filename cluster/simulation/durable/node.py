"""A simulated node of a durable shard: the judges' view of the real node's durability engine."""

from __future__ import annotations

from typing import cast

from cluster.durability.engine import Durability
from cluster.durability.shard import Shard
from cluster.failover.operations import FailoverMode
from cluster.node.cluster_mode import ClusterAdapter
from cluster.node.moves.adapter import MoveAdapter
from cluster.simulation.machines.node import SimulatedNode


class DurableNode(SimulatedNode):
    """A node whose shard is durable, or may become so."""

    @property
    def durability(self) -> Durability:
        """The engine of the latest process, also while durable writes are off."""
        adapter = cast(ClusterAdapter, self.engine.context.facts).durable
        assert adapter is not None
        return adapter.engine

    @property
    def shard(self) -> Shard:
        return self.durability.shard

    @property
    def moves(self) -> MoveAdapter:
        assert self.server.moves is not None
        return self.server.moves

    @property
    def leads(self) -> bool:
        """True while the process runs, and is the elected master of its term."""
        return self.is_running and self.shard.leads

    @property
    def has_synced_file(self) -> bool:
        """True if the append-only file is complete, and all of it is on disk."""
        aof = self.server.aof
        return aof.last_write_ok and aof.has_synced(aof.position)

    def fail_over(self, mode: FailoverMode) -> None:
        """Order a failover. A member may accept that without complete data, because the votes decide."""
        if self.shard.is_active:
            self.command("CLUSTER", "FAILOVER", *[] if mode is FailoverMode.NORMAL else [mode.name])
        else:
            super().fail_over(mode)

    def admits_clients(self) -> bool:
        """Return whether a durable shard lets a command use data on this node now."""
        return self.is_awake and not self.is_loading and not self.durability.refusal(self.now_ms)
