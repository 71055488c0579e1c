"""The facts about the authentication of the bus in CLUSTER INFO. No node shows its ``cluster-token`` itself."""

from __future__ import annotations

import functools
from collections.abc import Iterator, Sequence
from itertools import product

from cluster.admin.address import BUS_PORT_OFFSET, resolve_ip
from cluster.admin.cli_context import Context
from cluster.admin.connection import info_field
from cluster.admin.errors import Refused
from cluster.admin.nodes.peer_address import peer_address
from cluster.admin.nodes.view import ClusterNode
from cluster.base.net.hosts import without_colons


def unproven_ids(cluster_info: str) -> list[str]:
    """Return the first members that have proved no administrator's password to a node."""
    return (info_field(cluster_info, "cluster_unproven_ids") or "").replace(",", " ").split()


def has_open_bus(cluster_info: str) -> bool:
    return info_field(cluster_info, "cluster_bus_open") == "1"


def without_bus_keys(member: ClusterNode, others: Sequence[ClusterNode]) -> set[ClusterNode]:
    """Return those of ``others`` whose own MEET ``member`` would refuse, because they cannot prove a password."""
    if not _has_bus_keys(member):
        return set()
    return {node for node in others if not _has_bus_keys(node)}


def _has_bus_keys(node: ClusterNode) -> bool:
    return info_field(_cluster_info(node) or "", "cluster_unproven_nodes") is not None


def _cluster_info(node: ClusterNode) -> str | None:
    """Return CLUSTER INFO, or None if the user lacks the permission."""
    node.link.send("CLUSTER", "INFO")
    return reply.decode(errors="replace") if isinstance(reply := node.link.receive(), bytes) else None


def _demands_token(cluster_info: str) -> bool:
    return info_field(cluster_info, "cluster_token") in ("required", "changing")


def require_one_token(context: Context, nodes: Sequence[ClusterNode]) -> None:
    """Raise Refused if their tokens keep two of the nodes apart."""
    for one, other in _kept_apart(nodes):
        context.console.end_dots()
        raise Refused(
            f"[ERR] {one.address} and {other.address} do not have the same cluster-token.",
            hint="Give all nodes the same token. Redis and Valkey do not support one.",
        )


def _kept_apart(nodes: Sequence[ClusterNode]) -> Iterator[tuple[ClusterNode, ClusterNode]]:
    infos = [(node, info) for node in nodes if (info := _cluster_info(node)) is not None]
    without = [node for node, info in infos if info_field(info, "cluster_token") in (None, "none")]
    yield from product([node for node, info in infos if _demands_token(info)], without)
    bus_address = functools.cache(lambda node: _bus_address(node, nodes[:2]))
    for node, info in infos:
        if addresses := info_field(info, "cluster_token_refused_by"):
            yield from ((node, other) for other in nodes if bus_address(other) in addresses.split(","))


def _bus_address(node: ClusterNode, peers: Sequence[ClusterNode]) -> str:
    host, port = peer_address(node, peers)
    return without_colons(f"{resolve_ip(host)}:{node.bus_port or port + BUS_PORT_OFFSET}")
