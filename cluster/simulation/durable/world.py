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

REPAIR_MS: Final = 500
"""The time between two rounds of repairs after the faults."""


class DurableWorld(World):
    """The simulation of a cluster with ``durable-writes yes``."""

    node_class = DurableNode

    def __init__(self, seed: int, nodes: int = 0, **settings: int | bool | str) -> None:
        super().__init__(seed, 0, **{"durable_writes": "yes"} | settings)
        self.checker: DurableChecker = DurableChecker(self)
        self.history: DurableHistory = DurableHistory(self)
        self.durable_nodes = cast(list[DurableNode], self.nodes)
        self.misspelled: dict[Host, bytes] = {}
        """The word of its master's stream that reaches a replica with another last letter."""
        self._ranking: list[SimulatedServer] = []
        self._tamper_with_bus, self.network.tamper = self.network.tamper, self._tamper
        for _ in range(nodes):
            self.add_node()

    def _tamper(self, end: Endpoint, data: bytes) -> Iterable[tuple[bytes, int]]:
        assert end.peer is not None and self._tamper_with_bus is not None
        if end.port == PORT:
            if end.is_outbound and isinstance(end.host, DurableNode):
                self.scheduler.guarded(self.checker.on_stream_data, end.host, data)
            elif word := self.misspelled.get(end.peer.host):
                # The replica of an ordinary shard would skip the command, as in Redis.
                if isinstance(end.host, DurableNode) and end.host.shard.is_active:
                    data = data.replace(word, word[:-1] + b"_", 1)
        return self._tamper_with_bus(end, data)

    def spell_right(self, replica: Host) -> None:
        """Let a replica get its master's stream as it is."""
        self.misspelled.pop(replica, None)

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
        self.repair(self.now_ms)

    def repair(self, began_ms: int) -> None:
        """Undo the operator's orders. Repeats itself until the run ends, because nodes refuse commands at first."""
        self.undo_orders(began_ms)
        self.scheduler.after(REPAIR_MS, lambda: self.repair(began_ms))

    def undo_orders(self, _began_ms: int) -> None:
        """Undo CLUSTER FORGET and ``durable-writes no``."""
        for node in self.durable_nodes:
            self.introduce(node)
            for master in self.durable_nodes:
                if node.shard.exile and master.leads and master.shard.charter.slots == node.shard.charter.slots:
                    self.reinstate(node, master)
            if node.state.myself.is_master and node.settings.durable_writes == "no":
                node.order("CONFIG", "SET", "durable-writes", str(self.settings["durable_writes"]))

    def reinstate(self, node: DurableNode, master: DurableNode) -> None:
        """Let a node that has stopped in another shard give up its data, and join that of ``master``."""
        if node.shard.exile and node.shard.charter.shard_id != master.shard.charter.shard_id:
            node.order("CLUSTER", "REPLICATE", master.node_id)

    def introduce(self, node: DurableNode) -> None:
        """Let a node meet all nodes that it does not know."""
        for other in self.nodes:
            if other.node_id not in node.state.nodes:
                self.meet(node, other)
