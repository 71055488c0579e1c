"""The routines of ``make chaos``. One of them runs on real processes, Hashslot beside redis-server."""

from __future__ import annotations

import pytest

from checks.routine_steps import SCENARIOS, Routine, Shape, draw_routine, step, wait
from checks.routines import compare


@pytest.mark.real_redis
def test_a_cluster_whose_replicas_save_nothing_keeps_its_keys_through_a_stop_of_all_nodes() -> None:
    steps = (wait(400), *(step("shutdown", node) for node in range(6)), step("start", *range(6)))
    persistence = ("aof",) * 3 + ("none",) * 3

    comparison = compare(Routine(SCENARIOS["operator"], Shape(3, 1), persistence, steps))

    assert comparison.keys >= 6
    assert (comparison.lost_only_here, comparison.lost_by_both) == (0, 0), comparison
    assert not comparison.never_settled
    assert not comparison.undecided


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_random_routine_starts_what_it_stops(scenario: str) -> None:
    """On real processes, no other step starts them, and a second start or stop is an error."""
    for seed in range(50):
        down: set[int] = set()
        for each in draw_routine(scenario, seed).steps:
            if each.kind == "start":
                assert down >= set(each.nodes)
                down -= set(each.nodes)
            elif each.kind.startswith(("sigterm", "shutdown", "kill")):
                assert down.isdisjoint(each.nodes)
                down |= set(each.nodes)
        assert not down
