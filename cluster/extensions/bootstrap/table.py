"""Exports a member's node table as rows, and installs such rows as the cluster state of an empty node."""

from __future__ import annotations

from cluster.base.net.hosts import is_loopback
from cluster.extensions.bootstrap.assignments import Assignment
from cluster.extensions.bootstrap.discovery_view import DiscoveryView
from cluster.extensions.bootstrap.node_info import MemberState, Row
from cluster.gossip.engine_context import SAVE_UPDATE_FSYNC, Context
from cluster.gossip.extensions import key_reports
from cluster.gossip.failure_detection.failure_detector import is_heard
from cluster.gossip.nodes import Node, NodeFlags
from cluster.gossip.ownership import my_role


def shard_of(ctx: Context, record: MemberState, node: Node) -> str:
    """Return the id of a node's shard. After a restart, only the record has that of an unresponsive master."""
    head = node.master or node
    is_known = head.own_shard_id or head is ctx.state.myself.shard_master
    return head.shard_id if is_known else record.shards.get(head.node_id) or head.shard_id


def describe(ctx: Context, record: MemberState) -> tuple[Row, ...]:
    """Return this node's table."""
    return tuple(
        Row(
            node.node_id,
            record.entries.get(node.node_id, ""),
            shard_of(ctx, record, node),
            node.is_master,
            "" if node.master is None else node.master.node_id,
            node.config_epoch,
            node.slot_bits,
            is_heard(ctx, node),
            (ctx.state if node.is_myself else node).rules.is_durable,
            node.ip,
            node.port,
            node.second_port,
            node.bus_port,
            node.persistence_level,
            key_reports.has_proved_key(ctx.state, node),
        )
        for node in ctx.state.nodes.values()
        if not node.in_handshake
    )


def enter(ctx: Context, assignment: Assignment, view: DiscoveryView) -> None:
    """Give this empty node the table of its cluster. One save stores all of it, so a crash leaves no part."""
    state, myself = ctx.state, ctx.state.myself
    addresses = {answer.node_info.node_id: answer.address for answer in view.answers.values()}
    is_one_machine = all(is_loopback(address[0]) for address in addresses.values())
    # Every answer counts, because the table may be from a node that has no key itself.
    with_keys = {row.node_id for each in view.answers.values() for row in each.node_info.rows if row.has_proved_key}
    for row in assignment.rows:
        node = state.find(row.node_id)
        if node is None:
            node = Node(row.node_id, NodeFlags.MASTER, created_ms=ctx.now_ms)
            ip = row.ip if is_one_machine or not is_loopback(row.ip) else ""  # The row may be another machine's.
            address = addresses.get(row.node_id, (ip, row.port, row.plain_port, row.bus_port))
            if row.node_id not in assignment.gone:  # Its address belongs to an empty node, perhaps to this one.
                node.ip, node.port, node.second_port, node.bus_port = address
            node.set_flag(NodeFlags.NOADDR, not node.ip)
            state.add_node(node)
            if row.node_id in with_keys:
                state.reported_ids.add(node.node_id)
        if row.is_master:
            node.config_epoch, node.own_shard_id = row.epoch, row.shard_id
            state.assign_slots(row.slots, node)
        elif node is not myself:
            state.turn_into_replica(node)
    for row in assignment.rows:
        node, master = state.nodes[row.node_id], state.find(row.master_id)
        if row.is_master or master is None or master is node:
            continue
        if node is myself:
            my_role.set_my_master(ctx, master)
        else:
            state.set_replica_of(node, master)
    state.current_epoch = max(state.max_epoch(), assignment.epoch)
    ctx.todo(SAVE_UPDATE_FSYNC)
