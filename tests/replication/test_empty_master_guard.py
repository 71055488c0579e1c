"""A master that restarts without its data, and replicas that still have it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest

from cluster.errors import CommandError
from cluster.replication.empty_master_guard import (
    NO_QUORUM,
    OFFER_MS,
    PROTECTION_MS,
    QUORUM_MS,
    RECONNECT_MS,
    SENTINELS_MS,
    YIELD_MS,
)
from cluster.simulation.machines.node import DIR, PORT, Node
from cluster.simulation.world import World
from tests.replication import fakes
from tests.sentinel.scenarios import (
    CACHE,
    HOST,
    KEY,
    LIMIT_MS,
    copies_are_equal,
    cut,
    events,
    is_master,
    names,
    settle,
    started,
    write,
)
from tests.support.replication import follow, in_sync
from tests.support.servers import OurNode
from tests.support.waiting import eventually


def cache(**options: Any) -> World:
    """Return a master that saves nothing and has one write, and its replica, with a Sentinel."""
    return started(1, **{"nodes": 2, "sentinels": 1, "down_after_milliseconds": 30_000} | CACHE | options)


def without_failovers() -> World:
    """Return the same with a Sentinel that listens on the servers, but never reaches its quorum."""
    return cache(quorum=2)


def restart(world: World, *indexes: int) -> None:
    for index in indexes:
        world.nodes[index].kill()
    world.run(300)
    for index in indexes:
        world.nodes[index].start()


def let_pass(server: Node, duration_ms: int) -> None:
    """Let time pass for one server alone. That is cheaper than to simulate it."""
    server.clock_offset_ms += duration_ms
    server.process.run_now()


def have_data(world: World) -> list[bool]:
    return [node.server.keyspace.databases[0].peek(KEY.encode()) is not None for node in world.nodes]


@pytest.mark.ci
def test_a_replica_takes_over_and_the_empty_master_follows_it_at_once() -> None:
    world = cache(nodes=3, sentinels=3)
    restart(world, 0)

    world.run_until(lambda: not is_master(world.nodes[0]), 3000)

    settle(world)
    world.run_until(lambda: copies_are_equal(world), LIMIT_MS)
    assert have_data(world) == [True, True, True]


@pytest.mark.ci
def test_a_replica_that_has_copied_the_empty_master_is_not_promoted() -> None:
    world = cache(nodes=3, priorities=[100, 1])
    master, keeper, emptied = world.nodes
    cut(world, master, keeper)
    restart(world, 0, 2)
    world.run_until(lambda: emptied.replication.state.link_up, 15_000)
    world.repair_network()

    world.run_until(lambda: not is_master(master), 15_000)

    assert is_master(keeper)


@pytest.mark.ci
def test_a_master_that_has_yielded_is_not_promoted_before_it_has_the_data() -> None:
    world = cache(down_after_milliseconds=1000, failover_timeout=30_000)
    master, replica = world.nodes
    cut(world, master, replica)
    restart(world, 0)
    master.command("SET", "accepted", "value")
    replica.child_ms = 60_000  # Its snapshot does not arrive.
    world.repair_network()
    world.run_until(lambda: not is_master(master), 15_000)
    world.run(1500)

    replica.stop()
    world.run(4000)

    assert not is_master(master) and "+odown" in names(world.sentinels[0], since_ms=world.now_ms - 4000)
    replica.resume()
    assert have_data(world) == [False, True]


@pytest.mark.ci
def test_a_master_that_no_sentinel_replaces_serves_again() -> None:
    world = without_failovers()
    restart(world, 0)
    world.run_until(lambda: world.nodes[0].replication.state.is_yielding, 3000)
    world.run(2500)  # The Sentinel notices it.
    let_pass(world.nodes[0], YIELD_MS - 4500)
    world.run(2000)
    with pytest.raises(CommandError, match="READONLY"):
        world.nodes[0].command("DEL", "key")
    assert have_data(world) == [False, True]

    world.run_until(lambda: copies_are_equal(world), OFFER_MS + 10_000)

    write(world.nodes[0])


@pytest.mark.ci
def test_replicaof_with_the_same_address_ends_the_wait() -> None:
    world = without_failovers()
    restart(world, 0)
    world.run_until(lambda: world.nodes[0].replication.state.is_yielding, 3000)

    world.nodes[1].command("REPLICAOF", HOST, PORT)

    world.run_until(lambda: copies_are_equal(world), OFFER_MS + 10_000)
    assert have_data(world) == [False, False]


@pytest.mark.ci
def test_a_master_that_has_yielded_saves_the_keys_that_it_has_accepted() -> None:
    world = without_failovers()
    master, replica = world.nodes
    world.network.rejected[replica.ip, master.ip] = True
    restart(world, 0)
    master.command("SET", "accepted", "value")
    world.repair_network()
    world.run_until(lambda: master.replication.state.is_yielding, 3000)

    master.command("REPLICAOF", replica.ip, PORT)

    world.run_until(lambda: b"accepted" in (master.disk.read(f"{DIR}/replaced-dump.rdb") or b""), 1000)


@pytest.mark.ci
@pytest.mark.parametrize("is_restore", [False, True])
def test_a_master_whose_aof_was_removed_serves_its_snapshot(is_restore: bool) -> None:
    world = started(1, nodes=2, sentinels=1, quorum=2, down_after_milliseconds=30_000, save="3600 1")
    master, replica = world.nodes
    master.command("SET", "a", "old"), master.command("SAVE")
    backup = master.disk.read(f"{DIR}/dump.rdb")
    master.command("SAVE"), master.command("SET", "a", "new")
    world.run(4000)
    master.kill()
    for path in master.disk.files(f"{DIR}/appendonlydir"):
        master.disk.write(path, None)
    if is_restore:
        master.disk.write(f"{DIR}/dump.rdb", backup)

    master.start()
    world.run(3000)

    assert master.replication.state.is_yielding is False
    assert replica.command("GET", "a") == b"old"


@pytest.mark.ci
def test_a_replica_that_may_not_be_promoted_does_not_stop_the_master() -> None:
    world = cache(priorities=[0])
    restart(world, 0)

    world.run_until(lambda: copies_are_equal(world), 10_000)

    assert "+sdown" not in events(world)


@pytest.mark.ci
def test_a_master_that_has_served_clients_for_a_while_keeps_its_role() -> None:
    world = cache()
    master, replica = world.nodes
    world.network.rejected[replica.ip, master.ip] = True
    restart(world, 0)
    write(master)
    let_pass(master, RECONNECT_MS)
    world.repair_network()

    world.run_until(lambda: copies_are_equal(world), 10_000)

    assert is_master(master) and master.replication.state.started_empty
    let_pass(master, PROTECTION_MS)
    world.run_until(lambda: not master.replication.state.started_empty, 2000)


@pytest.mark.ci
def test_the_first_master_of_a_set_serves_its_own_replica_that_has_forgotten_its_history() -> None:
    """An append-only file has keys, but no replication id."""
    world = started(1, nodes=2, sentinels=1, caches=[0], down_after_milliseconds=30_000)
    master, replica = world.nodes
    assert master.replication.state.started_empty
    world.run_until(lambda: replica.server.aof.is_settled, 3000)
    restart(world, 1)
    world.network.rejected[replica.ip, master.ip] = True
    world.run(1500)  # The Sentinel connects.
    assert replica.key_count
    world.repair_network()

    world.run_until(lambda: copies_are_equal(world), 10_000)

    assert is_master(master)


@pytest.mark.slow
def test_without_sentinels_the_replica_saves_its_data_and_syncs_from_the_master() -> None:
    directives = {"save": "", "repl_diskless_sync_delay": 0}
    with OurNode(**directives) as master, OurNode(**directives) as replica:
        replica.call("SET", "own", "1")
        follow(replica, master)  # The order replaces the data without a file.
        master.call("SET", "key", "value")
        in_sync(master, replica)
        copy = Path(replica.directory, "replaced-dump.rdb")
        assert not copy.exists()

        master.restart()
        eventually(lambda: replica.call("DBSIZE") == 0)

        master.stop()
        os.replace(copy, Path(master.directory, "dump.rdb"))
        master.start()
        assert master.call("GET", "key") == b"value"


def restart_without_the_sentinel(*, has_snapshot: bool) -> World:
    """Return a world whose replica has reached its restarted master while the only Sentinel is down."""
    world = cache()
    master, replica = world.nodes
    if has_snapshot:
        master.command("SAVE")
    master.command("SET", "last", "write")
    world.run(SENTINELS_MS)
    world.sentinels[0].kill()
    restart(world, 0)
    world.run(1200)
    assert replica.command("GET", "last") == b"write"
    return world


@pytest.mark.ci
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_replica_waits_for_a_sentinel_that_restarts_with_the_master(has_snapshot: bool) -> None:
    world = restart_without_the_sentinel(has_snapshot=has_snapshot)
    replica = world.nodes[1]

    world.sentinels[0].start()

    world.run_until(lambda: is_master(replica), LIMIT_MS)
    assert replica.command("GET", "last") == b"write"


@pytest.mark.slow
@pytest.mark.parametrize(("has_snapshot", "wait_ms"), [(False, SENTINELS_MS), (True, QUORUM_MS)])
def test_a_replica_syncs_if_no_sentinel_returns(has_snapshot: bool, wait_ms: int) -> None:
    world = restart_without_the_sentinel(has_snapshot=has_snapshot)

    world.run_until(lambda: world.nodes[1].replication.state.link_up, wait_ms + 1500)


@pytest.mark.slow
def test_with_the_failover_behavior_of_redis_a_replica_does_not_wait_for_sentinels() -> None:
    world = cache(failover_behavior="redis")
    world.run(SENTINELS_MS)
    world.sentinels[0].kill()

    restart(world, 0)

    world.run_until(lambda: not world.nodes[1].key_count, SENTINELS_MS // 2)


@pytest.mark.parametrize(("most", "left", "lacks_quorum"), [(3, 3, False), (3, 2, False), (3, 1, True), (6, 3, False)])
def test_a_replica_tells_its_master_when_most_sentinels_are_gone(
    most: int, left: int, lacks_quorum: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    guard = fakes.World(server_view=fakes.FakeServerView(keys_exist=True, has_sentinels=True)).replication.guard
    monkeypatch.setattr(fakes.FakeServerView, "history", lambda _view: "history")
    for count in (most, left):
        monkeypatch.setattr(fakes.FakeServerView, "sentinel_count", lambda _view, count=count: count)
        guard.cron(0)

    assert (NO_QUORUM in guard.capabilities(0)) is lacks_quorum
