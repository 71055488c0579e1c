"""The plan of ``rebalance --by``: the slots that move so that each master has its share of a cost.

Invariants  Costly slots are tried first, so that few move. Ordinary slots move in ranges, because every range makes
            CLUSTER SLOTS longer. A slot without a cost leaves only within such a range, or a master of weight 0.
            A slot that costs more than any share gets a master of its own, and the others share the rest.
            Each other move brings its two masters closer to their shares.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from itertools import pairwise

_COSTLY_PART = 100
"""A slot is costly if this many such slots exceed the average share."""


def loads_of(slots_of: Mapping[str, Set[int]], costs: Mapping[int, int]) -> dict[str, int]:
    """Return the sum of the costs of each master."""
    return {node_id: sum(costs.get(slot, 0) for slot in slots) for node_id, slots in slots_of.items()}


def _shares(total: int, weights: Mapping[str, float]) -> dict[str, float]:
    total_weight = sum(weights.values())
    return {node_id: total * weight / total_weight for node_id, weight in weights.items() if weight}


def plan_by_cost(
    slots_of: Mapping[str, Set[int]], costs: Mapping[int, int], weights: Mapping[str, float], threshold_percent: float
) -> dict[tuple[str, str], list[int]] | None:
    """Return the slots that move, by the ids of source and target. Return None if all masters are within the threshold.

    The plan is empty if no move helps, as when one slot costs more than a master's share.
    """
    loads = loads_of(slots_of, costs)
    total = sum(loads.values())
    shares = _shares(total, weights)
    excess = {node_id: loads[node_id] - share for node_id, share in shares.items()}
    first_owners = {slot: node_id for node_id, slots in slots_of.items() for slot in slots}
    owners = dict(first_owners)
    costly = {slot: cost for slot, cost in costs.items() if cost * _COSTLY_PART * len(shares) > total}
    by_cost = sorted(owners, key=lambda slot: (-costly.get(slot, 0), slot))

    def taker_of(slot: int, last: str) -> str:
        """Return the last taker while it has room for an ordinary slot, or else the master that lacks most."""
        if slot not in costly and costs.get(slot, 0) <= -excess[last]:
            return last
        return min(excess, key=excess.__getitem__)

    def is_off(node_id: str) -> bool:
        return abs(excess[node_id]) > shares[node_id] * threshold_percent / 100

    if threshold_percent <= 0 or (set(owners.values()) <= shares.keys() and not any(map(is_off, shares))):
        return None  # As without --by, a threshold of 0 turns the command off.
    sharing = {node_id: weights[node_id] for node_id in shares}
    while by_cost and len(sharing) > 1:
        slot, cost = by_cost[0], costs.get(by_cost[0], 0)
        keeper = max(sharing, key=lambda node_id: (sharing[node_id], node_id == owners[slot], -loads[node_id]))
        if cost <= shares[keeper]:
            break
        loads[owners[slot]] -= cost
        loads[keeper] += cost
        owners[slot], shares[keeper], total = keeper, cost, total - cost
        del sharing[keeper], by_cost[0]
        shares |= _shares(total, sharing)
        excess |= {node_id: loads[node_id] - share for node_id, share in shares.items()}
    homeless = [slot for slot in by_cost if owners[slot] not in shares]
    takers = list(shares)
    last = takers[0]
    for rank, slot in enumerate(homeless):
        if cost := costs.get(slot, 0):
            owners[slot] = last = taker_of(slot, last)
            excess[last] += cost
        else:
            owners[slot] = takers[rank * len(takers) // len(homeless)]

    def sweep(*, may_overshoot: bool) -> bool:
        has_moved, taker = False, min(excess, key=excess.__getitem__)
        for slot in by_cost:
            cost, giver = costs.get(slot, 0), owners[slot]
            taker = taker_of(slot, taker)
            if may_overshoot:
                helps = excess[giver] > 0 and cost + 1 <= excess[giver] - excess[taker]
                helps = helps and (is_off(giver) or is_off(taker))
            else:
                helps = cost <= min(excess[giver], -excess[taker])
            if cost and helps:
                owners[slot] = taker
                excess[giver] -= cost
                excess[taker] += cost
                has_moved = True
        return has_moved

    if any(map(is_off, shares)):
        sweep(may_overshoot=False)
        while sweep(may_overshoot=True):
            pass
    for left, right in pairwise(slot for slot in sorted(owners) if costs.get(slot)):
        between = range(left, right + 1)
        is_one_move = owners[left] == owners[right] and len({first_owners.get(slot) for slot in between}) == 1
        if is_one_move and left not in costly and right not in costly:
            owners |= dict.fromkeys(between, owners[left])
    plan: dict[tuple[str, str], list[int]] = {}
    for slot in sorted(owners):
        if owners[slot] != first_owners[slot]:
            plan.setdefault((first_owners[slot], owners[slot]), []).append(slot)
    return plan
