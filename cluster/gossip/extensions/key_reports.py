"""Tells peers in gossip entries which members have proved a key. transport/admission.py has the rule that uses this.

Ordinary gossip rarely names a failed replica, and in a large cluster no healthy node. So a node asks about the suspects
that have proved nothing to it, and the PONG has an entry about each of them.
"""

from __future__ import annotations

from typing import Final

from cluster.gossip.nodes import Node
from cluster.gossip.state import ClusterState
from cluster.gossip.wire.messages import Gossip

HAS_PROVED_KEY: Final = 1
"""The node has proved a key to the sender, or to a member that has reported it."""
VOUCHES: Final = 2
"""The node answers the sender on a link that has proved a key."""
ASKS: Final = 4
"""The sender suspects the node, and wants the receiver's entry about it."""


def has_proved_key(state: ClusterState, node: Node) -> bool:
    """Return whether ``node`` has proved a key to this node, or is reported to have done so to another one."""
    return node.node_id in state.proven_ids or node.node_id in state.reported_ids


def flags_for(state: ClusterState, node: Node) -> int:
    """Return the ``key_flags`` of an entry about ``node``."""
    if not state.proven_ids and not state.reported_ids:
        return 0
    flags = ASKS if _is_in_question(state, node) else 0
    if has_proved_key(state, node):
        flags |= HAS_PROVED_KEY
    if node.link is not None and node.link.has_member_key and not node.is_pfail:
        flags |= VOUCHES
    return flags


def _is_in_question(state: ClusterState, node: Node) -> bool:
    if not node.is_suspected or node.node_id in state.proven_ids:
        return False
    return node.node_id in state.reported_ids or not node.has_unproven_link


def questions(state: ClusterState, peer: Node) -> list[Node]:
    """Return the nodes to ask ``peer`` about. It must know the same nodes, or it might add a forgotten one."""
    if not 0 < len(state.proven_ids) < len(state.nodes) - 1 or peer.members != state.pongs.members.digest:
        return []
    return [node for node in state.watched if node.is_fail and _is_in_question(state, node)]


def answers(state: ClusterState, gossip: Gossip) -> list[Node]:
    """Return the nodes that a PING asks about, and that are known to have a key."""
    asked = [state.find(entry.node_id) for entry in gossip.entries if entry.key_flags & ASKS]
    return [node for node in asked if node is not None and has_proved_key(state, node)]
