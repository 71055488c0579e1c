"""Whole moves of slots in the simulator. test_random_faults.py runs one seed of each of their scenarios."""

from __future__ import annotations

import attrs
import pytest

from cluster.simulation.faults import Fault, inject
from cluster.simulation.moves.faults import STATES
from cluster.simulation.moves.stories import SAVE_POINTS, STORIES, SYNCED
from cluster.simulation.runs import Run, plan_run, run
from cluster.simulation.scenarios import Cluster
from cluster.slots.exports import State as Export
from cluster.slots.imports import State as Import

QUICK = "the source returns from its old snapshot before the target has answered"


def story(name: str) -> Run:
    return plan_run("moves-stories", list(STORIES).index(name))


@pytest.mark.parametrize("name", [pytest.param(name, marks=[pytest.mark.slow] * (name != QUICK)) for name in STORIES])
def test_a_move_keeps_its_keys_in_the_story(name: str) -> None:
    run(story(name))


def test_a_shard_stays_together_when_both_of_its_masters_take_a_new_epoch() -> None:
    run(attrs.evolve(story("the target is replaced just before its claim"), seed=64))


def test_seeds_of_moves_draw_the_defaults_most_often() -> None:
    drawn = [plan_run("moves-plain", seed).settings for seed in range(200)]
    for name in ("save", "cluster_require_full_coverage", "cluster_allow_replica_migration", "maxmemory", "followers"):
        assert 0 < sum(name in settings for settings in drawn) < len(drawn) / 2, name
    assert sum(not settings["appendonly"] for settings in drawn) > len(drawn) / 2


@pytest.mark.release
def test_a_successor_claims_no_slots_of_its_former_master_while_their_epochs_are_equal() -> None:
    faults = (
        Fault(0, "skew-links", (), 300),
        Fault(0, "reshard", (2,), 5600),
        Fault(0, "await-target", (), STATES.index(Export.GRANTED)),
        *(Fault(0, kind, (0,)) for kind in ("cut-power", "start")),
        Fault(0, "await-source", (), STATES.index(Import.CATCHING_UP)),
        Fault(0, "partition", (0,)),
        Fault(669, "reshard", (1,), 2800),
    )
    run(Run(11431, Cluster(3, 1), faults, 2000, 200, SYNCED, modes=("no", "no", "no"), has_moves=True))


@pytest.mark.release
def test_a_replaced_durable_source_takes_no_epoch_on_late_acknowledgements() -> None:
    faults = (
        Fault(0, "reshard", (2,), 2800),
        Fault(0, "await-source", (), STATES.index(Export.PAUSED)),
        Fault(0, "partition", (0,)),
        Fault(2500, "mend"),
        Fault(2500, "expect-moved", (), 8000),
    )
    run(Run(12452, Cluster(3, 2), faults, 0, 0, SYNCED, modes=("yes", "no", "no"), has_moves=True))


@pytest.mark.slow
def test_the_nodes_of_a_drained_ordinary_shard_do_not_join_a_durable_one() -> None:
    """They would raise its majority, and the shard would stop when the operator turns them off."""
    plan = Run(0, Cluster(2, 2), (), 0, 0, SYNCED, modes=("no", "yes"), has_moves=True)
    world = plan.create(None)

    inject(world, (Fault(0, "drain", (1,), 0), Fault(0, "expect-moved", (), 3000)), 500)

    assert [node.state.myself.shard_master.node_id for node in world.nodes[::2]] == [world.nodes[0].node_id] * 3


@pytest.mark.slow
def test_a_source_without_a_synced_file_knows_its_grant_after_a_power_cut() -> None:
    """Otherwise the target's claim deletes the keys only in memory, and they return at the next start."""
    faults = (
        Fault(0, "reshard", (1,), 0),
        Fault(0, "await-source", (), STATES.index(Export.GRANTED)),
        *(Fault(0, kind, (0, 1)) for kind in ("cut-power", "start")),
        Fault(500, "crash", (0,), 1),
    )
    run(Run(0, Cluster(3, 1), faults, 600, 0, SAVE_POINTS, modes=("no", "no", "no"), has_moves=True))


@pytest.mark.slow
def test_a_target_that_has_lost_the_keys_of_its_claim_does_not_pass_the_slots_on() -> None:
    """The source would find the slots at a third node, and delete the only copy of their keys."""
    faults = (
        Fault(300, "reshard", (1,), 0),
        Fault(300, "await-target", (), STATES.index(Import.CONFIRMING)),
        Fault(300, "cut-link", (0, 1)),
        *(Fault(300, kind, (0,)) for kind in ("cut-power", "start")),  # The target is node 0 now.
        Fault(400, "reshard", (2,), 0),
    )
    run(Run(0, Cluster(3, 0), faults, 1000, 0, SAVE_POINTS, modes=("no", "no", "no"), has_moves=True))
