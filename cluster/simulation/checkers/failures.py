"""Checks failure detection in a cluster. Each class is one invariant, and reads the nodes' logs."""

from __future__ import annotations

import re
from collections import defaultdict
from typing import Final

from cluster.gossip.failure_detection.extensions.crashes import UNANSWERED_MS
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node

_PFAIL: Final = re.compile(r"\*\*\* NODE (?P<id>\w+) possibly failing(: (?P<early_reason>.*))?")
"""A node suspects another. The line has a reason only if the node timeout has not passed yet."""
_FAIL_RECEIVED: Final = re.compile(r"FAIL message received from .* about (?P<id>\w+)")
_FAIL_DECIDED: Final = re.compile(r"Marking node (?P<id>\w+) .*as failing")
_CRASH_REASON: Final = "it refuses connections"
_CLOCK_SPEED_MAX: Final = 1.1
"""A fault can make a node's clock run fast, but never by more than this factor."""


class FailureQuorum(Rule):
    """A node is flagged FAIL only after a majority of masters has suspected it."""

    def _init_state(self) -> None:
        self.last_report_ms: dict[str, int] = {}
        """The last time at which any node has suspected each node id, or was told that it has failed."""
        self._reporters: dict[str, set[Node]] = defaultdict(set)
        """The nodes that have ever done so."""
        self._masters: set[Node] = set()
        """The nodes that have ever been masters. A report still counts after its sender has become a replica."""

    def after_iteration(self, node: Node) -> None:
        if node not in self._masters and node.is_master:
            self._masters.add(node)
        if node.in_cluster and self._reporters:
            self._note_adopted_suspicions(node)

    def _note_adopted_suspicions(self, node: Node) -> None:
        """Count the flags that a node copies when it learns of a peer from gossip, as in Redis. It logs nothing then.

        For example, A forgets C, and C crashes. After the ban, A learns of C again from B, which suspects it.
        """
        for node_id, reporters in self._reporters.items():
            if reporters and (record := node.state.nodes.get(node_id)) is not None and record.is_suspected:
                reporters.add(node)

    def on_log(self, node: Node, text: str) -> None:
        if found := _PFAIL.match(text) or _FAIL_RECEIVED.match(text):
            self._reporters[found["id"]].add(node)
            self.last_report_ms[found["id"]] = self.world.now_ms
        elif found := _FAIL_DECIDED.match(text):
            self._note_adopted_suspicions(node)
            self.require_majority(node, found["id"])

    def require_majority(self, node: Node, failed_id: str) -> None:
        """Fail if ``node`` treats another as failed, although too few masters have suspected that one."""
        if (count := len(self._reporters[failed_id] & self._masters)) < node.state.quorum:
            self.world.fail(f"{node} marks {failed_id} as failed, although only {count} masters suspected it")


