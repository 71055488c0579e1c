"""The generator of routines."""

from __future__ import annotations

import pytest

from checks.routines.operated_set import STEPS
from checks.routines.steps import CRASH_KINDS, FAILOVER_BEHAVIORS, SCENARIOS, draw_routine


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_random_routine_starts_what_it_stops(scenario: str) -> None:
    """On real processes, no other step starts them, and a second start or stop is an error."""
    for seed in range(50):
        down: set[int] = set()
        for each in draw_routine(scenario, seed).steps:
            if each.kind == "start":
                assert down >= set(each.nodes)
                down -= set(each.nodes)
            elif each.kind.startswith(("sigterm", "shutdown", "kill", "crash")):
                assert down.isdisjoint(each.nodes)
                down |= set(each.nodes)
        assert not down


def test_the_generator_draws_every_step() -> None:
    drawn = {each.kind for name in SCENARIOS for seed in range(100) for each in draw_routine(name, seed).steps}
    assert drawn == {"wait", *STEPS}


@pytest.mark.parametrize("scenario", ["operator", "operator-sentinels"])
def test_each_behavior_meets_prompt_restarts_changes_of_program_and_several_tasks(scenario: str) -> None:
    routines = [draw_routine(scenario, seed) for seed in range(200)]
    for behavior in FAILOVER_BEHAVIORS:
        own = [routine for routine in routines if routine.failover_behavior == behavior]
        texts = [" ".join(each.kind for each in routine.steps) for routine in own]
        for part in (*(f"{crash} wait start" for crash in CRASH_KINDS), "use-redis", "look-up-roles"):
            assert any(part in text for text in texts), (behavior, part)
