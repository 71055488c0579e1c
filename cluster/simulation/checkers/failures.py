"""Checks failure detection.

- A node is marked FAIL only if a majority of masters has suspected it.
- A node counts as crashed only if its process, or its proxy, has been gone for the crash timeout.
- An automatic failover replaces only such a master, and never one that has been serving within the replica's reach for
  a while.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node

if TYPE_CHECKING:
    from cluster.simulation.world import World

_SUSPICION: Final = re.compile(r"\*\*\* NODE (?P<id>\w+) possibly failing(: (?P<early>.*))?")
_REPORT: Final = re.compile(r"FAIL message received from .* about (?P<id>\w+)")
_VERDICT: Final = re.compile(r"Marking node (?P<id>\w+) .*as failing")
_CRASH: Final = "it refuses connections"
_FAST_CLOCK: Final = 1.1


class Failures(Rule):
    """Checks PFAIL flags, and the FAIL flags that follow from them."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.suspected_early_ms: dict[Node, int] = {}
        """The last time at which a node has suspected each running process before the node timeout."""
        self._reporters: dict[str, set[Node]] = defaultdict(set)
        """The machines that have suspected each id, or were told that it has failed."""
        self._reported_ms: dict[str, int] = {}
        self._masters: set[Node] = set()
        """The machines that have ever been masters. A report counts on after its sender has become a replica."""
        self._gone_ms: dict[Node, int] = {}
        """The end of each machine's last process that has run long enough for all peers to connect."""
        self._without_proxy_ms: dict[Node, int] = {}
        """The last time at which each machine was seen without its proxy, which refuses as a crashed process does."""
        self._master_back_ms: dict[Node, int] = {}
        """The replicas whose master is marked as FAIL but works, each with the time since which it does."""

    def after_iteration(self, node: Node) -> None:
        if node not in self._masters and node.is_master:
            self._masters.add(node)

    def ended(self, node: Node) -> None:
        if node not in self._gone_ms or self.world.now_ms - node.started_ms > self.world.checker.reach.propagation_ms:
            self._gone_ms[node] = self.world.now_ms

    def on_log(self, node: Node, text: str) -> None:
        if found := _SUSPICION.match(text) or _REPORT.match(text):
            self._reporters[found["id"]].add(node)
            self._reported_ms[found["id"]] = self.world.now_ms
            if reason := found.groupdict().get("early"):
                self._note_early_suspicion(node, found["id"], reason)
        elif found := _VERDICT.match(text):
            self._check_majority(node, found["id"])

    def _check_majority(self, node: Node, failed_id: str) -> None:
        if (count := len(self._reporters[failed_id] & self._masters)) < node.state.quorum:
            self.world.fail(f"{node} marks {failed_id} as failed, although only {count} masters suspected it")

    # -- crashes ----------------------------------------------------------------------------------------

    def _note_early_suspicion(self, reporter: Node, suspect_id: str, reason: str) -> None:
        for node in self.world.nodes:
            if node.in_cluster and node.node_id == suspect_id:
                if node.is_running and self.world.now_ms - node.started_ms > self.world.checker.reach.propagation_ms:
                    self.suspected_early_ms[node] = self.world.now_ms
                if reason == _CRASH and not any(map(self._has_lacked_proxy, (node, reporter))):
                    self._check_crash(reporter, node)

    def _has_lacked_proxy(self, node: Node) -> bool:
        age_ms = self.world.now_ms - self._without_proxy_ms.get(node, 0)
        return node.has_lost_proxy or age_ms <= node.settings.cluster_crash_timeout

    def _check_crash(self, reporter: Node, node: Node) -> None:
        world = self.world
        if node in self._gone_ms and (reporter.ip, node.ip) in world.network.rejected:
            return  # The process has closed its connections, and a firewall refuses before its end or after its start.
        if node.is_running and self.suspected_early_ms.get(node) == world.now_ms:
            world.fail(f"{reporter} considers {node} crashed, although it is running")
        gone_ms = world.now_ms - self._gone_ms.get(node, world.now_ms)
        if gone_ms * _FAST_CLOCK < reporter.settings.cluster_crash_timeout:
            world.fail(f"{reporter} considers {node} crashed, although it has been gone for only {gone_ms} ms")

    # -- the reason for an election ---------------------------------------------------------------------

    def poll(self) -> None:
        for node in self.world.nodes:
            if node.has_lost_proxy:
                self._without_proxy_ms[node] = self.world.now_ms
            master = node.state.myself.master if node.is_ready and node.in_cluster else None
            is_back = master is not None and master.is_fail and self._has_working_master(node)
            if is_back and any(map(node.master.serves, self.world.slots)):
                self._master_back_ms.setdefault(node, self.world.now_ms)
            else:
                self._master_back_ms.pop(node, None)

    def _has_working_master(self, node: Node) -> bool:
        master = node.master
        is_linked = node.is_awake and node.replication.state.link_up and self.world.network.is_reachable(node, master)
        return (
            is_linked and master.is_awake and master.in_cluster and self.world.checker.reach.talks_to_majority(master)
        )

    def check_candidate(self, node: Node, master_id: str) -> None:
        """Check a replica that asks for votes without CLUSTER FAILOVER."""
        self._check_majority(node, master_id)
        is_quick = self.world.checker.reach.propagation_ms < node.settings.cluster_node_timeout
        if self._reported_ms[master_id] < node.started_ms and is_quick and self._has_working_master(node):
            self.world.fail(f"{node} asks for votes, because its master was unresponsive before this start")

    def check_winner(self, node: Node) -> None:
        """Check a replica that is elected without CLUSTER FAILOVER."""
        master_back_ms = self.world.now_ms - self._master_back_ms.get(node, self.world.now_ms)
        if master_back_ms > self.world.checker.reach.propagation_ms:
            self.world.fail(f"{node} replaces a master that has served beside it for {master_back_ms} ms")
