"""Checks that a member of a durable shard returns a value only after a majority of the members has had it.

It also checks that the shard is in the requested mode once any node has answered OK to ``durable-writes yes`` or
``on-request``. replies.py checks that no committed write is lost later.
"""

from __future__ import annotations

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.texts import short
from cluster.simulation.clients.items import Expiring, Item, Value
from cluster.simulation.machines.node import Node


class Majorities(Rule):
    def _init_state(self) -> None:
        self._promises: dict[Node, str] = {}
        """The nodes that have accepted a mode since the world last converged."""
        self._pending_changes: list[tuple[Node, str]] = []
        """The requests without a reply: the node, and the mode."""

    # -- replies ----------------------------------------------------------------------------------------

    def committed(self, item: Item, node: Node, value: Value, sent_ms: int) -> None:
        shard_config, position = node.shard.shard_config, node.shard.position
        # Until a shard configuration is committed, a majority of the former members may be the one that has the value.
        is_settled = position >= shard_config.position and node.durability.commits.committed >= shard_config.position[1]
        if value is None or not is_settled or not self.world.checker.owners.is_in_shard(item.slot, node):
            return
        members = [other for other in self.world.nodes if other.in_cluster and other.node_id in shard_config.members]
        unix_ms = node.unix_ns() // 1_000_000
        lacking = [member for member in members if not self._has_had(member, item, item.since(value), unix_ms)]
        if len(shard_config.members) - len(lacking) < shard_config.quorum:
            self.world.fail(f"{node} shows {item} as {short(value)}, which no majority has: {lacking} lack it")

    def _has_had(self, member: Node, item: Item, values: list[Value], unix_ms: int) -> bool:
        """An expired value counts as None too: deleting the last live field of a hash can leave an expired one."""
        present = item.value_on(member)
        if type(present) is Expiring and present.unix_ms < unix_ms and None in values:
            return True
        return present in values or self.world.checker.files[member].has_had(item, values)  # It may have lost it since.

    # -- mode changes -----------------------------------------------------------------------------------

    def mode_requested(self, node: Node, mode: str) -> None:
        """Record a request to change ``durable-writes`` on this node. It ends the shard's earlier guarantees."""
        self._pending_changes.append((node, mode))
        for other in self.world.shard_of(node):
            self._promises.pop(other, None)

    def answered(self, node: Node, mode: str, *, is_ok: bool) -> None:
        """Check the reply to a mode change, or note that its connection has closed.

        Before an OK, all replicas that the master knows must have stored the mode. An empty node that knows no
        other one is in no shard and promises nothing, because it inherits the mode of the shard that it joins.
        """
        self._pending_changes.remove((node, mode))
        if not is_ok or mode == "no" or (len(node.state.nodes) == 1 and not node.state.myself.slot_count):
            return
        # A concurrent request for another mode may take effect after this one, even if it was sent first.
        shard = self.world.shard_of(node)
        if not any(other in shard and wanted != mode for other, wanted in self._pending_changes):
            self._promises[node] = mode
        followers = [other for other in self.world.nodes if other.is_ready and other.master is node is not other]
        replicas = [other for other in followers if other.node_id in node.state.nodes]
        if replicas or not node.is_master:  # A master alone refuses queries until it has a replica.
            for member in (node, *replicas):
                self._check_mode(member, mode)

    def acknowledged(self, item: Item, node: Node, sent_ms: int) -> None:
        for promiser, mode in self._promises.items():
            if self.world.checker.roles.are_of_one_shard(promiser, node):
                self._check_mode(node, mode)

    def why_not_converged(self) -> str:
        return "CONFIG SET durable-writes has no reply" if self._pending_changes else ""

    def converged(self) -> None:
        while self._promises:
            promiser, mode = self._promises.popitem()
            self._check_mode(promiser.master, mode)

    def _check_mode(self, node: Node, mode: str) -> None:
        if not node.is_durable or node.shard.shard_config.mode != mode:
            self.world.fail(f"{node} is in no shard with durable-writes {mode}, although an operator has got an OK")
