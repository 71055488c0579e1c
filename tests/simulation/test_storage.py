"""Servers start with what their files have promised, whenever a fault has hit them."""

from __future__ import annotations

import pytest

from cluster.simulation.runs import Run, plan_run, run
from cluster.simulation.scenarios import Cluster
from cluster.simulation.storage.plans import STORIES, Plan


@pytest.mark.parametrize("seed", [1, 4, 9])
def test_a_seed_of_the_search_passes(seed: int) -> None:
    assert run(plan_run("storage", seed)).writes


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(len(STORIES)), ids=list(STORIES))
def test_a_story_passes(seed: int) -> None:
    assert run(plan_run("storage-stories", seed)).writes


def test_a_power_cut_at_the_start_of_a_rewrite_leaves_no_gap_between_the_files() -> None:
    run(plan_run("storage-stories", 50))


def test_a_power_cut_brings_back_no_write_of_a_rewrite_that_was_given_up() -> None:
    run(plan_run("storage-stories", 25))


def test_a_flushall_in_the_append_only_file_does_not_replace_a_later_snapshot() -> None:
    words = "flush-all@0 pass=400 save-now@0 kill-all@0 start@0 until-loaded@0 kill-all@0 edit-appendonly@0=0"
    run(Run(0, Cluster(1, 1), Plan("chain", 2, {}, words).faults, 0, storage_world="chain"))


def test_a_replica_that_has_missed_a_flushall_does_not_continue_with_the_empty_snapshot() -> None:
    plan = Plan("chain", 2, {"appendonly": False}, "pass=210 flush-all@0 cut-power@0")
    run(Run(0, Cluster(1, 1), plan.faults, 0, settings=plan.settings, storage_world="chain"))
