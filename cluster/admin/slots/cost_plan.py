"""The plan of ``rebalance --by``: the slots that move so that each master has its share of a cost.

Costly slots are tried first, so that few move. Ordinary slots move in ranges, because every range makes CLUSTER SLOTS
longer. A slot without a cost leaves only within such a range, or a master of weight 0. A slot that costs more than any
share gets a master of its own, and the others share the rest. Each other move brings its two masters closer to their
shares.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set
from itertools import pairwise

_COSTLY_PART = 100
"""A slot is costly if this many such slots exceed the average share."""


def loads_of(slots_of: Mapping[str, Set[int]], costs: Mapping[int, int]) -> dict[str, int]:
    """Return the sum of the costs of each master."""
    return {node_id: sum(costs.get(slot, 0) for slot in slots) for node_id, slots in slots_of.items()}


def _shares(total: float, weights: Mapping[str, float]) -> dict[str, float]:
    total_weight = sum(weights.values())
    return {node_id: total * weight / total_weight for node_id, weight in weights.items() if weight}


def plan_by_cost(
    slots_of: Mapping[str, Set[int]],
    costs: Mapping[int, int],
    weights: Mapping[str, float],
    threshold_percent: float,
    least_share: float = 0,
) -> dict[tuple[str, str], list[int]] | None:
    """Return the slots that move, by the ids of source and target. Return None if all masters are within the threshold.

    The plan is empty if no move helps, as when one slot costs more than a master's share. However costly a master's
    other slots are, a plan takes it no lower than ``least_share`` of its share of the ordinary ones.
    """
    plan = _Plan(slots_of, costs, weights, threshold_percent, least_share)
    if threshold_percent <= 0:
        return None  # As without --by, a threshold of 0 turns the command off.
    if not plan.has_slots_on_weight_zero() and not plan.has_master_off_its_share():
        return None
    plan.set_hot_slots_apart()  # First, because that changes the shares of the other masters.
    plan.empty_masters_of_weight_zero()  # These slots must move anyway, and may be all that the others lack.
    plan.even_out()
    plan.give_least_shares()
    plan.close_holes()  # Last, because it moves only slots without a cost.
    return plan.moves()


class _Plan:
    """The owner of each slot, while the phases of :func:`plan_by_cost` change it."""

    def __init__(
        self,
        slots_of: Mapping[str, Set[int]],
        costs: Mapping[int, int],
        weights: Mapping[str, float],
        threshold_percent: float,
        least_share: float,
    ) -> None:
        self._costs, self._weights, self._threshold_percent = costs, weights, threshold_percent
        self._first_loads = loads_of(slots_of, costs)
        total = sum(self._first_loads.values())
        self._shares = _shares(total, weights)
        """The load that each master should have. A master of weight 0 has no entry."""
        self._excess = {node_id: self._first_loads[node_id] - share for node_id, share in self._shares.items()}
        """The planned load of each of these masters, minus its share."""
        self._first_owners = {slot: node_id for node_id, slots in slots_of.items() for slot in slots}
        self._owners = dict(self._first_owners)
        self._costly = {slot: cost for slot, cost in costs.items() if cost * _COSTLY_PART * len(self._shares) > total}
        self._movable = sorted(self._owners, key=lambda slot: (-self._costly.get(slot, 0), slot))
        """The slots that may still move: the costly ones by their cost, then the ordinary ones by their number."""
        ordinary = loads_of(slots_of, {slot: cost for slot, cost in costs.items() if slot not in self._costly})
        self._least = _shares(sum(ordinary.values()) * least_share, weights)
        self._spare = {node_id: load - self._least.get(node_id, 0) for node_id, load in ordinary.items()}
        """The planned load of each master's ordinary slots, minus the least that it should have."""

    def has_slots_on_weight_zero(self) -> bool:
        return not set(self._owners.values()) <= self._shares.keys()

    def has_master_off_its_share(self) -> bool:
        return any(map(self._is_off, self._shares))

    def set_hot_slots_apart(self) -> None:
        """Give each slot that costs more than any share a master of its own. The others share the rest.

        That master also keeps its least share of the ordinary slots, and gets it if the slot is new to it.
        """
        owners, shares, loads = self._owners, self._shares, dict(self._first_loads)
        rest: float = sum(loads.values())
        sharing = {node_id: self._weights[node_id] for node_id in shares}
        while self._movable and len(sharing) > 1:
            slot = self._movable[0]
            cost = self._costs.get(slot, 0)
            # The greatest weight comes closest to that cost. Among equals, the present owner spares a move.
            keeper = max(sharing, key=lambda node_id: (sharing[node_id], node_id == owners[slot], -loads[node_id]))
            share = cost + self._least[keeper] + (min(self._spare[keeper], 0) if keeper == owners[slot] else 0)
            if share <= shares[keeper]:
                break
            loads[owners[slot]] -= cost
            loads[keeper] += cost
            owners[slot], shares[keeper], rest = keeper, share, rest - share
            del sharing[keeper], self._movable[0]
            shares |= _shares(rest, sharing)
        self._excess = {node_id: loads[node_id] - share for node_id, share in shares.items()}

    def empty_masters_of_weight_zero(self) -> None:
        """Give their slots to the masters that lack load. Slots without a cost go to all masters, in equal ranges."""
        leaving = [slot for slot in self._movable if self._owners[slot] not in self._shares]
        targets = list(self._shares)
        target = targets[0]
        for rank, slot in enumerate(leaving):
            if self._costs.get(slot):
                target = self._target_of(slot, target)
                self._move(slot, target)
            else:
                self._owners[slot] = targets[rank * len(targets) // len(leaving)]

    def even_out(self) -> None:
        """Move the slots that fit, and then those that overshoot a share, until no move helps."""
        if self.has_master_off_its_share():
            self._sweep(self._fits)
            while self._sweep(self._narrows_the_gap):
                pass

    def give_least_shares(self) -> None:
        """Add ordinary slots to the masters that receive little but costly ones."""
        for target in sorted({target for _, target in self.moves() if self._spare[target] < 0}):
            for slot in self._movable:
                if self._spare[target] < 0 and slot not in self._costly and self._can_leave(slot):
                    self._move(slot, target)
            self.even_out()

    def close_holes(self) -> None:
        """Let the slots without a cost between two ordinary slots go with them, so that a range stays whole."""
        owners = self._owners
        for left, right in pairwise(slot for slot in sorted(owners) if self._costs.get(slot)):
            between = range(left, right + 1)
            is_one_move = owners[left] == owners[right] and len(set(map(self._first_owners.get, between))) == 1
            if is_one_move and left not in self._costly and right not in self._costly:
                owners |= dict.fromkeys(between, owners[left])

    def moves(self) -> dict[tuple[str, str], list[int]]:
        moves: dict[tuple[str, str], list[int]] = {}
        for slot, owner in sorted(self._owners.items()):
            if owner != self._first_owners[slot]:
                moves.setdefault((self._first_owners[slot], owner), []).append(slot)
        return moves

    def _sweep(self, helps: Callable[[int, str, str], bool]) -> bool:
        """Offer each slot once to a master that lacks load. Return whether a slot has moved."""
        has_moved, target = False, self._neediest()
        for slot in self._movable:
            cost, source = self._costs.get(slot, 0), self._owners[slot]
            target = self._target_of(slot, target)
            if self._can_leave(slot) and helps(cost, source, target):
                self._move(slot, target)
                has_moved = True
        return has_moved

    def _can_leave(self, slot: int) -> bool:
        return slot in self._costly or 0 < self._costs.get(slot, 0) <= self._spare[self._owners[slot]]

    def _move(self, slot: int, target: str) -> None:
        for node_id, change in (self._owners[slot], -self._costs[slot]), (target, self._costs[slot]):
            if node_id in self._excess:
                self._excess[node_id] += change
            if slot not in self._costly:
                self._spare[node_id] += change
        self._owners[slot] = target

    def _fits(self, cost: int, source: str, target: str) -> bool:
        """Return whether a move takes neither master past its share."""
        return cost <= min(self._excess[source], -self._excess[target])

    def _narrows_the_gap(self, cost: int, source: str, target: str) -> bool:
        """Return whether a move is needed, and brings the two masters closer. So no slot moves back and forth."""
        is_closer = self._excess[source] > 0 and cost + 1 <= self._excess[source] - self._excess[target]
        return is_closer and (self._is_off(source) or self._is_off(target))

    def _target_of(self, slot: int, last: str) -> str:
        """Return the last target while it has room for an ordinary slot, or else the master that lacks most."""
        if slot not in self._costly and self._costs.get(slot, 0) <= -self._excess[last]:
            return last
        return self._neediest()

    def _neediest(self) -> str:
        return min(self._excess, key=self._excess.__getitem__)

    def _is_off(self, node_id: str) -> bool:
        return abs(self._excess[node_id]) > self._shares[node_id] * self._threshold_percent / 100
