"""The CLI's checks for the plain port (for standalone clients), which needs one shard that owns all slots.

The CLI refuses to split that shard, and refuses replicas that cannot follow it.
"""

from __future__ import annotations

from collections.abc import Mapping

from cluster.admin.connection import read_info
from cluster.admin.errors import Refused
from cluster.admin.nodes.databases import database_count
from cluster.admin.nodes.view import PLAIN_PORT_FIELD, ClusterNode, ClusterView
from cluster.slots.hashing import SLOT_COUNT


def has_plain_port(info: Mapping[str, str]) -> bool:
    return PLAIN_PORT_FIELD in info


def _serves_plain_clients(node: ClusterNode) -> bool:
    return has_plain_port(read_info(node.link, "server"))


def require_can_follow(master: ClusterNode, replica: ClusterNode) -> None:
    """Raise Refused if ``master`` has a plain port, and ``replica`` lacks that port or one of its databases."""
    if not _serves_plain_clients(master):
        return
    if not _serves_plain_clients(replica):
        raise Refused(
            f"[ERR] {master.address} has a plain port, and {replica.address} has none. "
            "It could not replace its master for standalone clients.",
            hint="Start every node of the shard with cluster-plain-port.",
        )
    if 0 < database_count(replica) < database_count(master):
        raise Refused(
            f"[ERR] {master.address} has {database_count(master)} databases, "
            f"and {replica.address} has only {database_count(replica)}. It could not replicate all writes.",
            hint=f"Start every node of the shard with 'databases {database_count(master)}'.",
        )


def require_port_unused(view: ClusterView, master: ClusterNode) -> None:
    """Raise Refused if a master has all slots, and a node of its shard has a plain port.

    With several shards the port refuses clients anyway, so their slots may move, for example into one shard.
    """
    if len(master.slots) < SLOT_COUNT:
        return
    for node in [master, *(node for node in view.nodes if node.master_id == master.node_id)]:
        if _serves_plain_clients(node):
            raise Refused(
                f"[ERR] {node.address} has a plain port, which needs one shard that owns all slots. "
                "It would refuse all its clients after a slot migration.",
                hint="To use several shards, move the clients to the client ports. Then restart the nodes without "
                "cluster-plain-port, and with cluster-databases if databases other than 0 have keys.",
            )
