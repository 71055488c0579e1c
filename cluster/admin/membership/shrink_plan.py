"""The plan of ``shrink``: the shards that remain, their nodes, and their masters.

Every remaining shard gets its replicas. No move of a replica leaves its former shard short of replicas. A plan for a
cluster that is half way keeps the same shards, so a second run goes on where the first ended.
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
    """A node with its current assignment in the cluster."""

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


def plan_shrink(assignments: Sequence[NodeAssignment], replicas: int, *, evens_zones: bool = True) -> ShrinkPlan:
    """Plan the cluster of the nodes that stay, with at least so many replicas in each shard. Raises Refused."""
    size = max(
        replicas + 1, 2 if any(assignment.is_durable for assignment in assignments) else 1
    )  # A durable master needs a replica.
    staying = [assignment for assignment in assignments if not assignment.leaves]
    kept = _remaining_masters(assignments, len(staying) // size)
    ending = [assignment for assignment in assignments if assignment.slot_count and assignment not in kept]
    if not kept:
        raise Refused(f"[ERR] {len(staying)} nodes would stay, and one shard needs {size}. Nothing was changed.")
    if ending and len(kept) < MINIMUM_MASTERS and not all(master.is_durable for master in kept):
        raise Refused(
            f"[ERR] {len(staying)} nodes would stay, which make {len(kept)} shards of {size}. Shards that are not "
            f"durable need {MINIMUM_MASTERS} masters for a failover. Nothing was changed.",
            hint="Remove fewer members, or lower the number of replicas with --replicas.",
        )
    shards = _fill(kept, staying, size)
    _spread(shards, assignments, size)
    moves = _moves_in_order(shards, assignments, size)
    assert moves is not None, "_fill takes only spare nodes, and _spread keeps an order possible"
    return ShrinkPlan(
        share_out(
            {assignment.node_id: assignment.slot_count for assignment in ending},
            {assignment.node_id: assignment.slot_count for assignment in kept},
        ),
        moves,
        _choose_masters(kept, shards, evens_zones=evens_zones),
        {shard_id: [assignment.node_id for assignment in shard] for shard_id, shard in shards.items()},
    )


def _remaining_masters(assignments: Sequence[NodeAssignment], count: int) -> list[NodeAssignment]:
    """Choose the shards that remain: those with slots, and of these the ones that lose the fewest nodes."""
    staying = Counter(assignment.shard_id for assignment in assignments if not assignment.leaves)
    # A shard without slots holds no failover, so it ends with its master.
    masters = [
        assignment
        for assignment in assignments
        if assignment.is_master and (assignment.slot_count or not assignment.leaves)
    ]
    masters.sort(key=lambda one: (not one.slot_count, -staying[one.node_id], one.leaves, -one.slot_count, one.node_id))
    return masters[:count]


def _fill(kept: Sequence[NodeAssignment], staying: Sequence[NodeAssignment], size: int) -> _Shards:
    """Distribute the nodes of dissolved shards. Then move replicas from large shards to those that lack one."""
    shards = {
        master.node_id: [assignment for assignment in staying if assignment.shard_id == master.node_id]
        for master in kept
    }
    lists = list(shards.values())

    def add(assignment: NodeAssignment) -> None:
        places = [[NewNode(one.node_id, one.host, one.zone) for one in shard] for shard in lists]
        index = (
            places.index([])
            if [] in places
            else choose_master(NewNode(assignment.node_id, assignment.host, assignment.zone), places)
        )
        lists[index].append(assignment)

    for assignment in staying:
        if assignment.shard_id not in shards:
            add(assignment)
    while min(map(len, lists)) < size:
        largest = max(lists, key=len)
        spare = next(assignment for assignment in reversed(largest) if assignment.node_id not in shards)
        largest.remove(spare)
        add(spare)
    return shards


def _crowding(*shards: Sequence[NodeAssignment]) -> tuple[int, int]:
    """Count the pairs of nodes in one shard that share a zone, and those that share a host."""
    pairs = [pair for shard in shards for pair in itertools.combinations(shard, 2)]
    return sum(one.zone == other.zone for one, other in pairs), sum(one.host == other.host for one, other in pairs)


def _spread(shards: _Shards, assignments: Sequence[NodeAssignment], size: int) -> None:
    """Exchange replicas between shards for as long as that spreads them, and their moves have a safe order."""

    def exchange(one: list[NodeAssignment], other: list[NodeAssignment]) -> bool:
        before = _crowding(one, other)
        for here, there in itertools.product(range(len(one)), range(len(other))):
            if one[here].node_id not in shards and other[there].node_id not in shards:
                one[here], other[there] = other[there], one[here]
                if _crowding(one, other) < before and _moves_in_order(shards, assignments, size) is not None:
                    return True
                one[here], other[there] = other[there], one[here]
        return False

    while any(itertools.starmap(exchange, itertools.combinations(shards.values(), 2))):
        pass


def _moves_in_order(shards: _Shards, assignments: Sequence[NodeAssignment], size: int) -> list[tuple[str, str]] | None:
    """Order the moves so that a remaining shard only gives up a spare replica. Return None if that is impossible."""
    copies = Counter(assignment.shard_id for assignment in assignments)
    waiting = [
        (assignment, shard_id)
        for shard_id, shard in shards.items()
        for assignment in shard
        if assignment.shard_id != shard_id
    ]
    waiting.sort(key=lambda move: move[0].is_master)  # The master of a dissolved shard goes after its replicas.
    moves = []
    while waiting:
        free = (move for move in waiting if move[0].shard_id not in shards or copies[move[0].shard_id] > size)
        if (move := next(free, None)) is None:
            return None
        waiting.remove(move)
        assignment, shard_id = move
        copies[assignment.shard_id] -= 1
        copies[shard_id] += 1
        moves.append((assignment.node_id, shard_id))
    return moves


def _choose_masters(kept: Sequence[NodeAssignment], shards: _Shards, *, evens_zones: bool) -> dict[str, str]:
    """Replace the masters that leave. With ``evens_zones``, also replace those whose zone has too many masters."""
    chosen = {master.node_id: master for master in kept if master.slot_count}

    def others_in(assignment: NodeAssignment, shard_id: str) -> int:
        return sum(one.zone == assignment.zone and not one.leaves for key, one in chosen.items() if key != shard_id)

    def improve(shard_id: str) -> bool:
        master = chosen[shard_id]
        best = min(
            shards[shard_id], key=lambda one: (one.replica_priority, others_in(one, shard_id), one.shard_id != shard_id)
        )
        may_change = evens_zones or master.node_id != shard_id
        is_better = master.leaves or (may_change and others_in(best, shard_id) < others_in(master, shard_id))
        chosen[shard_id] = best if is_better else master
        return is_better

    while any(map(improve, sorted(chosen, key=lambda shard_id: not chosen[shard_id].leaves))):
        pass
    return {master.node_id: chosen.get(master.node_id, master).node_id for master in kept}
