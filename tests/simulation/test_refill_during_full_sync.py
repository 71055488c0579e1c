"""A master restarts after it has sent a full sync, and before its replica has loaded that."""

import pytest

from cluster.simulation.script import Script, run, steps_in


@pytest.mark.parametrize("set_up", ["cluster 2", "servers 2"])
@pytest.mark.parametrize("slowness", ["load-time r 600", "slow-disk r 600"])
def test_refill_waits_for_a_replica_that_loads_a_full_sync(set_up: str, slowness: str) -> None:
    """The replica's old data is older than the master's snapshot, and the full sync is newer."""
    steps = f"""
        set appendonly no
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
        fill-stream m 60000
        wait 100
        send m SAVE
        burst 60 20
        wait 200
        thaw r
        until r received 8000
        wait 50
        kill m
        start m
        wait 3000
        expect-log m Refilled
    """
    run(Script(1, steps_in(steps), {}))
