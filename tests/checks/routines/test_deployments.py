"""The generator of deployments."""

from __future__ import annotations

import hashlib

import pytest

from checks.routines.__main__ import describe
from checks.routines.deployed_set import DEPLOYMENT_STEPS
from checks.routines.deployments import DEPLOYMENTS, DURABLE, draw_deployment, stops_race
from checks.routines.operated_set import STEPS
from checks.routines.steps import Shape

COUNTED = [draw_deployment("deployment", seed) for seed in range(150)]


@pytest.mark.parametrize("scenario", DEPLOYMENTS)
def test_a_deployment_starts_what_it_stops_and_resumes_its_clients(scenario: str) -> None:
    for seed in range(300):
        down, exiting, is_paused = set(), False, False
        for each in draw_deployment(scenario, seed).steps:
            if each.kind in ("kill", "kill-at-once", "shutdown-nosave", "stop-with-timeout"):
                assert down.isdisjoint(each.nodes)
                down |= set(each.nodes)
            elif each.kind in ("start", "launch"):
                assert down >= set(each.nodes) and not exiting
                down -= set(each.nodes)
            exiting = {"stop-with-timeout": True, "await-exit": False}.get(each.kind, exiting)
            is_paused = {"pause-clients": True, "resume-clients": False}.get(each.kind, is_paused)
        assert not down and not is_paused


def test_the_counted_deployments_draw_every_step_and_setup() -> None:
    drawn = {each.kind for seed in range(300) for each in draw_deployment("deployment", seed).steps}
    assert drawn - STEPS.keys() == {"wait", "slow-down-saves", *(DEPLOYMENT_STEPS.keys() - STEPS.keys())}
    assert any(routine.has_fixed_replicaof and routine.has("sentinel-failover") for routine in COUNTED)
    assert {routine.scenario.is_cluster for routine in COUNTED if routine.shares_directory} == {True, False}
    assert len({(routine.persistence[0], routine.persistence[-1]) for routine in COUNTED}) == 9


def test_a_durable_deployment_keeps_the_assumptions_of_the_guarantee() -> None:
    for routine in (draw_deployment(DURABLE, seed) for seed in range(50)):
        assert routine.persistence == ("synced-aof",) * 3
        assert not routine.shares_directory and not routine.has("use-copy")


def test_the_seeds_that_checks_md_counts_keep_their_routines() -> None:
    """After a deliberate change of the generator, measure the tables again, and then renew the digest."""
    assert hashlib.sha256("".join(map(describe, COUNTED)).encode()).hexdigest()[:16] == "09967a454111fda0"


def test_only_sigterms_without_a_gap_race() -> None:
    routine = COUNTED[45]  # Steps 4, 6 and 8 have gaps, and 19 to 22 have none.
    assert [number for number in range(len(routine.steps)) if stops_race(routine, number)] == [19, 20, 21]


def test_a_lean_shape_has_replicas_only_in_its_first_shard() -> None:
    assert Shape(3, 2, is_lean=True).shards() == [[0, 3, 4], [1], [2]]
    assert Shape(3, 2).shards() == [[0, 3, 6], [1, 4, 7], [2, 5, 8]]
