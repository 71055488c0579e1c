"""Compares the data of two nodes of a shard, by the replication histories that they report on the bus.

A node asks for these reports with Condition.ASKS_HISTORY. Redis reports only an offset.
"""

from __future__ import annotations

from cluster.gossip.engine_context import Context
from cluster.gossip.nodes import Condition, Node
from cluster.store.replication.history import Order, compare, parse_history


def order_of(peer: Node, history: str) -> Order:
    """Return how the data of ``peer``, as last reported, relates to the data with this history."""
    return compare(parse_history(peer.history or ""), parse_history(history))


def lead_of(ctx: Context, peer: Node) -> int:
    """Return a positive number if ``peer`` has newer data than this node, and a negative one if it has older data.

    Without proof the offsets decide, as in Redis. They also do if the peer's offset has moved since its report. A
    replica on which a command has failed is behind any that has synced and has run all commands.
    """
    if Condition.LACKS_WRITE in peer.condition:
        if not ctx.local_node.has_missed_command() and ctx.local_node.replication_offset():
            return -1
    elif ctx.local_node.has_missed_command() and peer.repl_offset:
        return 1
    if peer.history and peer.history_offset == peer.repl_offset:
        order = order_of(peer, ctx.local_node.replication_history())
        if order in (Order.AHEAD, Order.BEHIND):
            return 1 if order is Order.AHEAD else -1
    return peer.repl_offset - ctx.local_node.replication_offset()
