"""The roles in the shard as the plain port needs them: whether this node serves, and which other node does.

Units: monotonic ms.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.gossip.nodes import Node
    from cluster.node.server import Server

UNANSWERED_MS: Final = 500
"""A node that has not answered a ping of the bus for this long is not expected to send replies."""


class Roles:
    """One node's view of its shard."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def has_started(self) -> bool:
        """Return whether this node has loaded its data, and uses the cluster bus."""
        return self._server.bus is not None and self._server.bus.has_started

    def why_not_serving(self) -> bytes:
        """Return the reason why this node is not the serving master, or nothing."""
        server = self._server
        cluster, stream = server.cluster, server.replication.state
        if cluster is None or not self.has_started():
            return b"the node is loading its data"
        if stream.is_replica or not cluster.myself.is_master:
            return b"the node is a replica"
        if server.conditions.refuses_data:
            return b"the master has no majority of its shard"
        return b"the cluster is down" if cluster.is_down else b""

    def cause_to_wait(self) -> bytes:
        """Return the reason why this node takes no new plain session, or nothing."""
        server = self._server
        if server.stopping.in_progress:
            return b"the node is shutting down"
        if cause := self.why_not_serving():
            return cause
        if server.pauses.holds_stream():
            return b"the master is handing over its role"
        return b""

    def is_ping_overdue(self, node: Node, now_ms: int) -> bool:
        limit_ms = min(UNANSWERED_MS, self._server.settings.cluster_node_timeout // 2)
        return node.ping_sent_ms != 0 and now_ms - node.ping_sent_ms > limit_ms

    def is_gone(self, node: Node, now_ms: int) -> bool:
        """Return whether a node has failed. FAIL alone does not tell: the flag outlasts the node's return."""
        return node.is_unreachable or (self.has_started() and node.is_suspected and self.is_ping_overdue(node, now_ms))

    def target(self, now_ms: int, attempts: int = 0) -> Node | None:
        """Return the node to which a connection is proxied now, or None."""
        cluster = self._server.cluster
        if cluster is None:
            return None
        if not self.has_started():  # nodes.conf may be outdated, and the bus is not up yet: try all nodes in turn.
            head = cluster.myself.shard_master
            others = [] if head is None else [node for node in (head, *head.replicas) if not node.is_myself]
            return others[attempts % len(others)] if others else None
        master = cluster.myself.master
        return None if master is None or self.is_gone(master, now_ms) else master

    def is_replaced(self, node: Node) -> bool:
        """Return whether a node is not the master of this node."""
        cluster = self._server.cluster
        return cluster is not None and self.has_started() and node is not cluster.myself.master

    def lost_master_ms(self, now_ms: int) -> int:
        """Return the time at which the master stopped responding or lost its majority; ``now_ms`` if unknown."""
        cluster = self._server.cluster
        if cluster is not None and cluster.myself.master is not None:
            return cluster.myself.master.ping_sent_ms or now_ms
        return self._server.shard.majority_heard_ms() or now_ms
