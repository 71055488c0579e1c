"""Reading the facts from which ``fix`` plans. Nothing here changes a node."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from cluster.admin.cli_context import Context
from cluster.admin.connection import call_text, info_field
from cluster.admin.nodes.durable_shards import rules_of
from cluster.admin.nodes.node_table import NodeRow, Ownership, ownership
from cluster.admin.nodes.view import PLAIN_PORT_FIELD, ClusterNode, ClusterView, read_myself, read_tables
from cluster.admin.slots.fix_plan import Node
from cluster.admin.slots.slot_costs import count_keys


def read_evidence(context: Context, view: ClusterView, slots: Collection[int]) -> list[Node]:
    """Return the state of every node that any node knows, with the keys of ``slots``."""
    tables = read_tables(context, view.nodes)
    keys = {node: count_keys(node, sorted(slots)) for node in context.console.track("Counting keys", view.masters)}
    owners: dict[Ownership, dict[int, str]] = {}  # Nodes that agree share one map, which takes half a megabyte.
    nodes = []
    for node, rows in tables.items():
        if (claims := ownership(rows)) not in owners:
            owners[claims] = {slot: row.node_id for row in rows for slot in row.slots}
        nodes.append(_answering(node, rows, owners[claims], keys.get(node, {})))
    answering = {node.node_id for node in view.nodes}
    absent = [row for rows in tables.values() for row in rows if row.node_id not in answering]
    absent.sort(key=lambda row: (row.config_epoch, row.is_replica))
    newest = {row.node_id: row for row in absent}  # The last row about each node wins.
    return nodes + [_absent(row) for row in newest.values()]


def has_changed(view: ClusterView, nodes: Iterable[Node], slots: Collection[int]) -> bool:
    """Return whether a node has another role than in the evidence, or claims or opens other ones of ``slots``."""
    for before in nodes:
        if node := view.by_id(before.node_id):
            now = read_myself(node.link)
            if now.master_id != before.master_id or any(
                (slot in now.slots, slot in now.migrating, slot in now.importing)
                != (before.claims(slot), slot in before.migrating, slot in before.importing)
                for slot in slots
            ):
                return True
    return False


def _answering(
    node: ClusterNode, rows: Sequence[NodeRow], owners: dict[int, str], keys: dict[int, dict[int, int]]
) -> Node:
    myself = ClusterNode.from_row(node.link, next(row for row in rows if row.is_myself))
    info = call_text(node.link, "INFO")
    return Node(
        node.node_id,
        str(node.address),
        master_id=myself.master_id,
        epoch=myself.config_epoch,
        owners=owners,
        known_masters=frozenset(row.node_id for row in rows if "master" in row.flags),
        migrating=myself.migrating,
        importing=myself.importing,
        keys=keys,
        was_replica=bool((info_field(info, "master_replid2") or "").strip("0")),
        rules=rules_of(node),
        has_plain_port=info_field(info, PLAIN_PORT_FIELD) is not None,
    )


def _absent(row: NodeRow) -> Node:
    address = f"{row.host}:{row.port}" if row.host and row.port else row.node_id
    master_id = row.master_id if row.is_replica else None
    return Node(row.node_id, address, answers=False, master_id=master_id, epoch=row.config_epoch)
