"""Checks that the nodes remaining after ``shrink`` have memory for the keys that they will receive.

Above ``maxmemory`` a node refuses writes or evicts keys, and a migration that causes evictions still succeeds. The
estimate assumes that all slots of a shard are equally large.
"""

from __future__ import annotations

from collections import Counter

from cluster.admin.connection import read_info
from cluster.admin.errors import Refused
from cluster.admin.membership.shrink_plan import ShrinkPlan
from cluster.admin.membership.successors import memory_shortage, used_bytes
from cluster.admin.nodes.view import ClusterNode, ClusterView


def require_capacity(view: ClusterView, plan: ShrinkPlan) -> None:
    """Raise Refused if a new master, or a future node of a shard that gets slots, would exceed its ``maxmemory``."""
    nodes = {node.node_id: node for node in view.nodes}
    infos = {node.node_id: read_info(node.link, "memory") for node in view.nodes}

    def size(node_id: str, field: str) -> int:
        return int(infos[node_id].get(field, "0"))

    gains: Counter[str] = Counter()
    for one in plan.transfers:
        data_bytes = size(one.source_id, "used_memory_dataset")
        gains[one.target_id] += data_bytes * one.slot_count // len(nodes[one.source_id].slots)
    for shard_id, gain in gains.items():
        need = used_bytes(infos[shard_id]) + gain
        for node_id in plan.shards[shard_id]:
            if 0 < (limit := size(node_id, "maxmemory")) < need:
                raise _refusal(nodes[node_id], f"would need about {need} bytes, and its maxmemory is {limit}")
    for shard_id, master_id in plan.masters.items():
        # The successor may still hold the data of another shard, so only its limit counts.
        successor = {"maxmemory": str(size(master_id, "maxmemory"))}
        if shortage := memory_shortage(infos[shard_id], successor):
            raise _refusal(nodes[master_id], shortage)


def _refusal(node: ClusterNode, shortage: str) -> Refused:
    return Refused(
        f"[ERR] {node.address} {shortage}. It would evict keys or refuse writes. Nothing was changed.",
        hint="Raise maxmemory on the nodes that stay. For a cache that may evict, give --ignore-maxmemory.",
    )
