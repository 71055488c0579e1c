"""Chooses which replica a stopping master asks to take over, and when.

A replica that does not take over within ATTEMPT_MS is asked once more after the others, and then the master stops
without a successor. Replicas that are shutting down too are skipped, so a cluster-wide shutdown is not delayed.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.failover.graceful_shutdown import GracefulShutdown
from cluster.gossip.nodes import Condition, Node
from cluster.gossip.successors import has_memory
from cluster.replication.replica import Replica, ReplicaState

GRACE_MS: Final = 100
"""The master serves this long before its first request, so that replicas can report that they are stopping too."""
ATTEMPT_MS: Final = 2000
ATTEMPTS_MAX: Final = 2
"""The most requests to one replica. The first election can fail because the voters have voted for another."""


class SuccessorSearch:
    """The search during one shutdown."""

    def __init__(self, graceful_shutdown: GracefulShutdown, now_ms: int) -> None:
        self._graceful_shutdown = graceful_shutdown
        self._began_ms = now_ms
        self._attempt_until_ms = 0
        self.tried: list[Node] = []
        """The replicas that were asked to take over, in this order."""
        self.has_candidate = True
        """False if the last step found no replica to wait for."""

    def advance(self, replicas: Iterable[Replica], now_ms: int) -> Node | None:
        """Return the node that must get a failover request now, or None.

        ``replicas`` are those that receive the stream.
        """
        successors = self._graceful_shutdown.successors()
        # The winner of a durable shard can be heard as a master before this node follows it.
        if now_ms < self._attempt_until_ms and (self.tried[-1] in successors or self.tried[-1].is_master):
            return None
        chosen = self._choose([node for node in successors if self.tried.count(node) < ATTEMPTS_MAX], replicas)
        self.has_candidate = chosen is not None
        if chosen is None or now_ms - self._began_ms < GRACE_MS + self._graceful_shutdown.wait_for_turn_ms():
            return None
        self.tried.append(chosen)
        self._attempt_until_ms = now_ms + ATTEMPT_MS
        return chosen

    def rule_out(self, node: Node) -> None:
        """Stop asking ``node`` and waiting for it."""
        self.tried += [node] * ATTEMPTS_MAX
        self._attempt_until_ms = 0

    def _choose(self, nodes: list[Node], replicas: Iterable[Replica]) -> Node | None:
        """Return the best node, or None: by enough memory, fewest attempts, a working disk, and then the offset."""
        offsets = {
            (replica.host, replica.announced.listening_port): replica.acknowledged_offset
            for replica in replicas
            if replica.state is ReplicaState.ONLINE and not replica.leaving
        }
        if not offsets:
            return None
        # Behind NAT, the cluster knows a replica by another address than its replication link shows.
        return max(
            nodes,
            key=lambda node: (
                node.master is not None and has_memory(node, node.master),
                -self.tried.count(node),
                Condition.HAS_BAD_DISK not in node.condition,
                offsets.get((node.ip, node.port), -1),
                node.repl_offset,
            ),
            default=None,
        )
