"""``del-node``: removes a node from its cluster, even an unreachable one. A second run completes an interrupted one.

It refuses a node that owns slots, takes part in a migration, or has the only copy of some keys. For an unresponsive
node, all others are asked which slots it owns. A node that has preserved its data after a takeover is neither reset nor
given another master, and a server with an unexpected node id is left unchanged.

Based on clusterManagerCommandDeleteNode in redis-cli.c, which handles only reachable nodes.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import product

from cluster.admin.address import Address
from cluster.admin.amounts import counted
from cluster.admin.cli_context import Context
from cluster.admin.connection import call
from cluster.admin.errors import NodeError, Refused
from cluster.admin.inspection.check import require_healthy
from cluster.admin.membership.data_checks import require_no_import, require_no_sole_writes, require_other_copy
from cluster.admin.membership.forget import end_subscriptions, forget
from cluster.admin.membership.read_back import require_forgotten
from cluster.admin.nodes.durable_shards import remove_member
from cluster.admin.nodes.lookup import find_node_id
from cluster.admin.nodes.members import NO_ADDRESS, read_members, show_plan
from cluster.admin.nodes.node_table import NodeRow
from cluster.admin.nodes.replica_links import require_no_obstacles
from cluster.admin.nodes.view import ClusterNode, ClusterView, load_view, read_nodes
from cluster.admin.passwords import without_logins
from cluster.admin.slots.key_migration import MigrationOptions
from cluster.admin.slots.migration_jobs import describe_job, jobs_of
from cluster.admin.slots.rebalance import after_open_jobs, execute, lowest_slots, share_out
from cluster.admin.slots.transfers import Transfers
from cluster.base.shell_commands import cli_command


def run_del_node(context: Context, contact: Address, name: str, moving: MigrationOptions | None) -> bool:
    """Run the command ``del-node``. The checks come after the answer, because the cluster can change meanwhile."""
    if not context.console.is_brief:
        return delete_node(context, contact, name, moving)
    view = load_view(context, contact)
    node_id = _find_member(context, _members(view)[1], name)
    members = read_members(context, view)
    leaving = next((member for member in members if member.node_id == node_id), None)
    shown = leaving.address if leaving and leaving.address != NO_ADDRESS else without_logins(name)
    slot_count = leaving.slot_count if leaving else 0
    if not slot_count or (moving is not None and view.by_id(node_id) is not None):  # Otherwise delete_node refuses.
        show_plan(context, members, {node_id: "will leave"})
        context.require_consent(
            f"Give the {counted(slot_count, 'slot')} of {shown} to the other masters, and remove it?"
            if slot_count
            else f"Remove {shown} from the cluster?"
        )
    if is_removed := delete_node(context, contact, name, moving):
        context.console.conclude(f"Removed {shown} from the cluster.")
    return is_removed


def _find_member(context: Context, members: Mapping[str, ClusterNode], name: str) -> str:
    node_id = find_node_id(context, name, list(members.values()), asked=members.values())
    if node_id is None:
        raise Refused(f"[ERR] No such node ID {name}", brief=f"The cluster has no node {name}.")
    return node_id


def delete_node(context: Context, contact: Address, name: str, moving: MigrationOptions | None = None) -> bool:
    """Make every other node forget a node without slots, and reset that node if it answers.

    With ``moving``, the other masters get the node's slots first.
    """
    console = context.console
    console.step(f">>> Removing node {without_logins(name)} from cluster {contact}")
    view = load_view(context, contact)
    listed, members = _members(view)
    node_id = _find_member(context, members, name)
    if moving is not None and view.by_id(node_id) is not None:
        _empty(context, after_open_jobs(context, view, moving), node_id, moving)
        view = load_view(context, contact)
        listed, members = _members(view)
    node = members.pop(node_id, None)
    # The wait is over. As an unresponsive node it would be forgotten, and stay a replica.
    if node_id in view.loading_ids:
        raise Refused(
            f"[ERR] Node {name} is still loading its data.", hint="Try again after the load, or stop the node."
        )
    if node is not None and node.slots:
        raise Refused(
            f"[ERR] Node {node.address} is not empty! Reshard data away and try again.",
            hint="With --move-slots, the other masters get its slots first." if console.is_terminal else "",
            brief=f"{node.address} still has {counted(len(node.slots), 'slot')}. Nothing was changed.",
        )
    for job in jobs_of(view.masters) if node is not None else ():
        if job.is_open and node_id in (job.source_id, job.target_id):
            raise Refused(
                f"[ERR] {describe_job(view, job)}.", hint="Try again when it has finished, or add --move-slots."
            )
    if node is None:
        asked = console.track("Asking the nodes", members.values())
        rows = [row for member in asked for row in read_nodes(member.link, only={node_id})]
        _refuse_slots(node_id, rows, contact)
    _spare_sole_writes(view, node_id)
    if node is not None:
        require_other_copy(view, node)
    require_no_import(view, node_id)
    masters = [master for master in view.masters if master.node_id in members]
    if not masters and any(other.master_id == node_id for other in members.values()):
        raise Refused(f"[ERR] No other master answers, so the replicas of node {name} would have none.")
    orphans = [other for other in members.values() if other.master_id == node_id]
    require_no_obstacles(product(orphans, masters))
    console.step(">>> Sending CLUSTER FORGET messages to the cluster...")
    remove_member(context, masters, node_id)
    outcomes = [_forget(context, other, node_id, masters) for other in console.track("Removing", members.values())]
    if node is None:
        subject = "The node" if console.is_brief else f"Node {node_id}"
        console.warn(f"*** {subject} does not answer, and was not reset. Delete its nodes.conf before it returns.")
    elif all(outcomes):
        console.step(">>> Sending CLUSTER RESET SOFT to the deleted node.")
        call(node.link, "CLUSTER", "RESET", "SOFT")
        end_subscriptions(context, node)
    _report_unreachable(
        context, [row for row in listed.values() if row.node_id != node_id and row.node_id not in members]
    )
    if all(outcomes):
        require_forgotten(context, members.values(), {node_id})
    return all(outcomes)


def _spare_sole_writes(view: ClusterView, node_id: str) -> None:
    """Check each node that the removal empties: the node itself, and its replicas, which get another master."""
    for node in (*view.nodes, *view.failed_nodes):
        if node_id in (node.node_id, node.master_id):
            require_no_sole_writes(view, node)


def _report_unreachable(context: Context, rows: list[NodeRow]) -> None:
    """Report the unresponsive nodes. One already marked as failed is not an error: it may be removed next."""
    reason = "it does not answer, and still knows the removed node. Repeat this command when it is back"
    given_up = []
    for row in rows:
        if "fail" in row.flags and not row.slot_ranges:
            context.console.warn(f"*** WARNING: Node {row.name} has failed: {reason}.")
            given_up.append(row.name)
        else:
            context.console.left_out("node", row.name, reason)
    if given_up:
        context.console.result({"silent_nodes": given_up})


def _empty(context: Context, view: ClusterView, node_id: str, options: MigrationOptions) -> None:
    """Give the slots of a node to the masters that have the fewest, but some."""
    node = view.by_id(node_id)
    if node is None or not node.slots:
        return
    require_healthy(context, view, "moving slots")
    others = [other for other in view.masters if other is not node]
    sizes = {other.node_id: len(other.slots) for other in [other for other in others if other.slots] or others}
    if not sizes:
        raise Refused(f"[ERR] No other master can take the slots of {node.address}.")
    transfers = share_out({node.node_id: len(node.slots)}, sizes)
    execute(Transfers(context, view, options), lowest_slots({node.node_id: node.slots}, transfers))


def _members(view: ClusterView) -> tuple[dict[str, NodeRow], dict[str, ClusterNode]]:
    """Return the nodes that the contact lists, and those of them that answer, by id."""
    listed = {row.node_id: row for row in read_nodes(view.contact.link) if not row.is_in_handshake}
    return listed, {node.node_id: node for node in (*view.nodes, *view.failed_nodes) if node.node_id in listed}


def _refuse_slots(node_id: str, rows: list[NodeRow], contact: Address) -> None:
    """Raise Refused if one of the rows assigns slots to a node that does not answer."""
    slots = {slot for row in rows if row.node_id == node_id for slot in row.slots}
    if slots:
        raise Refused(
            f"[ERR] Node {node_id} is not empty! It does not answer, and still has {len(slots)} slots.",
            hint="Start it again, or let one of its replicas take over with CLUSTER FAILOVER FORCE or TAKEOVER.\n"
            f"If its data is gone for good: {cli_command('fix', contact, '--fix-with-unreachable-masters')}",
        )


def _forget(context: Context, other: ClusterNode, node_id: str, masters: list[ClusterNode]) -> bool:
    """Make ``other`` forget a node. A replica of that node gets another master first. Return whether that succeeded."""
    try:
        if other.master_id == node_id:
            master = min(masters, key=lambda master: master.replica_count)
            context.console.step(f">>> {other.address} as replica of {master.address}")
            call(other.link, "CLUSTER", "REPLICATE", master.node_id)
            master.replica_count += 1
        forget(other, node_id)
    except NodeError as error:
        context.console.error(str(error))
        context.console.left_out("node", str(other.address), "it still knows the removed node. Repeat this command")
        return False
    return True
