"""The scenario ``durable-dense``, its judge of the promise, and the limit of events."""

from __future__ import annotations

import pytest

from cluster.simulation.__main__ import main
from cluster.simulation.clients.keys import entry, log_key
from cluster.simulation.clients.kinds import keys_of
from cluster.simulation.durable.clients import BUSY_SLOTS
from cluster.simulation.durable.dense_world import DenseWorld
from cluster.simulation.faults import Fault, inject
from cluster.simulation.runs import Run, plan_run, run
from cluster.simulation.scenarios import Cluster


def shard(*faults: Fault, **settings: int | bool | str) -> Run:
    """Return a run of one durable shard of three nodes."""
    settings = {"durable_writes": "yes", "appendfsync": "always", "cluster_blacklist_ttl": 1} | settings
    return Run(1, Cluster(1, 2), faults, 500, 0, settings, modes=("yes",))


@pytest.mark.parametrize("seed", [2, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (1, 3))])
def test_durable_shards_survive_dense_faults(seed: int) -> None:
    run(plan_run("durable-dense", seed))


@pytest.mark.parametrize(
    ("faults", "appendfsync", "ends"),
    [
        ([Fault(0, "cut-power", (0, 1, 2))], "always", False),
        ([Fault(0, "cut-power", (0,))], "everysec", False),
        ([Fault(0, "cut-power", (0, 1))], "everysec", True),
        ([Fault(0, "set-durable-writes", (1,), 0)], "always", False),
        ([Fault(0, "set-durable-writes", (0,), 0)], "always", True),
    ],
)
def test_the_promise_ends_only_where_the_manual_says(faults: list[Fault], appendfsync: str, ends: bool) -> None:
    trace: list[str] = []
    run(shard(*faults, appendfsync=appendfsync), trace.append)
    assert any("PROMISE ends" in line for line in trace) == ends


@pytest.mark.parametrize("is_promised", [False, True])
def test_a_write_that_a_master_loses_fails_the_run_with_and_without_the_promise(is_promised: bool) -> None:
    world = shard().create(None)
    assert isinstance(world, DenseWorld)
    orders = [Fault(0, "set-durable-writes", (0,), 0), Fault(200, "set-durable-writes", (0,), int(is_promised))]
    inject(world, orders, 1000)
    assert world.teams[0].is_promised == is_promised
    for slot in BUSY_SLOTS:
        world.nodes[0].command("DEL", *keys_of(slot))
    with pytest.raises(AssertionError, match="clients know"):
        world.run(500)


def test_a_log_with_a_gap_fails_the_run() -> None:
    world = shard().create(None)
    assert isinstance(world, DenseWorld)
    world.run_until(lambda: len(world.history.shown[0]) > 1, 5000)
    world.nodes[0].command("SET", log_key(0), entry(world.history.shown[0][1]))
    with pytest.raises(AssertionError, match="after a gap"):
        world.history.check_end()


def test_keys_that_return_after_flushall_fail_the_run() -> None:
    world = shard().create(None)
    assert isinstance(world, DenseWorld)
    world.run_until(lambda: bool(world.history.shown[0]), 5000)
    world.history.is_writing, first = False, world.history.shown[0][0]
    inject(world, [Fault(0, "flush-shard", (0,))], 100)
    world.nodes[0].command("SET", log_key(0), entry(first))
    with pytest.raises(AssertionError, match="were deleted"):
        world.history.check_end()


def test_an_endless_loop_fails_at_the_limit_of_events() -> None:
    world = shard().create(None)

    def again() -> None:
        world.scheduler.after(0, again)

    again()
    with pytest.raises(AssertionError, match="events"):
        world.run(1)


def test_jobs_name_every_seed_that_fails(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    def plan(_scenario: str, seed: int, **_options: object) -> Run:
        return shard(*[Fault(0, "kill-all", (0, 1, 2)), Fault(0, "expect-service")] * (seed != 1))

    monkeypatch.setattr("cluster.simulation.__main__.plan_run", plan)
    assert main(["0", "3", "--jobs", "1"]) == 1
    *failures, summary = capsys.readouterr().out.splitlines()
    assert [line.partition(",")[0] for line in failures] == ["seed 0", "seed 2"]
    assert summary == "3 seeds, 2 failed"


def test_a_replica_that_missed_the_end_of_its_shard_joins_the_next_one() -> None:
    """Both shards are in term 1, and share a stream. So the marks of the second look like those of the first."""
    faults = [Fault(0, "forget", (0, 2)), Fault(50, "set-durable-writes", (0,), 0)]
    world = shard(cluster_require_full_coverage=False).create(None)
    assert isinstance(world, DenseWorld)
    world.history.is_writing = False
    master, _, replica = world.durable_nodes
    inject(world, faults, 100)
    ended_id = master.shard.charter.shard_id
    inject(world, [Fault(0, "set-durable-writes", (0,), 1), Fault(100, "meet", (0,), 2)], 400)
    world.run_until(lambda: replica.shard.my_id in master.shard.charter.members, 5000)
    world.run_until(lambda: replica.shard.charter == master.shard.charter, 2000)
    assert master.shard.charter.shard_id != ended_id


def test_a_member_that_was_reset_keeps_no_data_of_its_shard_when_it_joins_again() -> None:
    """Otherwise the operator would take a further member away, and send no TAKEOVER."""
    world = shard().create(None)
    assert isinstance(world, DenseWorld)
    master, other, replica = world.durable_nodes
    inject(world, [Fault(0, "reset-soft", (2,))], 50)

    replica.inside(lambda: replica.shard.join(master.shard.charter))

    assert world.team_of(master).keepers(master.shard.charter) == [master, other]
