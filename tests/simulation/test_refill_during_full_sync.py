"""A master restarts after it has sent a full sync, and before its replica has loaded that."""

import pytest

from cluster.simulation.script import Script, run, steps_in


def crash_during_the_load(set_up: str, slowness: str, expectation: str, appendonly: str = "no") -> None:
    """The replica's old data is older than the master's snapshot, and the full sync is newer."""
    steps = f"""
        set appendonly {appendonly}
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


def test_master_whose_aof_has_the_data_of_the_full_sync_does_not_wait_for_the_load() -> None:
    crash_during_the_load("servers 2", "load-time r 3000", "wait 1500\nexpect m serving", appendonly="yes")
