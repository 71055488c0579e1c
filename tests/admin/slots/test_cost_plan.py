"""The plan of ``rebalance --by``."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.admin.slots.cost_plan import loads_of, plan_by_cost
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


@pytest.mark.parametrize("hot_slots", [{0}, {0, 1}])
def test_the_other_masters_share_what_the_hot_slots_leave(hot_slots: set[int]) -> None:
    slots_of = {"a": set(range(200)), "b": set(range(200, 600)), "c": {600}, "d": {601}}
    costs = dict.fromkeys(range(602), 1) | dict.fromkeys(hot_slots, 10_000)

    move(slots_of, plan_by_cost(slots_of, costs, dict.fromkeys("abcd", 1.0), 2))

    loads = sorted(loads_of(slots_of, costs).values())
    others = loads[: -len(hot_slots)]
    assert slots_of["a"] >= {0} and loads[-1] <= 10_001 and max(others) - min(others) <= 1


def move(slots_of: dict[str, set[int]], plan: dict[tuple[str, str], list[int]] | None) -> None:
    for (source, target), moved in (plan or {}).items():
        slots_of[source] -= set(moved)
        slots_of[target] |= set(moved)


@pytest.mark.parametrize(
    ("large", "weights", "fewest"),
    [
        pytest.param([5000], (1, 1, 1, 0), 100, id="one slot above a share"),
        pytest.param([290], (1, 1, 1, 0), 100, id="one slot just below a share"),
        pytest.param([60], (1, 1, 1, 0), 160, id="a slot that others can offset"),
        pytest.param([5000] * 4, (1, 1, 1, 0), 100, id="more large slots than masters"),
        pytest.param([5000] * 2, (1, 1, 1, 1), 75, id="a new master gets a large slot"),
        pytest.param([5000], (0, 1, 1, 0), 150, id="the owner has weight 0"),
    ],
)
def test_large_slots_leave_each_master_half_of_its_share_of_the_small_ones(
    large: list[int], weights: tuple[int, ...], fewest: int
) -> None:
    small, by_id = dict.fromkeys(range(600), 1), dict(zip("abcd", weights, strict=True))
    costs = small | dict(enumerate(large, start=600))
    slots_of = {"a": costs.keys() - range(200, 600), "b": set(range(200, 400)), "c": set(range(400, 600)), "d": set()}

    move(slots_of, plan_by_cost(slots_of, costs, by_id, 2, least_share=0.5))

    loads = [load for name, load in loads_of(slots_of, small).items() if by_id[name]]
    assert min(loads) == pytest.approx(fewest, abs=2)
    assert not plan_by_cost(slots_of, costs, by_id, 2, least_share=0.5), "a second run moves slots"


@pytest.mark.parametrize("large", [290, 5000])
def test_the_other_masters_evenly_share_what_a_large_slot_displaces(large: int) -> None:
    costs = dict.fromkeys(range(600), 1) | {600: large}
    slots_of = {"a": {*range(200), 600}, "b": set(range(200, 400)), "c": set(range(400, 600))}

    move(slots_of, plan_by_cost(slots_of, costs, dict.fromkeys("abc", 1.0), 2, least_share=0.5))

    assert loads_of(slots_of, costs) == {"a": large + 100, "b": 250, "c": 250}


def test_least_share_adds_nothing_to_a_master_that_already_has_only_a_large_slot() -> None:
    costs = dict.fromkeys(range(600), 1) | {600: 5000}
    slots_of = {"a": {600}, "b": set(range(600)), "c": set()}

    plan = plan_by_cost(slots_of, costs, dict.fromkeys("abc", 1.0), 2, least_share=0.5)

    assert plan == {("b", "c"): list(range(300))}


@given(
    st.lists(st.tuples(st.sampled_from("abc"), st.sampled_from([0, 1, 2, 3, 5000])), max_size=60),
    st.tuples(st.integers(0, 3), st.integers(0, 3), st.integers(1, 3)),
)
def test_least_share_still_empties_the_masters_of_weight_zero(
    slots: list[tuple[str, int]], parts: tuple[int, ...]
) -> None:
    weights, costs = dict(zip("abc", parts, strict=True)), {slot: cost for slot, (_, cost) in enumerate(slots)}
    slots_of = {name: {slot for slot, (owner, _) in enumerate(slots) if owner == name} for name in "abc"}

    move(slots_of, plan_by_cost(slots_of, costs, weights, 2, least_share=0.5))

    assert not any(slots_of[name] for name in "abc" if not weights[name])
