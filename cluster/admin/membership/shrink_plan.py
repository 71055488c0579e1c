"""The plan of ``shrink``: the shards that remain, their nodes, and their masters.

The nodes that stay form as many shards as they can fill, and the other shards are *dissolved*: their slots go to the
remaining masters, and their nodes become replicas there. For example, if two of eight nodes in four pairs leave, three
shards remain. If the two were in different shards, one of these is dissolved, and its other node joins the second.

No replica changes its shard while the one that it leaves needs it. A plan for a cluster that is half way keeps the same
shards, so a second run goes on where the first ended.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TypeAlias

import attrs

from cluster.admin.errors import Refused
from cluster.admin.slots.rebalance import Transfer, share_out
from cluster.slots.placement import MINIMUM_MASTERS, NewNode, choose_master


@attrs.frozen
class NodeAssignment:
    node_id: str
    shard_id: str  # The id of its master, or its own.
    slot_count: int = 0
    leaves: bool = False
    zone: str = ""
    host: str = ""
    is_durable: bool = False
    replica_priority: int = 0

    @property
    def is_master(self) -> bool:
        return self.node_id == self.shard_id

    @property
    def location(self) -> NewNode:
        return NewNode(self.node_id, self.host, self.zone)


@attrs.frozen
class ShrinkPlan:
    """The steps, in the order in which they run. A shard has the id of its present master."""

    transfers: Sequence[Transfer]
    moves: Sequence[tuple[str, str]]
    """The nodes that change their shard, each with its new shard."""
    masters: Mapping[str, str]
    """The future master of each remaining shard."""
    shards: Mapping[str, Sequence[str]]
    """The future nodes of each remaining shard."""


_Shards: TypeAlias = dict[str, list[NodeAssignment]]
"""The future nodes of each remaining shard, by the id of its present master."""


def plan_shrink(nodes: Sequence[NodeAssignment], replicas: int, *, evens_zones: bool = True) -> ShrinkPlan:
    """Plan the cluster of the nodes that stay, with at least so many replicas in each shard. Raises Refused."""
    size = replicas + 1
    if any(node.is_durable for node in nodes):
        size = max(size, 2)  # A durable master needs a replica.
    staying = [node for node in nodes if not node.leaves]
    kept = _remaining_masters(nodes, len(staying) // size)
    dissolved = [node for node in nodes if node.slot_count and node not in kept]
    if not kept:
        raise Refused(f"[ERR] {len(staying)} nodes would stay, and one shard needs {size}. Nothing was changed.")
    if dissolved and len(kept) < MINIMUM_MASTERS and not all(master.is_durable for master in kept):
        raise Refused(
            f"[ERR] {len(staying)} nodes would stay, which make {len(kept)} shards of {size}. Shards that are not "
            f"durable need {MINIMUM_MASTERS} masters for a failover. Nothing was changed.",
            hint="Remove fewer members, or lower the number of replicas with --replicas.",
        )
    shards = _fill(kept, staying, size)
    _spread(shards, nodes, size)
    moves = _moves_in_order(shards, nodes, size)
    assert moves is not None, "_fill takes only spare nodes, and _spread keeps an order possible"
    return ShrinkPlan(
        share_out(
            {node.node_id: node.slot_count for node in dissolved}, {node.node_id: node.slot_count for node in kept}
        ),
        moves,
        _choose_masters(kept, shards, evens_zones=evens_zones),
        {shard_id: [node.node_id for node in shard] for shard_id, shard in shards.items()},
    )


def _remaining_masters(nodes: Sequence[NodeAssignment], count: int) -> list[NodeAssignment]:
    """Return the masters of the shards that remain. Prefer shards with slots, then those that keep most nodes."""
    staying = Counter(node.shard_id for node in nodes if not node.leaves)
    # A shard without slots has no failover, so it cannot remain if its master leaves.
    masters = [node for node in nodes if node.is_master and (node.slot_count or not node.leaves)]
    masters.sort(key=lambda one: (not one.slot_count, -staying[one.node_id], one.leaves, -one.slot_count, one.node_id))
    return masters[:count]


def _fill(kept: Sequence[NodeAssignment], staying: Sequence[NodeAssignment], size: int) -> _Shards:
    """Distribute the nodes of dissolved shards. Then move replicas from large shards to those below ``size``."""
    shards = {master.node_id: [node for node in staying if node.shard_id == master.node_id] for master in kept}
    members = list(shards.values())

    def add_to_smallest(node: NodeAssignment) -> None:
        locations = [[one.location for one in shard] for shard in members]
        members[members.index([]) if [] in members else choose_master(node.location, locations)].append(node)

    for node in staying:
        if node.shard_id not in shards:
            add_to_smallest(node)
    while min(map(len, members)) < size:
        largest = max(members, key=len)
        spare = next(node for node in reversed(largest) if _may_move(node, shards))
        largest.remove(spare)
        add_to_smallest(spare)
    return shards


def _may_move(node: NodeAssignment, shards: _Shards) -> bool:
    """Return whether a node can change its shard. Only the present master of a remaining shard cannot."""
    return node.node_id not in shards


def _crowding(*shards: Sequence[NodeAssignment]) -> tuple[int, int]:
    """Count the pairs of nodes in one shard that share a zone, and those that share a host."""
    pairs = [pair for shard in shards for pair in itertools.combinations(shard, 2)]
    return sum(one.zone == other.zone for one, other in pairs), sum(one.host == other.host for one, other in pairs)


def _spread(shards: _Shards, nodes: Sequence[NodeAssignment], size: int) -> None:
    """Swap replicas between shards for as long as a swap reduces the crowding, and the moves keep a safe order."""

    def try_swap(one: list[NodeAssignment], other: list[NodeAssignment]) -> bool:
        before = _crowding(one, other)
        for here, there in itertools.product(range(len(one)), range(len(other))):
            if _may_move(one[here], shards) and _may_move(other[there], shards):
                one[here], other[there] = other[there], one[here]
                if _crowding(one, other) < before and _moves_in_order(shards, nodes, size) is not None:
                    return True
                one[here], other[there] = other[there], one[here]
        return False

    while any(try_swap(one, other) for one, other in itertools.combinations(shards.values(), 2)):
        pass


def _moves_in_order(shards: _Shards, nodes: Sequence[NodeAssignment], size: int) -> list[tuple[str, str]] | None:
    """Order the moves so that none takes a remaining shard below ``size``. Return None if that is impossible.

    Two shards of exactly that size cannot swap replicas, for example. Nodes that leave still count, because they are
    removed last.
    """
    sizes = Counter(node.shard_id for node in nodes)
    waiting = [(node, target) for target, shard in shards.items() for node in shard if node.shard_id != target]
    waiting.sort(key=lambda move: move[0].is_master)  # The master of a dissolved shard goes after its replicas.
    moves = []
    while waiting:
        safe = ((node, to) for node, to in waiting if node.shard_id not in shards or sizes[node.shard_id] > size)
        if (move := next(safe, None)) is None:
            return None
        waiting.remove(move)
        node, target = move
        sizes[node.shard_id] -= 1
        sizes[target] += 1
        moves.append((node.node_id, target))
    return moves


def _choose_masters(kept: Sequence[NodeAssignment], shards: _Shards, *, evens_zones: bool) -> dict[str, str]:
    """Replace the masters that leave. With ``evens_zones``, also replace those whose zone has too many masters.

    The candidate of a shard has the lowest ``replica_priority`` value, then the fewest other masters in its zone, and
    then is in the shard already. One choice changes the count for the others, so they are repeated until none changes.
    """
    chosen = {master.node_id: master for master in kept if master.slot_count}

    def improve(shard_id: str) -> bool:
        others = Counter(one.zone for other_id, one in chosen.items() if other_id != shard_id and not one.leaves)
        master = chosen[shard_id]
        best = min(shards[shard_id], key=lambda one: (one.replica_priority, others[one.zone], one.shard_id != shard_id))
        may_change = evens_zones or master.node_id != shard_id  # A shard that fails over anyway may choose again.
        is_better = master.leaves or (may_change and others[best.zone] < others[master.zone])
        chosen[shard_id] = best if is_better else master
        return is_better

    while any(map(improve, sorted(chosen, key=lambda shard_id: not chosen[shard_id].leaves))):
        pass
    return {master.node_id: chosen.get(master.node_id, master).node_id for master in kept}
