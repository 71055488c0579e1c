"""Checks clusters that bootstrap from ``cluster-members``.

- Masters that started with overlapping member lists never serve in different clusters.
- After convergence, every listed node is a member and knows the current address of all others, and nodes that lost
  their disks are forgotten.
"""

from __future__ import annotations

import itertools

from cluster.extensions.bootstrap.node_info import Stage
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node


class Members(Rule):
    def _init_state(self) -> None:
        self._lists: dict[Node, frozenset[object]] = {}
        self._ids: dict[str, Node] = {}
        """All ids that these machines have had."""

    def started(self, node: Node) -> None:
        self._lists.pop(node, None)
        if node.server.bootstrap is not None:
            self._lists[node], self._ids[node.node_id] = frozenset(node.settings.cluster_members), node

    def poll(self) -> None:
        serving = [node for node in self._lists if any(map(node.serves, self.world.slots))]
        for one, other in itertools.combinations(serving, 2):
            if self._lists[one] & self._lists[other] and one.state.nodes.keys().isdisjoint(other.state.nodes):
                self.world.fail(f"{one} and {other} serve in different clusters")

    def why_not_converged(self) -> str:
        return next(filter(None, (self._problem_of(node) for node in self.world.present if node in self._lists)), "")

    def _problem_of(self, node: Node) -> str:
        assert node.server.bootstrap is not None
        bootstrap = node.server.bootstrap.engine
        if bootstrap.stage is not Stage.MEMBER:
            return f"{node} is {bootstrap.stage.value}: {bootstrap.reason}"
        if reason := node.server.bootstrap.zones.reason_to_wait():
            return f"{node}: {reason}"
        for node_id in (*node.state.nodes, *node.state.durable_members):
            if (machine := self._ids.get(node_id)) is not None and machine in self.world.present:
                if machine.node_id != node_id:
                    return f"{node} still knows the node that was replaced by {machine}"
                if (peer := node.state.find(node_id)) is None or peer.ip != machine.ip:
                    return f"{node} lacks the address of {machine}"
        return ""
