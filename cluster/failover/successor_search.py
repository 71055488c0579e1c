"""The search of a stopping master for a successor: which replica gets the order to take over, and when.

Limits      A replica that does not take over within ATTEMPT_MS gets a second order after the others. Then the master
            stops without a successor. Replicas that are shutting down too get none, so a whole cluster can stop
            without delay.
Units       Monotonic ms.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.failover.graceful_shutdown import GracefulShutdown
from cluster.gossip.nodes import Condition, Node
from cluster.replication.replica import Replica, ReplicaState

GRACE_MS: Final = 100
"""The master serves for this long before it gives an order. If the whole cluster stops, its replicas say so."""
ATTEMPT_MS: Final = 2000
ATTEMPTS_MAX: Final = 2
"""The most orders for one replica. The first election can fail because voters have given their votes to another one."""


class SuccessorSearch:
    """The search during one shutdown."""

    def __init__(self, graceful_shutdown: GracefulShutdown, now_ms: int) -> None:
        self._graceful_shutdown = graceful_shutdown
        self._began_ms = now_ms
        self._attempt_until_ms = 0
        self.tried: list[Node] = []
        """The replicas that were ordered to take over, in this order."""
        self.has_candidate = True
        """False if the last step found no replica to wait for."""

    def advance(self, replicas: Iterable[Replica], now_ms: int) -> Node | None:
        """Return the node that must get an order now, or None. ``replicas`` are those that receive the stream."""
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
        """Give ``node`` no further order, and stop waiting for it."""
        self.tried += [node] * ATTEMPTS_MAX
        self._attempt_until_ms = 0

    def _choose(self, nodes: list[Node], replicas: Iterable[Replica]) -> Node | None:
        """Return the best node, or None: by fewest orders, then a working disk, then the acknowledged offset."""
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
                -self.tried.count(node),
                Condition.HAS_BAD_DISK not in node.condition,
                offsets.get((node.ip, node.port), -1),
                node.repl_offset,
            ),
            default=None,
        )
