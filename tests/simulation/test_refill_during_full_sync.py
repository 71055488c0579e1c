"""A master restarts after it has sent a full sync, and before its replica has loaded that."""

import pytest

from cluster.simulation.script import Script, perform, run, steps_in
from cluster.simulation.world import World
from cluster.store.replication.history import parse_history


def crash_during_the_load(
    set_up: str, slowness: str, expectation: str, setting: str = "repl-diskless-sync yes"
) -> None:
    """The replica's old data is older than the master's snapshot, and the full sync is newer."""
    steps = f"""
        set appendonly no
        set {setting}
        set repl-backlog-size 16384
        set cluster-node-timeout 15000
        {set_up}
        clients log
        name master0 =m
        name replica-of-m =r
        burst 60 20
        wait 100
        {slowness}
        freeze r
        send m CLIENT KILL TYPE replica
        wait 100
        fill-stream m 60000
        wait 100
        send m SAVE
        burst 60 20
        wait 200
        thaw r
        until r received 8000
        burst 60 20
        wait 300
        kill m
        start m
        {expectation}
    """
    run(Script(1, steps_in(steps), {}))


@pytest.mark.parametrize("set_up", ["cluster 2", "servers 2"])
@pytest.mark.parametrize("slowness", ["load-time r 1000", "slow-disk r 600"])
def test_refill_waits_for_a_replica_that_loads_a_full_sync(set_up: str, slowness: str) -> None:
    crash_during_the_load(set_up, slowness, "expect-log m Refilled 4000")


def test_refill_waits_for_the_writes_that_follow_a_full_sync_from_disk() -> None:
    """That full sync is the master's own snapshot, so only the stream behind it is newer."""
    crash_during_the_load("servers 2", "load-time r 1000", "expect-log m Refilled 4000", "repl-diskless-sync no")


def test_replica_reports_the_received_history_until_a_slow_fsync_makes_it_offer_its_old_data() -> None:
    world = World(1, appendonly=False, repl_backlog_size=16384)
    perform(world, "servers 2")
    master, replica = world.nodes
    for step in (
        "slow-disk node1 12000",
        "freeze node1",
        "send node0 CLIENT KILL TYPE replica",
        "fill-stream node0 60000",
    ):
        perform(world, step)
    for step in ("wait 100", "thaw node1", "until node1 received 8000", "wait 100"):
        perform(world, step)

    def report():
        lines = replica.command("REPLCONF", "REFILL", "STATUS").decode().splitlines()
        fields = dict(line.split(":", 1) for line in lines)
        return fields["loading"], parse_history(fields["replica_history"]).position.offset > 60_000

    assert report() == ("1", True)
    master.kill()
    world.run(6000)
    assert report() == ("0", False)
