"""The facts about each server's role that the other rules need. They come from its log and from its link."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

import attrs

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node

DROPS_DATA: Final = ("MASTER <-> REPLICA sync: Flushing old data", "MASTER <-> REPLICA sync: Swapping active DB")
FULL_SYNC_DONE: Final = "MASTER <-> REPLICA sync: Finished with success"
PARTIAL_SYNC_DONE: Final = "Successful partial resynchronization with master"
_BALANCES_ZONES: Final = "Cluster members: taking over from"
_MIGRATES: Final = "Migrating to orphaned master"


@attrs.define(eq=False)
class Role:
    shard: object = attrs.field(factory=object)
    """A token that a replica takes over from its master."""
    has_complete_data: bool = True
    """False for a replica that has started without keys or has dropped them, until its next synchronisation."""
    synced_with: tuple[Node, int] | None = None
    """The last master with which this process has been in sync, and that master's start count."""


class Roles(Rule):
    def _init_state(self) -> None:
        self._roles: dict[Node, Role] = defaultdict(Role)
        self.migrated_ms: dict[Node, int] = {}
        """The time at which each replica has last migrated to an orphaned master."""
        self.balanced_ms: dict[Node, int] = {}
        """The time at which each replica has last begun a failover to balance the zones."""
        self._master_hosts: dict[Node, str | None] = {}

    def __getitem__(self, node: Node) -> Role:
        return self._roles[node]

    def are_of_one_shard(self, one: Node, other: Node) -> bool:
        return self[one].shard is self[other].shard

    def started(self, node: Node) -> None:
        # An empty node with cluster-members rejoins the shard of the node that it replaces.
        knows_no_peers = node.in_cluster and len(node.state.nodes) == 1 and not node.settings.cluster_members
        self._roles[node] = Role(object() if knows_no_peers else self[node].shard, node.is_master or node.key_count > 0)
        self._master_hosts.pop(node, None)

    def after_iteration(self, node: Node) -> None:
        host = node.replication.state.master_host
        if host != self._master_hosts.get(node):
            self._master_hosts[node] = host
            if node.master is not node and not _has_outdated_address(node):
                self[node].shard = self[node.master].shard

    def on_log(self, node: Node, text: str) -> None:
        role = self[node]
        if text.startswith(DROPS_DATA):
            role.has_complete_data = False
        elif text.startswith((FULL_SYNC_DONE, PARTIAL_SYNC_DONE)):
            role.has_complete_data, role.synced_with = True, (node.master, node.master.incarnation)
            role.shard = self[node.master].shard
        elif text.startswith(_BALANCES_ZONES):
            self.balanced_ms[node] = self.world.now_ms
        elif text.startswith(_MIGRATES):
            self.migrated_ms[node] = self.world.now_ms


def _has_outdated_address(replica: Node) -> bool:
    """Return whether another node has got the address of a replica's master."""
    master = replica.state.myself.master if replica.in_cluster else None
    return master is not None and replica.master.in_cluster and replica.master.node_id != master.node_id
