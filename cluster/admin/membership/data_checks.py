"""Checks that run before a node joins a cluster or changes its role. Each raises Refused if keys would be lost."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cluster.admin.command_table import PROGRAM
from cluster.admin.connection import read_info
from cluster.admin.errors import Refused
from cluster.admin.nodes.databases import require_databases, total_keys
from cluster.admin.nodes.durable_shards import require_eligible, sole_writes
from cluster.admin.nodes.node_config import redis_cli
from cluster.admin.nodes.node_table import slots_text
from cluster.admin.nodes.plain_shards import require_can_follow
from cluster.admin.nodes.view import ClusterNode, ClusterView, read_nodes
from cluster.admin.slots.migration_checks import require_readable
from cluster.admin.slots.slot_costs import count_keys
from cluster.base.shell_commands import cli_command


def require_fit(master: ClusterNode, replica: ClusterNode) -> None:
    """Refuse a replica that cannot hold all data of its master, or cannot replace that master."""
    require_eligible(master, replica)
    require_can_follow(master, replica)
    require_databases(master, replica)
    require_readable(master, replica, master.slots)


def require_other_copy(view: ClusterView, replica: ClusterNode) -> None:
    """Refuse to empty a replica that may have the only keys of a shard with slots."""
    if replica.master_id is None or not total_keys(info := read_info(replica.link)):
        return
    master = view.by_id(replica.master_id)
    if master is not None and info.get("master_link_status") == "up":
        return
    if not any(row.slot_ranges for row in read_nodes(replica.link) if row.node_id == replica.master_id):
        return
    shard = [node for node in view.nodes if replica.master_id in (node.node_id, node.master_id)]
    if not any(total_keys(read_info(node.link)) for node in shard if node.node_id != replica.node_id):
        name = f"{info.get('master_host')}:{info.get('master_port')}"
        raise Refused(
            f"[ERR] {replica.address} may have the only copy of its shard's keys: its master {name} "
            f"{'does not answer' if master is None else 'has none'}. Nothing was changed.",
            hint="Start the master, or let the replica take over (CLUSTER FAILOVER TAKEOVER). To discard the keys:\n"
            f"  {redis_cli(replica.address, 'CLUSTER', 'RESET')}",
        )


def require_no_sole_writes(view: ClusterView, node: ClusterNode) -> None:
    """Refuse to empty or to drop a node of a durable shard that may have acknowledged writes which its master lacks."""
    if reason := sole_writes(view, node):
        hint = "To keep its data, stop the node, and keep its directory. del-node then removes it from the cluster."
        if node.is_replica:
            hint += f"\nTo discard its data:\n  {redis_cli(node.address, 'CLUSTER', 'RESET')}"
        raise Refused(f"[ERR] {node.address} {reason}. Nothing was changed.", hint=hint)


def require_no_import(view: ClusterView, node_id: str) -> None:
    """Refuse to remove the target of an open slot. Clients find the keys that have moved only there."""
    node = view.by_id(node_id)
    if node is not None and node.is_master and not total_keys(read_info(node.link)):
        return
    slots = {slot for master in view.masters for slot, target in master.migrating.items() if target == node_id}
    slots.update(node.importing if node is not None else ())
    if slots:
        raise Refused(
            f"[ERR] Node {node.address if node else node_id} may have keys of the open slots {slots_text(slots)}. "
            "Nothing was changed.",
            hint=f"Close them first: {cli_command('fix', view.contact.address)}"
            + " --fix-with-unreachable-masters" * (node is None),
        )


def require_no_slot_conflicts(view: ClusterView, joining: Sequence[ClusterView]) -> None:
    """Refuse outside nodes that claim slots with keys, because a master deletes the keys of slots that it loses."""
    known = {row.node_id for row in read_nodes(view.contact.link)}
    met = list(view.masters)
    for newcomer in (master for other in joining for master in other.masters if master.node_id not in known):
        for loser, winner in _possible_outcomes(newcomer, met):
            if slots := count_keys(loser, sorted(loser.slots & winner.slots)).keys():
                raise Refused(
                    f"[ERR] {winner.address} claims {len(slots)} slots in which {loser.address} has keys. "
                    "Joining them would delete these keys. Nothing was changed.",
                    hint=f"To bring the keys of another cluster here, use {PROGRAM} import.",
                )
        met.append(newcomer)
        known.add(newcomer.node_id)


def _possible_outcomes(node: ClusterNode, others: Iterable[ClusterNode]) -> list[tuple[ClusterNode, ClusterNode]]:
    """Return the loser and the winner of each conflict about slots. With equal epochs, either node can win."""
    rivals = [other for other in others if other.node_id != node.node_id and not other.slots.isdisjoint(node.slots)]
    pairs = [pair for rival in rivals for pair in ((node, rival), (rival, node))]
    return [(loser, winner) for loser, winner in pairs if loser.config_epoch <= winner.config_epoch]
