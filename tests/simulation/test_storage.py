"""Servers start with what their files have promised, whenever a fault has hit them."""

from __future__ import annotations

import pytest

from cluster.simulation.runs import plan_run, run
from cluster.simulation.storage.plans import STORIES


@pytest.mark.parametrize("seed", [1, 4, 9])
def test_a_seed_of_the_search_passes(seed: int) -> None:
    assert run(plan_run("storage", seed)).writes


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(len(STORIES)), ids=list(STORIES))
def test_a_story_passes(seed: int) -> None:
    assert run(plan_run("storage-stories", seed)).writes
