"""Chooses which replica a stopping master asks to take over, and when.

A replica that does not take over within ATTEMPT_MS is asked once more after the others, and then the master stops
without a successor. Replicas that are shutting down too are skipped, so a cluster-wide shutdown is not delayed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.failover.shutdowns.graceful_shutdown import GracefulShutdown
from cluster.gossip.extensions.successors import has_memory
from cluster.gossip.nodes import Node
from cluster.store.replication.replica import Replica, ReplicaState

GRACE_MS: Final = 100
"""The master serves this long before its first request, so that replicas can report that they are stopping too."""
CATCH_UP_MS: Final = 400
"""It serves this long before it passes over a preferred replica, whose acknowledgement may come from another site."""
ACKNOWLEDGED_MS: Final = 1500
"""A replica acknowledges the stream once a second. After this time without that, it lags."""
ATTEMPT_MS: Final = 2000
ATTEMPTS_MAX: Final = 2
"""The most requests to one replica. The first election can fail because the voters have voted for another."""


class SuccessorSearch:
    """The search during one shutdown."""

    def __init__(self, graceful_shutdown: GracefulShutdown, now_ms: int, required_offset: int = 0) -> None:
        self._graceful_shutdown = graceful_shutdown
        self._required_offset = required_offset
        """A replica's priority counts once it has acknowledged this offset."""
        self._began_ms = now_ms
        self._attempt_until_ms = 0
        self.tried: list[Node] = []
        """The replicas that were asked to take over, in this order."""
        self.has_candidate = True
        """False if the last step found no replica to wait for."""

    def advance(self, replicas: Sequence[Replica], now_ms: int) -> Node | None:
        """Return the node that must get a failover request now, or None.

        ``replicas`` are those that receive the stream.
        """
        successors = self._graceful_shutdown.successors()
        # The winner of a durable shard can be heard as a master before this node follows it.
        if now_ms < self._attempt_until_ms and (self.tried[-1] in successors or self.tried[-1].is_master):
            return None
        chosen = self._choose([node for node in successors if self.tried.count(node) < ATTEMPTS_MAX], replicas, now_ms)
        self.has_candidate = chosen is not None
        if chosen is None:
            return None
        is_preferred = chosen.replica_priority == min(node.replica_priority for node in successors)
        has_answer = any(replica.acknowledged_offset >= self._required_offset for replica in replicas)
        delay_ms = GRACE_MS if is_preferred and has_answer else CATCH_UP_MS
        if now_ms - self._began_ms < delay_ms + self._graceful_shutdown.wait_for_turn_ms():
            return None
        self.tried.append(chosen)
        self._attempt_until_ms = now_ms + ATTEMPT_MS
        return chosen

    def rule_out(self, node: Node) -> None:
        """Stop asking ``node`` and waiting for it."""
        self.tried += [node] * ATTEMPTS_MAX
        self._attempt_until_ms = 0

    def _choose(self, nodes: list[Node], replicas: Sequence[Replica], now_ms: int) -> Node | None:
        """Return the best node, or None: by enough memory, fewest attempts, lag, priority, offset.

        The priority can go before the offset, because a manual failover promotes a replica only once it has caught up.
        Under load, the offsets mostly show which replica was the last to send its acknowledgement. But a
        preferred replica that lags or is silent would waste an attempt, during which writes may be paused.
        """
        online = {
            (replica.host, replica.announced.listening_port): replica
            for replica in replicas
            if replica.state is ReplicaState.ONLINE and not replica.leaving
        }
        if not online:
            return None

        def preference(node: Node) -> tuple[int, ...]:
            # Behind NAT, the cluster knows a replica by another address than its replication link shows.
            replica = online.get((node.ip, node.port))
            offset = -1 if replica is None else replica.acknowledged_offset
            return (
                node.master is not None and has_memory(node, node.master),
                -self.tried.count(node),
                replica is not None and now_ms - replica.ack_ms <= ACKNOWLEDGED_MS,
                min(offset, self._required_offset),
                -node.replica_priority,
                offset,
                node.repl_offset,
            )

        return max(nodes, key=preference, default=None)
