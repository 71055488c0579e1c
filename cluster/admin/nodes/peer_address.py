"""The address at which other nodes reach a node, for CLUSTER MEET and MIGRATE.

The CLI's own address for a node may be valid only where the CLI runs, like 127.0.0.1 in a pod or the end of a tunnel.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable

from cluster.admin.address import Address, resolve_ip
from cluster.admin.connection import REPLY_TIMEOUT_S, call_optional
from cluster.admin.nodes.node_config import read_setting
from cluster.admin.nodes.published_ports import accepting_ip
from cluster.admin.nodes.view import ClusterNode, read_nodes
from cluster.base.net.hosts import is_loopback


def peer_address(node: ClusterNode, peers: Iterable[ClusterNode]) -> Address:
    """Return the address by which the first of ``peers`` that knows the node lists it.

    If none does, the host is the announced one, or else that of the CLI's connection. The node's own row is no proof of
    its host, because Redis keeps an old one there.
    """
    for peer in peers:
        for row in read_nodes(peer.link, REPLY_TIMEOUT_S, only={node.node_id}):
            if row.node_id == node.node_id and not row.is_myself and row.host and row.port:
                return Address(row.host, row.port)
    own = next(row for row in read_nodes(node.link, REPLY_TIMEOUT_S, only=()) if row.is_myself)
    host = read_setting(node.link, "cluster-announce-ip")
    if not host and is_local(node.address):
        host = accepting_ip(call_optional(node.link, "CLIENT", "INFO"))
    return Address(host or node.address.host, own.port or node.address.port)


def reaches(peer: ClusterNode, node: ClusterNode) -> bool:
    """Return whether the node has answered the peer's last ping. A link is ``connected`` even while it connects."""
    rows = read_nodes(peer.link, REPLY_TIMEOUT_S, only={node.node_id}, ping_due_ms=sys.maxsize)
    return any(row.node_id == node.node_id and row.is_connected for row in rows)


def is_local(address: Address) -> bool:
    """Return whether an address leads each machine to itself."""
    return is_loopback(resolve_ip(address.host) or address.host)
