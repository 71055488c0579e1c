"""Groups the nodes that can fail together: by availability zone, or else by host."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from cluster.admin.nodes.node_table import NodeRow
from cluster.admin.nodes.view import ClusterNode


def hosts_of(nodes: Sequence[ClusterNode], rows_of_last: Iterable[NodeRow]) -> dict[str, str]:
    """Return the host of each node id, as other nodes know it. The user may have given the first node as localhost."""
    known = {row.node_id: row.host for row in rows_of_last if not row.is_myself}
    return {node.node_id: known.get(node.node_id) or node.address.host for node in nodes}


def failure_domains(zones: Mapping[str, str], hosts: Mapping[str, str]) -> tuple[str, Mapping[str, str]]:
    """Return "zone" and the zones if there are several and each node has one, and otherwise "host" and the hosts."""
    return ("zone", zones) if all(zones.values()) and len(set(zones.values())) > 1 else ("host", hosts)
