"""Finds membership that only one side knows of, for ``check`` and ``doctor``.

Gossip does not repair these states, because that would undo CLUSTER RESET or CLUSTER FORGET. The operator decides.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from cluster.admin.nodes.node_table import NodeRow, count_rows
from cluster.admin.nodes.view import ClusterNode


def find(
    tables: Mapping[ClusterNode, Sequence[NodeRow]], uses_cluster_members: Callable[[], bool]
) -> Iterator[tuple[str, str]]:
    """Yield each problem with its advice, given the CLUSTER NODES of every node that answers."""
    rows = count_rows(tables.values())
    # A node that joins or moves has no address until its peers have verified one. FORGET would ban it for a minute.
    lost = [row for row in rows if "noaddr" in row.flags and {"master", "slave"} & set(row.flags)]
    if lost and uses_cluster_members():  # Behind a proxy, peers learn the role before the address.
        lost = [row for row in lost if {"fail", "fail?"} & set(row.flags)]
    for node_id in sorted({row.node_id for row in lost}):
        if all(node.node_id != node_id for node in tables):
            yield (
                f"{node_id} is still listed, but its address answered with another id, as after CLUSTER RESET HARD",
                f"if it has replicas, let one take over first; then run CLUSTER FORGET {node_id} on every node; "
                "CLUSTER MEET adds the node again under its new id",
            )
    listed_ids = {row.node_id for row in rows if not row.is_myself}
    is_meeting = any(row.is_in_handshake for row in rows)
    for node, table in tables.items():
        if node.node_id in listed_ids and len(table) == 1:
            listed_by = [other for other in tables if other is not node and node.node_id in _ids(tables[other])]
            yield (
                f"{node.address} knows no other node, but {len(listed_by)} nodes still list it, as after CLUSTER RESET",
                f"to add it again, {_meet(rows, listed_by[0])}; "
                f"to remove it, run CLUSTER FORGET {node.node_id} on every other node",
            )
        elif node.node_id not in listed_ids and not is_meeting and (members := _members_known_to(node, tables)):
            yield (
                f"{node.address} lists other nodes, but none of them lists it: it was forgotten, or its MEET was lost",
                f"to add it, {_meet(rows, members[0])}; to remove it, stop it",
            )


def _ids(table: Sequence[NodeRow]) -> set[str]:
    return {row.node_id for row in table}


def _members_known_to(node: ClusterNode, tables: Mapping[ClusterNode, Sequence[NodeRow]]) -> list[ClusterNode]:
    known = _ids(tables[node]) - {node.node_id}
    return [other for other, table in tables.items() if other.node_id in known and len(table) > 1]


def _meet(rows: Iterable[NodeRow], member: ClusterNode) -> str:
    bus_port = f" {member.bus_port}" if member.bus_port else ""
    listed = [row for row in rows if row.node_id == member.node_id and row.host]
    known = min(listed, key=lambda row: row.is_myself, default=None) or member.address
    return f"run CLUSTER MEET {known.host} {known.port}{bus_port} on it"
