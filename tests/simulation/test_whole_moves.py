"""Whole moves of slots in the simulator. test_random_faults.py runs one seed of each of their scenarios."""

from __future__ import annotations

import attrs
import pytest

from cluster.simulation.moves.stories import STORIES
from cluster.simulation.runs import plan_run, run


@pytest.mark.parametrize("seed", range(len(STORIES)), ids=list(STORIES))
@pytest.mark.slow
def test_a_move_keeps_its_keys_in_the_story(seed: int) -> None:
    run(plan_run("moves-stories", seed))


def test_a_shard_stays_together_when_both_of_its_masters_take_a_new_epoch() -> None:
    story = plan_run("moves-stories", list(STORIES).index("the target is replaced just before its claim"))
    run(attrs.evolve(story, seed=64, load_ms=plan_run("moves-stories", 64).load_ms))


@pytest.mark.slow
def test_a_successor_claims_no_slots_of_its_former_master_while_their_epochs_are_equal() -> None:
    run(plan_run("moves-plain", 11431))


@pytest.mark.slow
def test_a_replaced_durable_source_takes_no_epoch_on_late_acknowledgements() -> None:
    run(plan_run("moves-once", 12452))
