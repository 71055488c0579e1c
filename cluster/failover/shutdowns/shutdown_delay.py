"""Delays the shutdown after SIGTERM while the node's shard cannot do without it (``cluster-stop-wait``).

Kubernetes may update pod A while pod B of the same shard is down. A then keeps serving until B is back or the time is
up. By default only a node whose data survives SIGKILL waits, because its supervisor may allow just 10 s. The default
also skips the initial wait for other nodes' messages, so it delays neither a harmless shutdown nor a cluster-wide one.

A waiting node sets the WAITS_TO_STOP flag. To avoid deadlock, waiting nodes stop in a fixed order: replicas before
masters, and smaller ids first. If all running nodes are waiting or stopping, the masters stop first, without a
handover. They keep the flag, which tells their replicas that the announced offset is final (cluster_shutdown.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.base.settings import Settings
from cluster.failover.extensions.newer_data import order_of
from cluster.gossip import outgoing
from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import Context
from cluster.gossip.failure_detection.failure_detector import is_answering
from cluster.gossip.nodes import ClusterHealth, Node
from cluster.gossip.state import Todo
from cluster.store.replication.history import Order

DEFAULT_S: Final = 7
"""This wait leaves time for an orderly end, because Docker sends SIGKILL after 10 seconds."""
HEARING_MS: Final = 1000
"""The time in which the other nodes get their signals, if the whole cluster stops."""
ACKNOWLEDGEMENT_MS: Final = 2000
"""A replica that receives the stream acknowledges it within this time."""

LISTENING: Final = "other nodes may stop too"
LAST_COPY: Final = "no other node of my shard is in sync"
LAST_MEMBERS: Final = "my durable shard would lose its majority"
LAST_MASTERS: Final = "the masters would lose their majority"
MASTER_FIRST: Final = "the whole cluster is shutting down, and my master stops first"


def limit_in_seconds(settings: Settings, *, has_working_aof: bool) -> int:
    """Return the longest wait of this node. The default yields to an operator who wants a quick stop, or a snapshot."""
    if not settings.cluster_members:
        return 0
    if settings.cluster_stop_wait >= 0:
        return settings.cluster_stop_wait
    if not has_working_aof or "now" in settings.shutdown_on_sigterm or "save" in settings.shutdown_on_sigterm:
        return 0
    return min(DEFAULT_S, settings.shutdown_timeout)


class ShutdownDelay:
    """The wait of one node after one signal."""

    def __init__(self, ctx: Context, now_ms: int) -> None:
        """Tell all nodes that this one waits."""
        self._ctx = ctx
        self._began_ms = ctx.now_ms = now_ms
        self._offset = ctx.local_node.replication_offset()
        self._history = ctx.local_node.replication_history()
        self.reason = LISTENING
        """Why this node serves on; empty when it may stop."""
        self.is_cluster_shutdown = False
        """True if all running nodes wait or stop."""
        ctx.state.myself.waits_to_stop = True
        ctx.todo(Todo.ANNOUNCE)

    def advance(self, now_ms: int, limit_s: int) -> bool:
        """Return whether this node must serve on."""
        ctx = self._ctx
        ctx.now_ms = now_ms
        if ctx.age_ms(self._began_ms) >= HEARING_MS:
            reason = self._reason_to_stay()
        else:  # The answers of the partners, and the signals of the other nodes, may be on their way.
            reason = LISTENING if ctx.settings.cluster_stop_wait > 0 or self._reason_to_stay() else ""
        if reason and ctx.age_ms(self._began_ms) >= limit_s * 1000:
            ctx.log(LogLevel.WARNING, f"cluster-stop-wait has expired. Shutting down although {reason}.")
            reason = ""
        elif reason and reason != self.reason:
            ctx.log(LogLevel.WARNING, f"Delaying the shutdown: {reason}. The limit is {limit_s} seconds.")
        self.reason = reason
        ctx.state.myself.waits_to_stop = bool(reason) or self.is_cluster_shutdown
        # A PONG that reaches a closed socket resets the connection, which can discard this node's last message.
        if reason:
            for node in self._partners():
                outgoing.ping_unless_pending(ctx, node)
        return bool(reason)

    def give_up(self) -> None:
        """End the wait, because an operator stops the node at once or cancels the stop."""
        self._ctx.state.myself.waits_to_stop = False
        self._ctx.todo(Todo.ANNOUNCE)

    def _reason_to_stay(self) -> str:
        ctx, state = self._ctx, self._ctx.state
        running = [node for node in state.nodes.values() if not node.in_handshake and self._runs(node)]
        self.is_cluster_shutdown = all(node.waits_to_stop or node.is_stopping for node in running)
        if self.is_cluster_shutdown:
            return MASTER_FIRST if self._awaits_last_writes() else ""
        if not state.needs_master:
            return ""
        partners = self._partners()
        if state.rules.is_durable:
            staying = self._count_in_sync(partners)
            has_majority = sum(map(self._runs, partners)) + 1 > len(state.durable_members) // 2
            return LAST_MEMBERS if has_majority and _costs_majority(len(state.durable_members), staying) else ""
        masters = [node for node in state.nodes.values() if node.slot_count]
        if sum(map(self._runs, masters)) < state.quorum:
            return ""  # The cluster is down, with or without this node.
        if partners or ctx.settings.cluster_replicas:
            return LAST_COPY if self._has_copy() and not self._count_in_sync(partners) else ""
        return LAST_MASTERS if _costs_majority(len(masters), sum(map(self._stays, masters))) else ""

    def _partners(self) -> Sequence[Node]:
        """Return the other nodes of this shard. A replaced master that has not returned is among them."""
        state = self._ctx.state
        others = [node for node in state.nodes.values() if not node.is_myself]
        if state.rules.is_durable:
            return [node for node in others if node.node_id in state.durable_members]
        return [node for node in others if node.shard_id == state.myself.shard_id]

    def _has_copy(self) -> bool:
        ctx = self._ctx
        return ctx.state.myself.is_master or ctx.local_node.has_complete_data(ctx.now_ms)

    def _count_in_sync(self, partners: Sequence[Node]) -> int:
        """Return the number of partners that can carry the shard after this node's stop."""
        ctx = self._ctx
        count = sum(self._stays(node) and self._is_in_sync(node) for node in partners)
        if ctx.state.myself.is_master:
            return min(count, ctx.local_node.replicas_heard_since(ctx.now_ms - ACKNOWLEDGEMENT_MS))
        return count

    def _is_in_sync(self, node: Node) -> bool:
        """Return whether a partner has shown, since the signal, that it has this node's data and knows the cluster."""
        ctx = self._ctx
        if node.answered_ms < self._began_ms or (
            node.health != ClusterHealth.OK and ctx.state.health is ClusterHealth.OK
        ):
            return False
        if node.is_master:
            return node is ctx.state.myself.master
        if order_of(node, self._history) is Order.BEHIND:
            return False  # Its offset may be the greater one, but of an earlier history.
        return not node.has_no_data and node.repl_offset >= min(self._offset, ctx.local_node.replication_offset())

    def _runs(self, node: Node) -> bool:
        return node.is_myself or (is_answering(self._ctx, node) and not node.is_pfail)

    def _stays(self, node: Node) -> bool:
        """Return whether another node serves on after this one has stopped."""
        myself = self._ctx.state.myself
        goes_first = node.waits_to_stop and (node.is_master, node.node_id) <= (myself.is_master, myself.node_id)
        return self._runs(node) and not node.is_stopping and not goes_first

    def _awaits_last_writes(self) -> bool:
        """Return whether this replica's master can still send it writes."""
        ctx, master = self._ctx, self._ctx.state.myself.master
        if master is None or ctx.state.rules.is_durable or not ctx.local_node.is_in_sync():
            return False
        return self._runs(master) and (
            not master.is_stopping or ctx.local_node.replication_offset() < master.repl_offset
        )


def _costs_majority(voters: int, staying: int) -> bool:
    """Return whether the staying voters are no majority, although all other voters together would be one."""
    return staying <= voters // 2 < voters - 1
