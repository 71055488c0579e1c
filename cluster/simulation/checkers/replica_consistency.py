"""Checks that replicas are consistent with their masters.

The same replication id and offset always mean the same data, and a write is on as many replicas as WAIT reports. After
convergence, no master has items in another shard's slot, unless that slot was migrated key by key.
"""

from __future__ import annotations

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.state_history import State
from cluster.simulation.checkers.texts import short
from cluster.simulation.clients.connection import Reply
from cluster.simulation.clients.items import Item
from cluster.simulation.convergence import replication_position
from cluster.simulation.machines.node import Node


class ReplicaConsistency(Rule):
    """Compares each server with the first one that reached the same replication id and offset."""

    def _init_state(self) -> None:
        self._first: dict[tuple[str, int], tuple[Node, State]] = {}
        self._positions: dict[Node, tuple[str, int] | None] = {}
        self._sent_ms: dict[Item, int] = {}

    def after_iteration(self, node: Node) -> None:
        state_history = self.world.checker.files[node]
        lacks_a_command = node.expected_errors and (
            node.replication.state.failed_command or node.server.aof.failed_command
        )
        if not node.process.loop.is_idle or node.is_loading or state_history.is_replacing or lacks_a_command:
            return
        if (position := replication_position(node)) is not None and position != self._positions.get(node):
            first, expected = self._first.setdefault(position, (node, state_history.states[-1]))
            for item in self.world.clients.items:
                theirs, own = expected.values.get(item), state_history.values.get(item)
                # Each node deletes the keys of other shards in its own time.
                if theirs != own and self.world.checker.owners.is_in_shard(item.slot, node):
                    both = f"{short(theirs)} and {short(own)}"
                    self.world.fail(f"{first} and {node} have {item} as {both} at the offset {position[1]}")
            is_shared = first.server.sharing is not None or node.server.sharing is not None
            if expected.libraries != state_history.states[-1].libraries and not is_shared:
                self.world.fail(f"{first} and {node} have different functions at the offset {position[1]}")
        self._positions[node] = position

    def acknowledged(self, item: Item, node: Node, sent_ms: int) -> None:
        self._sent_ms[item] = sent_ms

    def confirmed(self, item: Item, node: Node, reply: Reply) -> None:
        if isinstance(reply, int) and node.claims(item.slot) and (value := item.value_on(node)) is not None:
            servers = dict.fromkeys([*self.world.servers, *self._positions])  # Also one that has just left the cluster.
            files, sent_ms = self.world.checker.files, self._sent_ms[item]  # A replica can lose the value again.
            holders = [other for other in servers if other is not node and files[other].has_had(item, [value], sent_ms)]
            if len(holders) < reply:
                self.world.fail(f"WAIT on {node} counts {reply} replicas, but only {holders} have the write of {item}")

    def at_rest(self) -> None:
        self._positions.clear()  # A server may have changed its data without replicating that.
        for node in self.world.servers:
            if node.is_ready:
                self.after_iteration(node)
        for node in self.world.present:
            master = node.master
            for item in self.world.clients.items if node.in_cluster and master not in self.world.away else ():
                is_own = master.claims(item.slot) or item.slot in master.state.importing
                is_foreign = master.state.myself.slot_count and not is_own
                if item.value_on(node) is not None and (is_foreign or item.value_on(master) is None):
                    self.world.fail(f"{node} keeps {item}, which its master has deleted or another shard owns")
