"""The facts about each server's role that the other rules need. They come from its log and from its link."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

import attrs

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node

MANUAL_FAILOVER_MS: Final = 6000
"""A failover on request ends within this time."""
DROPS_DATA: Final = ("MASTER <-> REPLICA sync: Flushing old data", "MASTER <-> REPLICA sync: Swapping active DB")
FULL_SYNC_DONE: Final = "MASTER <-> REPLICA sync: Finished with success"
PARTIAL_SYNC_DONE: Final = "Successful partial resynchronization with master"
ELECTION_WON: Final = "Failover election won"
TAKES_OVER_ALONE: Final = "Durable shard: taking over without a majority"
TAKEOVERS: Final = ("Taking over the master", TAKES_OVER_ALONE)
_FORCED: Final = ("Forced failover user request accepted", "MASTER MODE enabled (user", *TAKEOVERS)
_PLANNED: Final = ("All master replication stream processed", "Failover request received for replid")
RESTORE: Final = b"restore\n"
"""The content of the record of a node's files that declares a restore."""
_ELECTION: Final = "Starting a failover election"
_BALANCES_ZONES: Final = "Cluster members: taking over from"
_MIGRATES: Final = "Migrating to orphaned master"


@attrs.define(eq=False)
class Role:
    shard: object = attrs.field(factory=object)
    """A token that a replica takes over from its master."""
    has_complete_data: bool = True
    """False for a replica that has started without keys or has dropped them, until its next synchronisation."""
    has_loaded_keys: bool = False
    """True if this process has started with keys. They may have expired since."""
    is_declared: bool = False
    """True if an operator has declared a restore before this start."""
    synced_with: tuple[Node, int] | None = None
    """The last master with which this process has been in sync, and that master's start count."""
    planned_ms: int = 0
    """The time at which it began to replace a master that had not failed; 0: not since it became a replica."""
    forced_ms: int = 0
    """The same for a manual failover that does not ask the master."""
    left_by: tuple[Node, int] | None = None
    """The master that shut down gracefully while this process was in sync, and that master's start count."""


class Roles(Rule):
    def _init_state(self) -> None:
        self._roles: dict[Node, Role] = defaultdict(Role)
        self.migrated_ms: dict[Node, int] = {}
        """The time at which each replica has last migrated to an orphaned master."""
        self.balanced_ms: dict[Node, int] = {}
        """The time at which each replica has last begun a failover to balance the zones."""
        self._master_hosts: dict[Node, str | None] = {}
        self._stopping_ms: dict[Node, int] = {}

    def __getitem__(self, node: Node) -> Role:
        return self._roles[node]

    def are_of_one_shard(self, one: Node, other: Node) -> bool:
        return self[one].shard is self[other].shard

    def is_forced(self, node: Node) -> bool:
        """Return whether an operator or a Sentinel has just told a node to become master without asking its own."""
        return self.world.now_ms - self[node].forced_ms <= MANUAL_FAILOVER_MS

    def is_planned(self, node: Node) -> bool:
        """Return whether a node has just begun to replace a master that works."""
        return self.world.now_ms - self[node].planned_ms <= MANUAL_FAILOVER_MS and not self.is_forced(node)

    def before_start(self, node: Node) -> None:
        self[node].is_declared = node.disk.read(node.record_path) == RESTORE

    def started(self, node: Node) -> None:
        # An empty node with cluster-members rejoins the shard of the node that it replaces.
        knows_no_peers = node.in_cluster and len(node.state.nodes) == 1 and not node.settings.cluster_members
        has_keys = node.key_count > 0
        before = self[node]
        self._roles[node] = Role(object() if knows_no_peers else before.shard, node.is_master or has_keys, has_keys)
        self[node].is_declared = before.is_declared
        self._master_hosts.pop(node, None)
        self._stopping_ms.pop(node, None)

    def after_iteration(self, node: Node) -> None:
        host = node.replication.state.master_host
        if host != self._master_hosts.get(node):
            self._master_hosts[node], role = host, self[node]
            if node.master is not node and not _has_outdated_address(node):
                if not self.are_of_one_shard(node, node.master) and node.is_ready and not node.is_loading:
                    self.world.checker.changed_shard(node)
                role.shard, role.planned_ms, role.forced_ms = self[node.master].shard, 0, 0
        if node.server.stopping.in_progress:
            self._stopping_ms.setdefault(node, self.world.now_ms)

    def on_log(self, node: Node, text: str) -> None:
        role = self[node]
        if text.startswith(DROPS_DATA):
            role.has_complete_data = False
        elif text.startswith((FULL_SYNC_DONE, PARTIAL_SYNC_DONE)):
            role.has_complete_data, role.synced_with = True, (node.master, node.master.incarnation)
            role.shard, role.left_by = self[node.master].shard, None
        elif text.startswith(_FORCED):
            role.forced_ms = self.world.now_ms
        elif text.startswith(_PLANNED):
            role.planned_ms = self.world.now_ms
        elif text.startswith(_BALANCES_ZONES):
            self.balanced_ms[node] = self.world.now_ms
        elif text.startswith(_MIGRATES):
            self.migrated_ms[node] = self.world.now_ms
        elif text.startswith(_ELECTION):
            master = node.state.myself.master
            has_failed = master is None or master.is_fail
            role.planned_ms = 0 if has_failed else self.world.now_ms

    def ended(self, node: Node) -> None:
        """Note the replicas for which a master has waited. As Redis, it waits for ``shutdown-timeout`` at most."""
        if not node.has_started or node.process.exit_code or (shutdown := node.server.stopping.options) is None:
            return
        waited_ms = self.world.now_ms - self._stopping_ms.get(node, self.world.now_ms)
        if not shutdown.now and waited_ms < (node.settings.shutdown_timeout - 1) * 1000:
            for replica in node.replication.feed.replicas:
                other = self.world.node_at(replica.name.partition(":")[0])
                if other is not None and other.is_ready and other.replication.state.link_up:
                    self[other].left_by = node, node.incarnation


def _has_outdated_address(replica: Node) -> bool:
    """Return whether another node has got the address of a replica's master."""
    master = replica.state.myself.master if replica.in_cluster else None
    return master is not None and replica.master.in_cluster and replica.master.node_id != master.node_id
