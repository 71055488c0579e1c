"""A master that restarts without its data, and replicas that still have it."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from cluster.replication.effects import SaveReplacedData
from cluster.replication.empty_master import OFFER_MS, PROTECTION_MS, YIELD_MS, YOUNG_MS
from cluster.simulation.sentinel.world import SentinelWorld
from tests.sentinel.stories import LIMIT_MS, PORT, cut, discovered, is_master, names, settle
from tests.support.replication import follow, in_step
from tests.support.servers import OurNode
from tests.support.waiting import eventually


def cache(*, servers: int = 3, replicas_log: bool = False) -> SentinelWorld:
    """Return a master that saves nothing and has one write, and its replicas, with their Sentinels."""
    world = SentinelWorld(
        1, servers, appendonly=False, save="", min_replicas_to_write=0, down_after_milliseconds=30_000
    )
    for replica in world.nodes[1:]:
        replica.settings.appendonly = replicas_log
    for machine in world.hosts():
        machine.start()
    world.observe()
    discovered(world).run_until(world.history.copies_are_equal, LIMIT_MS)
    assert world.history.write(world.nodes[0], 0)
    world.run(100)
    return world


def restart(world: SentinelWorld, *indexes: int) -> None:
    for index in indexes:
        world.nodes[index].kill()
    world.run(300)
    for index in indexes:
        world.nodes[index].start()


def have_data(world: SentinelWorld) -> list[bool]:
    return [1 in node.data.writes.get(0, ()) for node in world.nodes]


def test_a_replica_takes_over_and_the_empty_master_follows_it_at_once() -> None:
    world = cache()
    restart(world, 0)

    world.run_until(lambda: not is_master(world.nodes[0]), 3000)

    settle(world)
    world.run_until(world.history.copies_are_equal, LIMIT_MS)
    assert have_data(world) == [True, True, True]


def test_a_replica_that_has_copied_the_empty_master_is_not_promoted() -> None:
    world = cache()
    master, keeper, emptied = world.nodes
    emptied.settings.replica_priority = 1
    cut(world, master, keeper)
    restart(world, 0, 2)
    world.run_until(lambda: emptied.replication.state.link_up, 15_000)
    world.mend_network()
    keeper.replication_adapter.perform(keeper.replication.link_lost(keeper.now_ms))

    world.run_until(lambda: not is_master(master), 15_000)

    assert is_master(keeper)


def without_failovers(world: SentinelWorld) -> SentinelWorld:
    """Leave one Sentinel, which listens on the servers but wins no election."""
    for sentinel in world.sentinels[1:]:
        sentinel.kill()
    return world


def test_a_master_that_no_sentinel_replaces_serves_again() -> None:
    world = without_failovers(cache(servers=2))
    restart(world, 0)
    world.run(YIELD_MS)
    assert world.nodes[0].refuses_writes() == b"READONLY"
    assert have_data(world) == [False, True]

    world.run_until(world.history.copies_are_equal, OFFER_MS + 10_000)

    assert not world.nodes[0].refuses_writes()


def test_replicaof_with_the_same_address_ends_the_wait() -> None:
    world = without_failovers(cache(servers=2))
    restart(world, 0)
    world.run(2000)

    world.nodes[1].replication.confirm_master()

    world.run_until(world.history.copies_are_equal, OFFER_MS + 10_000)
    assert have_data(world) == [False, False]


def test_a_master_that_has_yielded_saves_the_keys_that_it_has_accepted() -> None:
    world = without_failovers(cache(servers=2))
    master, replica = world.nodes
    world.network.rejected[replica.ip, master.ip] = True
    restart(world, 0)
    world.run(100)
    assert world.history.write(master, 0)
    world.mend_network()
    world.run_until(lambda: master.replication.state.is_yielding, 3000)

    assert SaveReplacedData() in master.replication.set_master(replica.ip, PORT, master.now_ms)


def test_a_replica_that_may_not_be_promoted_does_not_stop_the_master() -> None:
    world = cache(servers=2)
    world.nodes[1].settings.replica_priority = 0
    restart(world, 0)

    world.run_until(world.history.copies_are_equal, 10_000)

    assert not any("+sdown" in names(sentinel) for sentinel in world.sentinels)


def test_a_master_that_has_served_clients_for_a_while_keeps_its_role() -> None:
    world = cache(servers=2)
    master, replica = world.nodes
    world.network.rejected[replica.ip, master.ip] = True
    restart(world, 0)
    world.run(100)
    assert world.history.write(master, 0)
    world.run(YOUNG_MS)
    world.mend_network()

    world.run_until(world.history.copies_are_equal, 10_000)

    assert is_master(master)
    master.replication.guard.cron(master.now_ms + PROTECTION_MS)
    assert not master.replication.state.started_empty


def test_the_first_master_of_a_set_serves_its_own_replica_that_has_forgotten_its_history() -> None:
    """An append-only file has keys, but no replication id."""
    world = cache(servers=2, replicas_log=True)
    master, replica = world.nodes
    assert master.replication.state.started_empty
    restart(world, 1)
    world.network.rejected[replica.ip, master.ip] = True
    world.run(1500)  # The Sentinels connect.
    assert replica.data.writes
    world.mend_network()

    world.run_until(world.history.copies_are_equal, 10_000)

    assert is_master(master)


@pytest.mark.slow
def test_without_sentinels_the_replica_saves_its_data_and_copies_the_master() -> None:
    directives = {"save": "", "repl_diskless_sync_delay": 0}
    with OurNode(**directives) as master, OurNode(**directives) as replica:
        replica.call("SET", "own", "1")
        follow(replica, master)  # The order replaces the data without a file.
        master.call("SET", "key", "value")
        in_step(master, replica)
        copy = Path(replica.directory, "replaced-dump.rdb")
        assert not copy.exists()

        master.restart()
        eventually(lambda: replica.call("DBSIZE") == 0)

        master.stop()
        os.replace(copy, Path(master.directory, "dump.rdb"))
        master.start()
        assert master.call("GET", "key") == b"value"
