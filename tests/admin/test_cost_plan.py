"""The plan of ``rebalance --by``."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.admin.cost_plan import loads_of, plan_by_cost
from cluster.slots.ranges import compress

EQUAL = {"a": 1.0, "b": 1.0}


def test_few_costly_slots_move_instead_of_many_cheap_ones() -> None:
    costs = dict.fromkeys(range(100), 1) | {98: 49, 99: 49}

    assert plan_by_cost({"a": set(range(100)), "b": {100}}, costs, EQUAL, 2) == {("a", "b"): [98, 99]}


def test_the_threshold_leaves_small_differences_alone() -> None:
    slots_of, costs = {"a": {0, 1}, "b": {2}}, {0: 100, 1: 3, 2: 97}

    assert plan_by_cost(slots_of, costs, EQUAL, 5) is None
    assert plan_by_cost(slots_of, costs, EQUAL, 2) == {("a", "b"): [1]}


def test_a_slot_that_costs_more_than_a_share_stays_and_loses_its_neighbours() -> None:
    costs = {0: 1000, 1: 5, 2: 5}

    assert plan_by_cost({"a": {0, 1}, "b": {2}}, costs, EQUAL, 2) == {("a", "b"): [1]}
    assert plan_by_cost({"a": {0}, "b": {1, 2}}, costs, EQUAL, 2) == {}


@given(
    st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 50)), max_size=40),
    st.tuples(st.integers(0, 3), st.integers(0, 3), st.integers(1, 3)),
)
def test_every_master_ends_within_a_slot_of_its_share(slots: list[tuple[str, int]], parts: tuple[int, ...]) -> None:
    weights, costs = dict(zip("abc", parts, strict=True)), {slot: cost for slot, (_, cost) in enumerate(slots)}
    slots_of = {name: {slot for slot, (owner, _) in enumerate(slots) if owner == name} for name in "abc"}
    for (source, target), moved in (plan_by_cost(slots_of, costs, weights, 0.001) or {}).items():
        assert set(moved) <= slots_of[source]
        slots_of[source] -= set(moved)
        slots_of[target] |= set(moved)

    for name, load in loads_of(slots_of, costs).items():
        assert weights[name] or not slots_of[name]
        assert abs(load - sum(costs.values()) * weights[name] / sum(parts)) <= max(costs.values(), default=0) + 1


@pytest.mark.parametrize("weight", [0.0, 1.0])
def test_ordinary_slots_move_in_ranges_with_the_empty_ones_between_them(weight: float) -> None:
    slots_of, weights = {"a": set(range(3000)), "b": set(), "c": set()}, {"a": weight, "b": 1.0, "c": 1.0}

    plan = plan_by_cost(slots_of, {slot: slot * 7 % 5 for slot in range(3000)}, weights, 2)

    assert plan is not None and len(plan) == 2
    assert all(len(slots) > 950 and len(compress(slots)) <= 3 for slots in plan.values())