class CrashDetection(Rule):
    """A node counts as crashed only if its process has been gone for ``cluster-crash-timeout``.

    Nodes infer a crash from closed links and refused connections. A proxy that has ended gives the same signs, and so
    does a firewall that rejects connections after the process has closed its links, or a partition that follows the
    first refusal. All three excuse a wrong inference.
    """

    def _init_state(self) -> None:
        self.suspected_early_ms: dict[Node, int] = {}
        """The last time at which each node was suspected before the node timeout, although it was running."""
        self._gone_since_ms: dict[Node, int] = {}
        """The time at which each node's process has ended, as far as its peers can know."""
        self._without_proxy_ms: dict[Node, int] = {}
        """The last time at which each node was seen without its proxy."""

    def _peers_know_of_start(self, node: Node) -> bool:
        """Return whether the node's latest process has run long enough for all peers to connect to it."""
        return self.world.now_ms - node.started_ms > self.world.checker.reach.propagation_ms

    def ended(self, node: Node) -> None:
        # If A crashes, restarts and crashes again at once, its peers may see a single outage.
        if node not in self._gone_since_ms or self._peers_know_of_start(node):
            self._gone_since_ms[node] = self.world.now_ms

    def poll(self) -> None:
        for node in self.world.nodes:
            if node.has_lost_proxy:
                self._without_proxy_ms[node] = self.world.now_ms

    def on_log(self, node: Node, text: str) -> None:
        if (found := _PFAIL.match(text)) and (reason := found["early_reason"]):
            for suspect in self.world.nodes:
                if suspect.in_cluster and suspect.node_id == found["id"]:
                    self._check_early_suspicion(node, suspect, reason)

    def _check_early_suspicion(self, reporter: Node, suspect: Node, reason: str) -> None:
        world = self.world
        is_running = suspect.is_running and self._peers_know_of_start(suspect)
        if is_running:
            self.suspected_early_ms[suspect] = world.now_ms
        if reason != _CRASH_REASON or self._network_imitates_crash(reporter, suspect):
            return
        if is_running:
            world.fail(f"{reporter} considers {suspect} crashed, although it is running")
        gone_ms = world.now_ms - self._gone_since_ms.get(suspect, world.now_ms)
        if gone_ms * _CLOCK_SPEED_MAX < reporter.settings.crash_timeout_ms:
            world.fail(f"{reporter} considers {suspect} crashed, although it has been gone for only {gone_ms} ms")

    def _network_imitates_crash(self, reporter: Node, suspect: Node) -> bool:
        is_rejected = (reporter.ip, suspect.ip) in self.world.network.rejected
        has_closed_link = suspect.is_durable and self._has_closed_link_to_replica(suspect)  # It needs no proof.
        if is_rejected and (suspect in self._gone_since_ms or has_closed_link):
            return True
        if self._has_lacked_proxy(suspect) or self._has_lacked_proxy(reporter):
            return True
        has_closed = suspect in self._gone_since_ms or not self._without_proxy_ms.keys().isdisjoint((reporter, suspect))
        cut_ms = self.world.checker.health.cut_ms(reporter, suspect)
        return has_closed and cut_ms > max(self.world.now_ms - UNANSWERED_MS, 0)

    def _has_closed_link_to_replica(self, master: Node) -> bool:
        """Return whether a replica has seen its master close their link, as a running one does after CLUSTER FORGET."""
        replicas = (node for node in self.world.nodes if node.is_ready and node.in_cluster and node.master is master)
        records = (replica.state.myself.master for replica in replicas)
        return any(record is not None and record.has_closed_in_order for record in records)

    def _has_lacked_proxy(self, node: Node) -> bool:
        """Return whether the node has been without its proxy at any time within the crash timeout."""
        age_ms = self.world.now_ms - self._without_proxy_ms.get(node, 0)
        return node.has_lost_proxy or age_ms <= node.settings.crash_timeout_ms


class FailoverCause(Rule):
    """An automatic failover replaces only a master that has failed, and that has not been back for a while.

    elections.py calls this rule for each candidate and each winner, unless an operator has requested the failover.
    """

    def _init_state(self) -> None:
        self._master_back_since_ms: dict[Node, int] = {}
        """The replicas that still flag their master as FAIL although it serves, and since when it does."""

    def poll(self) -> None:
        for node in self.world.nodes:
            if self._flags_serving_master(node):
                self._master_back_since_ms.setdefault(node, self.world.now_ms)
            else:
                self._master_back_since_ms.pop(node, None)

    def _flags_serving_master(self, replica: Node) -> bool:
        record = replica.state.myself.master if replica.is_ready and replica.in_cluster else None
        if record is None or not record.is_fail:
            return False
        return self._has_working_master(replica) and any(map(replica.master.serves, self.world.slots))

    def _has_working_master(self, replica: Node) -> bool:
        """Return whether the replica is in sync with a running master that reaches a majority."""
        master, world = replica.master, self.world
        if not (replica.is_awake and replica.replication.state.link_up and world.network.is_reachable(replica, master)):
            return False
        return master.is_awake and master.in_cluster and world.checker.reach.has_majority(master)

    def check_candidate(self, candidate: Node, master_id: str) -> None:
        """Fail if a replica asks for votes without a FAIL flag, or because of an outdated one from its nodes.conf."""
        checker = self.world.checker
        checker.failure_quorum.require_majority(candidate, master_id)
        is_flag_outdated = checker.failure_quorum.last_report_ms[master_id] < candidate.started_ms
        has_had_time_to_notice = checker.reach.propagation_ms < candidate.settings.cluster_node_timeout
        if is_flag_outdated and has_had_time_to_notice and self._has_working_master(candidate):
            self.world.fail(f"{candidate} asks for votes, because its master was unresponsive before this start")

    def check_winner(self, winner: Node) -> None:
        """Fail if a replica is elected although it must have noticed that its master serves again."""
        back_for_ms = self.world.now_ms - self._master_back_since_ms.get(winner, self.world.now_ms)
        if back_for_ms > self.world.checker.reach.propagation_ms:
            self.world.fail(f"{winner} replaces a master that has served beside it for {back_for_ms} ms")
