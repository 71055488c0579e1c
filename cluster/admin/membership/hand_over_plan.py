"""The plan of a hand-over: pairs of old and new nodes, grouped by shard.

Every new node replaces exactly one old node. Nodes are given by id, and a shard by the id of its master.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from cluster.admin.nodes.versions import is_redis_from, is_valkey, release


def pair_nodes(shard_of: Mapping[str, str], priorities: Mapping[str, int], hosts: Mapping[str, str]) -> dict[str, str]:
    """Choose a new node for every old one. ``shard_of`` has the old nodes, and ``priorities`` as many new ones.

    The order of preference: a host that no other replacement of the shard is on, the old node's own host, the order
    in which the new nodes were given. Masters choose first, among the nodes with the lowest replica priority.
    """
    assert len(shard_of) == len(priorities), "the caller compares the numbers"
    free = dict(priorities)
    hosts_of_shard: dict[str, set[str]] = defaultdict(set)
    chosen: dict[str, str] = {}
    for old in sorted(shard_of, key=lambda old: shard_of[old] != old):
        used, lowest = hosts_of_shard[shard_of[old]], min(free.values())
        candidates = [new for new, priority in free.items() if shard_of[old] != old or priority == lowest]
        best = chosen[old] = min(candidates, key=lambda new: (hosts[new] in used, hosts[new] != hosts[old]))
        del free[best]
        used.add(hosts[best])
    return {old: chosen[old] for old in shard_of}


def plan_shards(shard_of: Mapping[str, str], replacements: Mapping[str, str]) -> dict[str, list[str]]:
    """Return the new nodes of each shard that gets some, in the order of the shards in ``shard_of``."""
    shards: dict[str, list[str]] = {master: [] for master in shard_of.values()}
    for old, new in replacements.items():
        shards[shard_of[old]].append(new)
    return {master: new_nodes for master, new_nodes in shards.items() if new_nodes}


def needs_bridge(old_info: dict[str, str], new_info: dict[str, str]) -> bool:
    """Return whether one node is Valkey and the other a Redis whose formats differ from Valkey's."""
    if is_valkey(new_info):
        return is_redis_from(old_info, (7, 4))
    return is_valkey(old_info) and release(old_info) >= (9, 0) and is_redis_from(new_info, (8, 0))
