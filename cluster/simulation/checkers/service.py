"""Checks that an isolated or replaced master of an ordinary shard stops accepting writes in time.

A master counts as warned while it lacks two-way connectivity with a majority of masters, or while it can reach a node
that knows its successor. It may then accept writes for at most 1.5 node timeouts, whichever other nodes it reaches
(quorum_check.py). After a restart, it accepts none until it has heard from a majority.

A fast failover can replace a running master before the node timeout, if it refuses connections or its host is
unresponsive. Such a master must stop when it is replaced. See docs/how-it-works/failover.md.
"""

from __future__ import annotations

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.clients.items import Item
from cluster.simulation.machines.node import Node


class Service(Rule):
    def _init_state(self) -> None:
        self._warned_ms: dict[Node, int] = {}
        """The masters that are warned, each with the time since which it has been so without a break."""
        self._unheard: set[Node] = set()
        """The masters that have not heard a majority since their start."""

    def started(self, node: Node) -> None:
        self._warned_ms.pop(node, None)
        self._unheard.add(node)
        self.poll()

    def poll(self) -> None:
        for node in self.world.nodes:
            is_checked = node.is_ready and node.in_cluster and node.state.myself.slot_count and not node.is_durable
            is_partitioned = is_checked and not self.world.checker.reach.has_majority(node)
            if not is_partitioned or self.world.checker.reach.has_majority(node, one_way=True):
                self._unheard.discard(node)
            if is_partitioned or (is_checked and self._can_hear_of_successor(node)):
                self._warned_ms.setdefault(node, self.world.now_ms)
            else:
                self._warned_ms.pop(node, None)

    def _can_hear_of_successor(self, node: Node) -> bool:
        world, myself = self.world, node.state.myself
        lost = [slot for slot, owner in world.checker.owners.of.items() if owner.node is not node and myself.owns(slot)]
        if not lost:
            return False
        peers = [other for other in world.nodes if other.is_awake and other.in_cluster]
        tables = [other.state for other in peers if world.network.is_reachable(node, other)]
        owners = [table.owners[slot] for table in tables if myself.node_id in table.nodes for slot in lost]
        return any(owner is not None and owner.config_epoch > myself.config_epoch for owner in owners)

    def acknowledged(self, item: Item, node: Node, sent_ms: int) -> None:
        if node not in self._warned_ms or not node.claims(item.slot):
            return
        self.poll()
        if node in self._unheard:
            self.world.fail(f"{node} accepts a write, but has not heard from a majority since its start")
        if node in self._warned_ms:
            self._check_time(node, sent_ms - self._warned_ms[node])
            self._check_early_end(node, item.slot, sent_ms)

    def _check_time(self, node: Node, warned_for_ms: int) -> None:
        timeout_ms = node.settings.cluster_node_timeout
        late_ms = max(self.world.bus.late_ms.values(), default=0)
        # A master does not notice a pause shorter than the node timeout.
        unnoticed_ms = timeout_ms if node.resumed_ms > self._warned_ms[node] else 0
        if warned_for_ms > timeout_ms * 3 // 2 + self.world.checker.reach.propagation_ms + late_ms + unnoticed_ms:
            self.world.fail(f"{node} accepts a write {warned_for_ms} ms after it was partitioned or replaced")

    def _check_early_end(self, node: Node, slot: int, sent_ms: int) -> None:
        checker, acts = self.world.checker, self.world.checker.operator_acts
        successor, replaced_ms = checker.owners.of[slot]
        suspected_ms = checker.crash_detection.suspected_early_ms.get(node, 0)
        is_forced = acts.has_got("TAKEOVER", self.world.nodes) or acts.forced_ms(successor)
        is_early = self._warned_ms[node] < suspected_ms <= replaced_ms
        if successor is not node and not is_forced and is_early and not checker.reach.has_majority(node, one_way=True):
            if (late_ms := sent_ms - max(replaced_ms, node.resumed_ms)) > checker.reach.propagation_ms:
                self.world.fail(f"{node} was replaced before the node timeout, and accepts a write {late_ms} ms later")
