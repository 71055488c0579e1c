"""Tracks the shard of each server, and whose data it has. It reads the server's memory, and reports its syncs."""

from __future__ import annotations

from collections import defaultdict

import attrs

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node


@attrs.define(eq=False)
class Role:
    shard: object = attrs.field(factory=object)
    """A token that a replica takes over from its master."""
    data_shard: object = None
    """The shard that this process has last been master of, or in sync with. None before that, and in a full sync."""
    master_host: str | None = None
    data_sets: int = 0
    synced_data_sets: int = 0
    links: int = 0
    """The process has dropped so many data sets, so many of them before its last sync, and has had so many syncs."""

    @property
    def lacks_data(self) -> bool:
        """True if the process has dropped its data, or has that of another shard."""
        return self.data_shard is not self.shard and bool(self.data_shard or self.data_sets)


class Roles(Rule):
    def _init_state(self) -> None:
        self._roles: dict[Node, Role] = defaultdict(Role)

    def __getitem__(self, node: Node) -> Role:
        return self._roles[node]

    def are_of_one_shard(self, one: Node, other: Node) -> bool:
        return self[one].shard is self[other].shard

    def started(self, node: Node) -> None:
        # An empty node with cluster-members rejoins the shard of the node that it replaces.
        knows_no_peers = node.in_cluster and len(node.state.nodes) == 1 and not node.settings.cluster_members
        self._roles[node] = Role(object() if knows_no_peers else self[node].shard)

    def before_call(self, node: Node, is_fork: bool) -> None:
        if not node.has_started:
            return
        role, state = self._roles[node], node.replication.state
        if role.data_sets != state.data_set_number:
            role.data_sets, role.data_shard = state.data_set_number, None
            self.world.checker.dropped_data(node)
        if role.links != state.link_number:
            is_full = role.synced_data_sets != role.data_sets
            role.links, role.synced_data_sets = state.link_number, role.data_sets
            role.shard = role.data_shard = self[node.master].shard
            self.world.checker.synced(node, is_full)

    def after_iteration(self, node: Node) -> None:
        role, host = self[node], node.replication.state.master_host
        self.before_call(node, is_fork=False)
        if host != role.master_host:
            role.master_host = host
            if node.master is not node and not _has_outdated_address(node):
                role.shard = self[node.master].shard
        if node.is_master:
            role.data_shard, role.synced_data_sets = role.shard, role.data_sets

    def ended(self, node: Node) -> None:
        self.before_call(node, is_fork=False)


def _has_outdated_address(replica: Node) -> bool:
    """Return whether another node has got the address of a replica's master."""
    master = replica.state.myself.master if replica.in_cluster else None
    return master is not None and replica.master.in_cluster and replica.master.node_id != master.node_id
