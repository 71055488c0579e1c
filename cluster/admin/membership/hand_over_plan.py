"""The plan of a hand-over: pairs of old and new nodes, grouped by shard.

Every new node replaces exactly one old node. A shard has a successor if and only if its master is replaced.
"""

from __future__ import annotations

from collections.abc import Sequence

import attrs

from cluster.admin.nodes.versions import is_redis_from, is_valkey, release


@attrs.frozen
class Member:
    """A node of the cluster, with the fields that the plan needs."""

    node_id: str
    host: str
    master_id: str | None  # None for a master.

    @property
    def shard_id(self) -> str:
        """The id of the shard's master, which identifies the shard."""
        return self.master_id or self.node_id


@attrs.frozen
class Newcomer:
    """A new node, which replaces another one."""

    node_id: str
    host: str
    replica_priority: int = 0


@attrs.frozen
class Replacement:
    """An old node and the new node that replaces it."""

    old_id: str
    new_id: str


@attrs.frozen
class ShardHandOver:
    """The replacements within one shard."""

    master_id: str
    successor_id: str | None  # The new node that becomes master; None: the master stays.
    replacements: tuple[Replacement, ...]


def pair_nodes(old: Sequence[Member], new: Sequence[Newcomer]) -> list[Replacement]:
    """Choose a new node for every old one; both lists are equally long.

    The order of preference: a host that no other replacement of the shard is on, the old node's own host, the order
    in which the new nodes were given. Masters choose first, among the nodes with the lowest replica priority.
    """
    assert len(old) == len(new), "the caller compares the numbers"
    free = list(new)
    hosts_of_shard: dict[str, set[str]] = {}
    chosen: dict[str, Replacement] = {}
    for member in sorted(old, key=lambda member: member.master_id is not None):
        used = hosts_of_shard.setdefault(member.shard_id, set())
        lowest = min(newcomer.replica_priority for newcomer in free)
        candidates = [newcomer for newcomer in free if member.master_id or newcomer.replica_priority == lowest]
        best = min(candidates, key=lambda newcomer: (newcomer.host in used, newcomer.host != member.host))
        free.remove(best)
        used.add(best.host)
        chosen[member.node_id] = Replacement(member.node_id, best.node_id)
    return [chosen[member.node_id] for member in old]


def plan_shards(members: Sequence[Member], replacements: Sequence[Replacement]) -> list[ShardHandOver]:
    """Group the replacements by shard, in the order of their masters in ``members``."""
    shard_of = {member.node_id: member.shard_id for member in members}
    shards: list[ShardHandOver] = []
    for master_id in dict.fromkeys(member.shard_id for member in members):
        within = tuple(one for one in replacements if shard_of[one.old_id] == master_id)
        if within:
            successor_id = next((one.new_id for one in within if one.old_id == master_id), None)
            shards.append(ShardHandOver(master_id, successor_id, within))
    return shards


def needs_bridge(old_info: dict[str, str], new_info: dict[str, str]) -> bool:
    """Return whether one node is Valkey and the other a Redis whose formats differ from Valkey's."""
    if is_valkey(new_info):
        return is_redis_from(old_info, (7, 4))
    return is_valkey(old_info) and release(old_info) >= (9, 0) and is_redis_from(new_info, (8, 0))
