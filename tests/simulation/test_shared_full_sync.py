"""Three replicas share one snapshot. The tests count full syncs, because a second attempt would hide a failed first."""

from __future__ import annotations

import random

import pytest

from cluster.simulation.clients.connection import Reply
from cluster.simulation.machines.node import PORT
from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.support.replay import complete_state

pytestmark = pytest.mark.ci


@pytest.mark.parametrize("dropped", [None, 0, 2])
@pytest.mark.parametrize("is_diskless", [True, False])
def test_the_other_replicas_need_one_attempt(is_diskless: bool, dropped: int | None) -> None:
    world = World(1, appendonly=False, repl_diskless_sync=is_diskless, repl_diskless_sync_delay=1)
    world.start_servers(1)
    (master,) = world.nodes
    master.child_ms = 600
    for database in (3, 0, 9):
        master.command("SELECT", database)
        master.command("SET", "large", random.Random(database).randbytes(70_000), "EX", 1000, wait_ms=100)
    replicas = [world.new_node(repl_diskless_load=load) for load in ("disabled", "swapdb", "on-empty-db")]
    for replica in replicas:
        replica.start()
    world.run_until(lambda: all(replica.is_ready for replica in replicas))
    for replica in replicas:
        replica.command("REPLICAOF", master.ip, PORT)
    world.run_until(lambda: master.has_logged("Starting BGSAVE for SYNC"))
    master.command("INCR", "counter")
    world.run(100)
    assert not any(replica.replication.state.link_up for replica in replicas)

    if dropped is not None:
        replicas.pop(dropped).kill()
    master.command("INCR", "counter")

    assert master.command("WAIT", len(replicas), 3000, wait_ms=3100) == len(replicas)
    assert {b"sync_full:3", b"sync_partial_ok:0", b"total_forks:1"} <= set(master.command("INFO", "stats").split())
    for replica in replicas:
        assert complete_state(replica.server) == complete_state(master.server)


def test_flushall_starts_no_full_sync_inside_the_command() -> None:
    """FLUSHALL kills the BGSAVE for whose end a replica waits. The stream does not have the FLUSHALL yet."""
    world = World(0, save="3600 1", appendonly=False)
    perform(world, "servers 2; child-time node0 5000; kill node1; erase node1; send node0 BGSAVE")
    perform(world, "child-time node0 20; start node1")
    master, replica = world.nodes
    world.run_until(lambda: b"state=wait_bgsave" in master.command("INFO", "replication"))
    replies: list[Reply] = []

    master.request([["MULTI"], ["FLUSHALL"], ["INFO", "persistence"], ["INCR", "n"], ["EXEC"]], replies.extend)
    world.check()

    assert b"rdb_bgsave_in_progress:0" in replies[-1][1]
    assert replica.command("GET", "n") == b"1"
