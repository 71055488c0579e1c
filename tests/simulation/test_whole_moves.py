"""Whole moves of slots in the simulator. test_random_faults.py runs one seed of each of their scenarios."""

from __future__ import annotations

import pytest

from cluster.simulation.move_stories import STORIES
from cluster.simulation.runs import plan_run, run


@pytest.mark.parametrize("seed", range(len(STORIES)), ids=list(STORIES))
@pytest.mark.slow
def test_a_move_keeps_its_keys_in_the_story(seed: int) -> None:
    run(plan_run("moves-stories", seed))


@pytest.mark.parametrize("seed", [15, 21], ids=["a failover and a move", "two masters claim"])
def test_a_shard_stays_together_when_a_failover_changes_its_slots(seed: int) -> None:
    run(plan_run("moves-once", seed))


@pytest.mark.parametrize("seed", [104, 139], ids=["a power cut at the claim", "a replaced target reads the grant"])
@pytest.mark.slow
def test_a_claim_needs_stored_keys_and_a_present_master(seed: int) -> None:
    run(plan_run("moves-everysec", seed))
