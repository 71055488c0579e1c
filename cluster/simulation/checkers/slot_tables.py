"""Checks each node's map from hash slots to masters.

A node reassigns a slot away from its legitimate master (owners.py) only for a greater config epoch. There are two
exceptions: a lagging replica replays its master's earlier migrations from the replication stream, and a promoted
replica completes a slot grant that its master had recorded.

During a failover, a slot keeps an owner even if the node has heard from the former master but not yet from its
successor. That excludes a slot that the successor claims only after its promotion, such as one of an unfinished import.
After convergence, all masters have different config epochs, and each node's state is consistent (records.py).
"""

from __future__ import annotations

from cluster.gossip.nodes import Node as Peer
from cluster.simulation.checkers.records import inconsistency
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.convergence import replication_position
from cluster.simulation.machines.node import Node
from cluster.slots.exports import Export, State


def _resumes_export(node: Node, slot: int) -> bool:
    """Return whether a new master has taken up an export of the slot from the grant in its ledger."""
    jobs = node.migrations.engine.jobs.values()
    return any(isinstance(job, Export) and job.state is State.RESUMING and job.entry.slots >> slot & 1 for job in jobs)


class SlotTables(Rule):
    """The checker of changes in the tables, for the slots in use."""

    def _init_state(self) -> None:
        self._versions: dict[Node, tuple[int, int]] = {}
        self._tables: dict[Node, dict[int, Peer | None]] = {}
        self._epochs: dict[Node, dict[Peer, int]] = {}
        """The epochs in each of those tables.

        One event-loop iteration can take a slot from a master, and then raise its epoch.
        """
        self._steady: dict[tuple[str, int], int] = {}
        """The slots that an id has claimed in all its time under a config epoch. A late message can lack the others."""
        self._inherited: dict[str, int] = {}
        """The slots that a master has claimed ever since its promotion, under any config epoch."""

    def started(self, node: Node) -> None:
        self._versions.pop(node, None)
        self._tables.pop(node, None)

    def after_iteration(self, node: Node) -> None:
        state = node.server.cluster
        if state is None or (version := (state.routing_version, state.myself.config_epoch)) == self._versions.get(node):
            return
        self._versions[node], myself = version, state.myself
        if myself.is_master:
            claim = myself.node_id, myself.config_epoch
            self._steady[claim] = self._steady.get(claim, -1) & myself.slot_bits
            self._inherited[myself.node_id] = self._inherited.get(myself.node_id, -1) & myself.slot_bits
        else:
            self._inherited.pop(myself.node_id, None)
        before, self._tables[node] = self._tables.get(node, {}), {slot: state.owners[slot] for slot in self.world.slots}
        for slot, former in before.items():
            if former is not None and former.node_id in state.nodes and state.owners[slot] is not former:
                self._check_change(node, slot, former, state.owners[slot])
        self._epochs[node] = {owner: owner.config_epoch for owner in self._tables[node].values() if owner is not None}

    def _check_change(self, node: Node, slot: int, former: Peer, owner: Peer | None) -> None:
        myself = node.state.myself
        if owner is None:
            if former.master is not None and former.master is not myself and self._keeps(former.master, slot):
                if self._inherited.get(former.master.node_id, -1) >> slot & 1:
                    self.world.fail(f"{node} takes slot {slot} from {former.node_id}, and not for its successor")
            return
        is_replayed = former is myself.master and replication_position(node) != replication_position(node.master)
        if is_replayed or (former is not myself and _resumes_export(node, slot)):
            return
        if owner is not myself.shard_master and owner.config_epoch <= self._epochs[node][former]:
            if self._steady.get((former.node_id, former.config_epoch), 0) >> slot & 1 and self._keeps(former, slot):
                self.world.fail(f"{node} gives slot {slot} of {former.node_id} to {owner.node_id}, at no greater epoch")

    def _keeps(self, record: Peer, slot: int) -> bool:
        """Return whether this is the rightful master of a slot, and has not given the slot up."""
        owner = self.world.checker.owners.of.get(slot)
        if owner is None or not owner.node.in_cluster or owner.node.node_id != record.node_id:
            return False
        return owner.node.state.myself.owns(slot)

    def at_rest(self) -> None:
        for node in self.world.present:
            if node.in_cluster and (problem := inconsistency(node.state)):
                self.world.fail(f"{node}: {problem}")

    def why_not_converged(self) -> str:
        masters = [node for node in self.world.present if node.in_cluster and node.state.myself.slot_count]
        epochs = [node.state.myself.config_epoch for node in masters]
        return f"two of {masters} share a config epoch: {epochs}" if len(set(epochs)) < len(epochs) else ""
