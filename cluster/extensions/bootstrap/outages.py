"""Explains why a member cannot serve: the nodes that it waits for, or another cause of ``cluster_state:fail``."""

from __future__ import annotations

from collections.abc import Mapping

from cluster.extensions.bootstrap.discovery import Contact
from cluster.extensions.bootstrap.discovery_view import name_some
from cluster.extensions.bootstrap.node_info import MemberState
from cluster.gossip.engine_context import Context
from cluster.gossip.failure_detection.failure_detector import is_heard
from cluster.gossip.nodes import ClusterHealth, Node
from cluster.gossip.state import Backup
from cluster.slots.hashing import SLOT_COUNT


def cause_of_outage(ctx: Context, record: MemberState, contacts: Mapping[str, Contact]) -> str:
    """Return the unresponsive nodes that this one depends on, or else why its ``cluster_state`` is ``fail``, or
    nothing.
    """
    state = ctx.state
    if state.is_duplicate:
        return "another process has this node's id"
    needed = [node for node in state.nodes.values() if node.slot_count or node.shard_id == state.myself.shard_id]
    if unresponsive := [node for node in needed if not is_heard(ctx, node)]:
        return f"no answer from {name_some([_describe(node, record, contacts) for node in unresponsive])}"
    if state.health is ClusterHealth.OK:
        return ""
    if vacant := SLOT_COUNT - sum(node.slot_count for node in needed):
        return f"{vacant} slots have no master. Run redis-cluster-cli fix"
    if state.restart.backup is Backup.SURE:
        return "this node has started from a backup and is waiting for the votes of the masters"
    return "waiting for the masters to confirm the owners of the slots"


def _describe(node: Node, record: MemberState, contacts: Mapping[str, Contact]) -> str:
    entry = record.entries.get(node.node_id, node.node_id)
    name = f"{'master' if node.is_master else 'replica'} {entry}"
    contact = contacts.get(entry)
    if contact is None:
        return f"{name} (it is not in cluster-members)"
    if contact.answer is not None and contact.answer.node_info.node_id != node.node_id:
        return f"{name} (another node answers there)"
    return f"{name} ({contact.problem})"
