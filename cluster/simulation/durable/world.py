"""The simulation of a cluster of durable shards.

Always      durable/checker.py checks the elections, and durable/clients.py the replies.
In the end  Each shard has a master without an operator's help, and all its nodes are members.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, cast

from cluster.simulation.durable.checker import DurableChecker
from cluster.simulation.durable.clients import DurableHistory
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.server import PORT, SimulatedServer
from cluster.simulation.system.host import Host
from cluster.simulation.system.network import Endpoint
from cluster.simulation.world import World

MEET_MS: Final = 500


class DurableWorld(World):
    """The simulation of a cluster with ``durable-writes yes``."""

    node_class = DurableNode

    def __init__(self, seed: int, nodes: int = 0, **settings: int | bool | str) -> None:
        super().__init__(seed, 0, **{"durable_writes": "yes"} | settings)
        self.checker: DurableChecker = DurableChecker(self)
        self.history: DurableHistory = DurableHistory(self)
        self.durable_nodes = cast(list[DurableNode], self.nodes)
        self.misspelled: dict[tuple[Host, Host], bytes] = {}
        """A word that arrives with another last letter, by the sender and the receiver of a replication stream."""
        self._ranking: list[SimulatedServer] = []
        self._tamper_with_bus, self.network.tamper = self.network.tamper, self._tamper
        for _ in range(nodes):
            self.add_node()

    def _tamper(self, end: Endpoint, data: bytes) -> Iterable[tuple[bytes, int]]:
        assert end.peer is not None and self._tamper_with_bus is not None
        if end.port == PORT:
            if end.is_outbound and isinstance(end.host, DurableNode):
                self.scheduler.guarded(self.checker.on_stream_data, end.host, data)
            elif word := self.misspelled.get((end.host, end.peer.host)):
                data = data.replace(word, word[:-1] + b"_", 1)
        return self._tamper_with_bus(end, data)

    def hosts(self) -> list[SimulatedServer]:
        """Return the list whose indexes faults use. The fault ``master-first`` changes its order."""
        self._ranking += self.nodes[len(self._ranking) :]
        return self._ranking

    def observe(self) -> None:
        """Observe nothing: it does not matter for the checks which nodes are cut off."""

    def by_id(self, node_id: str) -> DurableNode:
        return next(node for node in self.durable_nodes if node.node_id == node_id)

    def nodes_of_shard(self, shard_id: str) -> list[DurableNode]:
        """Return the nodes that take themselves for a part of this shard."""
        return [node for node in self.durable_nodes if node.shard.is_active and node.shard.charter.shard_id == shard_id]

    def master_of_shard(self, shard_id: str) -> DurableNode | None:
        """Return any node that serves as the master of this shard."""
        masters = [node for node in self.nodes_of_shard(shard_id) if node.leads and node.admits_clients()]
        return self.rng.choice(masters) if masters else None

    def is_complete(self, node: DurableNode) -> bool:
        """Return whether all members of the shard of ``node`` run, have data, and agree on the members."""
        nodes = self.nodes_of_shard(node.shard.charter.shard_id)
        ids = {other.node_id for other in nodes}
        return node in nodes and all(
            other.is_running
            and other.shard.is_welcome
            and other.shard.has_data
            and set(other.shard.charter.members) == ids
            for other in nodes
        )

    def is_ready(self, node: DurableNode) -> bool:
        """Return whether ``node`` serves in a complete shard."""
        return node.admits_clients() and self.is_complete(node)

    def is_serving(self) -> bool:
        are_ready = all(map(self.is_ready, self.durable_nodes))
        return are_ready and not any(node.moves.engine.is_busy for node in self.durable_nodes) and super().is_serving()

    def heal(self) -> None:
        self.misspelled.clear()
        super().heal()
        self._introduce()

    def _introduce(self) -> None:
        """Undo CLUSTER FORGET. Repeats itself, because a node that starts takes no command."""
        strangers = [
            (node, other) for node in self.nodes for other in self.nodes if other.node_id not in node.state.nodes
        ]
        for node, other in strangers:
            self.meet(node, other)
        if strangers:
            self.scheduler.after(MEET_MS, self._introduce)
