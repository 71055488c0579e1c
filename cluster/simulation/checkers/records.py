"""Checks that a node's cluster state is internally consistent."""

from __future__ import annotations

from cluster.gossip.state import ClusterState
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import bits_to_ranges


def inconsistency(state: ClusterState) -> str | None:
    """Return the first invariant of ClusterState that is broken, or None."""
    if state.nodes.get(state.myself.node_id) is not state.myself:
        return "myself is not in the table"
    members = set(state.nodes.values())
    if sum(node.slot_count for node in members) != SLOT_COUNT - state.owners.count(None):
        return "a slot is owned by a node that does not know it"
    for node_id, node in state.nodes.items():
        if node.node_id != node_id:
            return f"{node_id} is filed under a wrong id"
        owned = sum(state.owners[first : last + 1].count(node) for first, last in bits_to_ranges(node.slot_bits))
        if not owned == node.slot_count == node.slot_bits.bit_count():
            return f"{node}: bitmap, count and owners differ"
        if node.slot_bits != int.from_bytes(node.slots, "little"):
            return f"{node}: its slots as a number are outdated"
        if node.is_master and node.is_replica:
            return f"{node} is both master and replica"
        if node.is_master and node.master is not None:
            return f"{node} is a master with a master"
        if node.master is not None and (node.master not in members or node not in node.master.replicas):
            return f"{node} is not among the replicas of its master"
        if any(replica.master is not node for replica in node.replicas):
            return f"{node} counts replicas of others"
        for link, inbound in ((node.link, False), (node.inbound_link, True)):
            if link is not None and (link.node is not node or not link.is_open or link.inbound is not inbound):
                return f"{node} has a link that is not its own"
        if not node.is_settled and node is not state.myself and node not in state.watched:
            return f"{node} is not settled, and ticks do not look at it"
        if set(node.fail_reports) - members:
            return f"{node} has reports of nodes that are gone"
    if set(state.watched) - members:
        return "ticks look at a node that is gone"
    if set(state.importing.values()) - members or set(state.migrating.values()) - members:
        return "an open slot refers to a node that is gone"
    return None
