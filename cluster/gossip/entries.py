"""Chooses and builds the gossip entries of a PING, PONG or MEET (clusterSendPing() in Redis 7.0.15).

Every message names all nodes that are PFAIL, so that a majority is found as fast as possible. In a partition of a large
cluster there are hundreds, so messages share these entries.
"""

from __future__ import annotations

from operator import attrgetter
from typing import Final

from cluster.gossip.engine_context import Context, Suspects
from cluster.gossip.extensions import key_reports
from cluster.gossip.nodes import Node, NodeFlags
from cluster.gossip.wire.messages import GossipEntry

GOSSIP_ENTRIES_MIN: Final = 3
GOSSIP_SHARE: Final = 10
"""A message to a Redis node has gossip about a tenth of the nodes. A failure report is valid for two node timeouts.
In that time a majority of masters gets a report of a failing node; the comment above clusterSendPing() has the
arithmetic."""
FAIL_NEWS_FACTOR: Final = 2
"""In a large cluster, gossip tells a failed master's replicas of its FAIL flag for this many node timeouts."""

_NOT_GOSSIPED: Final = int(NodeFlags.MYSELF | NodeFlags.PFAIL | NodeFlags.HANDSHAKE)
_flags_of: Final = attrgetter("flags")


def suspect_entries(ctx: Context, peer: Node) -> tuple[GossipEntry, ...]:
    """Return the entries for a peer that gets the table of PONG times, and so needs none about healthy nodes.

    A node that became FAIL lately is named to its replicas, in case the FAIL message did not arrive. Other peers ask
    for that news (failure_detector.known_failures). Failed nodes without an address are named too, because the
    receiver may know one.
    """
    entries, master = _suspects(ctx).entries, peer.master
    if master is None or not master.is_fail or master.is_pfail or not master.has_address:
        return entries
    is_news = master.fail_since_ms > ctx.now_ms - FAIL_NEWS_FACTOR * ctx.node_timeout_ms
    return (*entries, entry_about(ctx, master)) if is_news else entries


def _suspects(ctx: Context) -> Suspects:
    """Return the entries about suspects. They are rebuilt after a change, and every second for their times."""
    state, known = ctx.state, ctx.suspects
    second = ctx.now_ms // 1000
    version = (state.suspicions, state.routing_version, second)
    if known is not None and known.version == version and list(map(_flags_of, known.nodes)) == known.flags:
        return known
    nodes = [node for node in state.watched if node.is_pfail or (node.is_fail and not node.has_address)]
    entries = {node: entry_about(ctx, node) for node in nodes}
    pfail = tuple([entries[node] for node in nodes if node.is_pfail and not node.in_handshake])
    known = ctx.suspects = Suspects(version, nodes, [node.flags for node in nodes], tuple(entries.values()), pfail)
    return known


def random_entries(ctx: Context) -> tuple[GossipEntry, ...]:
    """Return entries about a tenth of the nodes, or three, and about all nodes that are PFAIL."""
    nodes = list(ctx.state.nodes.values())
    # The header describes this node, and the receiver knows itself: neither needs an entry.
    wanted = min(max(len(nodes) // GOSSIP_SHARE, GOSSIP_ENTRIES_MIN), len(nodes) - 2)
    entries: list[GossipEntry] = []
    if wanted > 0:
        # Neighbours in the table travel together. So one random number serves all entries, and each node is still as
        # likely as any other.
        first = ctx.rng.randrange(len(nodes))
        for step in range(len(nodes)):
            node = nodes[(first + step) % len(nodes)]
            if int.__and__(node.flags, _NOT_GOSSIPED) or (node.link is None and node.slot_count == 0):
                continue
            if not node.has_address and not node.is_fail:
                continue  # The entry would say that the node is healthy.
            entries.append(entry_about(ctx, node))
            if len(entries) == wanted:
                break
    if ctx.state.pfail_nodes:
        entries.extend(_suspects(ctx).pfail_entries)
    return tuple(entries)


def entry_about(ctx: Context, node: Node) -> GossipEntry:
    offset_ms = ctx.state.unix_offset_ms
    pong_ms = ctx.state.last_pong_ms(node)
    return GossipEntry(
        node.node_id,
        (node.ping_sent_ms + offset_ms) // 1000 if node.ping_sent_ms else 0,
        (pong_ms + offset_ms) // 1000 if pong_ms else 0,
        node.ip,
        node.port,
        node.bus_port,
        node.flags,
        node.second_port,
        key_reports.flags_for(ctx.state, node),
    )
