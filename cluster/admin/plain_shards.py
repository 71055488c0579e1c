"""The shard that serves a plain port, as the tools see it. The port needs one shard that owns all slots."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from cluster.admin.connection import call_text, info_fields
from cluster.admin.errors import Refused
from cluster.admin.view import ClusterNode, ClusterView
from cluster.slots.hashing import SLOT_COUNT

PORT_FIELD: Final = "hashslot_plain_port"
"""The field of INFO that a node has while its plain port is on."""


def has_plain_port(info: Mapping[str, str]) -> bool:
    """Return whether a node with this INFO has a plain port."""
    return PORT_FIELD in info


def require_port_unused(view: ClusterView, master: ClusterNode) -> None:
    """Raise Refused if a master has all slots, and a node of its shard has a plain port.

    With several shards the port refuses clients anyway, so their slots may move, for example into one shard.
    """
    if len(master.slots) < SLOT_COUNT:
        return
    for node in [master, *(node for node in view.nodes if node.master_id == master.node_id)]:
        if has_plain_port(info_fields(call_text(node.link, "INFO", "server"))):
            raise Refused(
                f"[ERR] {node.address} has a plain port, which needs one shard that owns all slots. "
                "It would refuse all its clients after a move.",
                hint="To use several shards, move the clients to the client ports. Then restart the nodes without "
                "cluster-plain-port, and with cluster-databases if other databases than 0 have keys.",
            )
