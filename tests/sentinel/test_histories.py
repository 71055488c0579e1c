"""The choice between replicas whose offsets belong to different replication histories."""

from __future__ import annotations

import pytest

from cluster.sentinel import failover, info
from cluster.simulation.machines.sentinel import MASTER
from cluster.simulation.script import perform
from tests.sentinel.scenarios import KEY, alone, break_link, started, write

OLD, NEW, NEWEST = "a" * 40, "b" * 40, "c" * 40
STALE = f"slave_repl_offset:900,replica_history:{OLD}:900:900 {OLD}:900:900"
CURRENT = f"slave_repl_offset:50,replica_history:{NEW}:50:50 {NEW}:50:50 {OLD}:950:950"
LATEST = f"slave_repl_offset:9,replica_history:{NEWEST}:9:9 {NEWEST}:9:9 {NEW}:60:60 {OLD}:950:950"
DIVERGED = f"slave_repl_offset:50,replica_history:{NEW}:50:50 {NEW}:50:50 {OLD}:800:800"
PREFERRED = ",slave_priority:1"


def chosen(*answers: str) -> int:
    """Return the index of the replica that is promoted. Each answer has the fields of a replica's INFO."""
    ctx = alone(*(f"known-replica {MASTER} 10.0.1.{index} 6379" for index in range(len(answers)))).ctx
    master = ctx.state.masters[MASTER]
    replicas = list(master.replicas.values())
    for replica, answer in zip(replicas, answers, strict=True):
        info.receive(ctx, replica, f"role:slave,master_link_status:down,{answer}".replace(",", "\r\n").encode())
    best = failover.select_replica(ctx, master, is_manual=True)
    assert best is not None
    return replicas.index(best)


@pytest.mark.parametrize(
    ("answers", "winner"),
    [
        pytest.param([STALE, CURRENT], 1, id="proof"),
        pytest.param([CURRENT, STALE + PREFERRED], 1, id="priority"),
        pytest.param([CURRENT, STALE + PREFERRED, "slave_repl_offset:800" + PREFERRED], 1, id="proof of another rank"),
        pytest.param([CURRENT + ",replica_failed_command:x", STALE], 1, id="missed command"),
        pytest.param([DIVERGED, STALE], 1, id="diverged"),
        pytest.param([CURRENT, "slave_repl_offset:900"], 1, id="Redis"),
        pytest.param([STALE, CURRENT, "slave_repl_offset:800"], 1, id="older replica without history"),
        pytest.param([STALE, CURRENT, LATEST], 2, id="two restarts"),
        pytest.param([CURRENT + " damaged", STALE], 1, id="invalid"),
    ],
)
def test_proof_ranks_between_priority_and_offset(answers: list[str], winner: int) -> None:
    assert chosen(*answers) == winner


@pytest.mark.parametrize(
    ("first", "second", "winner"),
    [
        pytest.param("persistence_level:65535", "persistence_level:2", 1, id="AOF"),
        pytest.param("persistence_level:65535,slave_repl_offset:9", "persistence_level:2", 0, id="more data"),
        pytest.param("persistence_level:65535", "", 1, id="Redis may save"),
        pytest.param("", "persistence_level:3604", 1, id="Redis may save nothing"),
    ],
)
def test_persistence_ranks_between_offset_and_run_id(first: str, second: str, winner: int) -> None:
    assert chosen(f"run_id:{OLD},{first}", f"run_id:{NEW},{second}") == winner


@pytest.mark.slow
def test_a_replica_that_missed_a_restart_of_the_master_is_not_promoted() -> None:
    world = started(1, sentinels=1, appendonly=True, down_after_milliseconds=2000)
    master, stale, current = world.nodes
    perform(world, f"send node0 SET long {'x' * 50_000}; wait 50")
    break_link(world, 1)
    write(master)
    perform(world, "wait 1200; kill node0; wait 300; start node0")
    world.run_until(lambda: current.replication.state.link_up, 15_000)
    write(master)
    world.run(50)
    assert stale.replication.state.master_repl_offset > current.replication.state.master_repl_offset

    perform(world, "kill node0; expect node2 master 8000")

    assert current.command("GET", KEY) == b"xxx"


@pytest.mark.slow
def test_only_a_monitored_replica_reports_its_history() -> None:
    world = started(1, nodes=2, sentinels=1)

    def reports() -> list[bool]:
        return ["replica_history:" in str(node.command("INFO")) for node in world.nodes]

    assert reports() == [False, True]
    perform(world, "kill sentinels; wait 100")
    assert reports() == [False, False]
