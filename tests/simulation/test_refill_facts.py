"""A refill rests on what the master and the replica have recorded, and each of its waits has a bound."""

from __future__ import annotations

from typing import Any

import pytest
import trio

from cluster.node.data_set.refill.starting_master import Refill
from cluster.node.peer_commands import PeerConnection
from cluster.simulation.machines.node import DIR, PORT, Node
from cluster.simulation.script import Script, perform, run, steps_in
from cluster.store.recovery import sidecars
from cluster.store.recovery.start_plan import UNFINISHED_MAX
from cluster.store.replication.refill import ABSENT_MS
from tests.simulation.mutations import MUTATIONS
from tests.simulation.test_refill import LIMIT_MS, REFILLED, SLOT, Shard
from tests.support.simulated import numbers_on

pytestmark = pytest.mark.ci


def restart_both(shard: Shard) -> list[int]:
    """Start the stopped replica and then the master, and return the writes that the master has."""
    shard.replica.start()
    shard.world.run_until(lambda: shard.replica.is_ready, LIMIT_MS)
    shard.start()
    return numbers_on(shard.master, SLOT)


# A replica's files name the master that its data came from ----------------------------------------------------------


@pytest.mark.parametrize("files", ["snapshot", "aof"])
@pytest.mark.parametrize("drill", ["REPLICAOF NO ONE", "start without replicaof", "writable replica"])
def test_replica_with_writes_of_its_own_refills_nobody_even_after_its_restart(drill: str, files: str) -> None:
    shard = Shard("plain", files)
    master, replica = shard.master, shard.replica
    shard.write_around_a_save()
    shard.stop(master)
    if drill == "start without replicaof":
        shard.stop(replica)
        line, replica.directives["replicaof"] = replica.directives["replicaof"], "no one"
        replica.start()
        shard.world.run_until(lambda: replica.is_ready, LIMIT_MS)
        replica.directives["replicaof"] = line
    else:
        replica.command(*("CONFIG SET replica-read-only no" if drill == "writable replica" else drill).split())
    replica.command("SET", "test", 1)
    shard.stop(replica)
    for path in master.disk.files(DIR):
        if not path.endswith(".replicas"):
            master.disk.write(path, None)

    restart_both(shard)

    assert master.key_count == 0


def test_replica_refills_from_the_snapshot_that_it_has_received() -> None:
    shard = Shard("plain", repl_diskless_load="disabled")
    shard.write()
    shard.replica.kill()
    shard.replica.disk.write(f"{DIR}/dump.rdb", None)
    shard.replica.start()
    shard.assert_all_have([0])
    shard.master.kill()
    shard.replica.kill()
    shard.wipe("dump.rdb")

    assert restart_both(shard) == [0]


def test_replica_that_has_moved_to_a_master_which_is_down_does_not_refill_its_former_master() -> None:
    shard = Shard("plain", replicas=2)
    moved, detached = shard.replicas
    shard.write_around_a_save()
    detached.command("REPLICAOF", "NO", "ONE")
    detached.command("SET", "test", 1)
    moved.command("REPLICAOF", detached.ip, PORT)
    shard.world.run_until(lambda: moved.key_count == 2, LIMIT_MS)
    detached.kill()
    shard.master.kill()

    shard.start()

    assert shard.master.command("EXISTS", "test") == 0


@pytest.mark.parametrize("original", ["runs", "is down"])
def test_copy_of_a_directory_on_another_host_serves_its_own_data(original: str) -> None:
    shard = Shard("plain")
    shard.write_around_a_save()
    copy = shard.world.new_node()
    for path, content in shard.master.disk.files(DIR).items():
        copy.disk.write(path, content)
    if original == "is down":
        shard.master.kill()

    copy.start()
    shard.world.run_until(lambda: copy.is_ready, LIMIT_MS)

    assert numbers_on(copy, SLOT) == [0]


@pytest.mark.parametrize(
    "name",
    [
        "dead-link-hides-replica",
        "takeover-hides-replica",
        "shared-record-lacks-master",
        "old-answer-hides-replica",
        "missed-rollback-hides-replica",
    ],
)
def test_master_refills_in_the_script_of_a_mutation_that_would_hide_its_replica(name: str) -> None:
    (row,) = [each for each in MUTATIONS if each.name == name]

    run(Script(row.seed, steps_in(row.script), {"compatible_with": "redis-7.0"}))


# The master records who is stale ------------------------------------------------------------------------------------

STALE_MS = 3000
"""One ping period and two node timeouts."""


def cache(set_up: str, replicas: int = 1) -> Shard:
    shard = Shard(set_up, "cache", replicas, cluster_replica_validity_factor=1, repl_ping_replica_period=1)
    shard.master.command("CONFIG", "SET", "cluster-node-timeout", 1000)
    shard.write()
    return shard


def restart_master(shard: Shard) -> list[int]:
    shard.master.cut_power()
    shard.world.repair_network()
    shard.start()
    return numbers_on(shard.master, SLOT)


@pytest.mark.parametrize("set_up", ["plain", "cluster"])
@pytest.mark.parametrize(
    ("steps", "numbers"),
    [
        (("write", 1000), [0]),
        (("write", STALE_MS + 500), []),
        ((STALE_MS + 500,), [0]),
        ((STALE_MS + 500, "write"), []),
    ],
    ids=["briefly absent", "stale", "absent from an idle master", "stale at the next write"],
)
def test_master_without_data_refills_from_no_stale_replica(
    steps: tuple[Any, ...], numbers: list[int], set_up: str
) -> None:
    shard = cache(set_up)
    shard.world.partition([shard.replica])
    for step in steps:
        shard.write() if step == "write" else shard.world.run(step)

    assert restart_master(shard) == numbers


@pytest.mark.parametrize("set_up", ["plain", "cluster"])
def test_stale_replica_does_not_rule_out_one_that_is_in_sync(set_up: str) -> None:
    shard = cache(set_up, replicas=2)
    shard.world.partition([shard.replica])
    shard.world.run(STALE_MS + 500)
    shard.write()

    assert restart_master(shard) == [0, 1]


def test_downtime_of_the_master_makes_no_replica_stale() -> None:
    shard = cache("plain")
    shard.master.kill()
    shard.world.run(10 * STALE_MS)
    shard.start()

    assert numbers_on(shard.master, SLOT) == [0]


def test_replica_of_a_cluster_becomes_stale_although_its_user_may_not_run_replicaof() -> None:
    shard = cache("cluster")
    shard.master.command("ACL", "SETUSER", "r", "on", ">a", "+psync", "+replconf", "+ping")
    shard.replica.command("CONFIG", "SET", "masteruser", "r", "masterauth", "a")
    shard.master.disk.write(f"{DIR}/node-{PORT}.replicas", None)
    shard.master.server.data.refill.replicas.addresses.clear()
    shard.replica.command("CLIENT", "KILL", "TYPE", "master")
    shard.assert_all_have([0])
    shard.world.partition([shard.replica])
    shard.write()
    shard.world.run(STALE_MS + 500)

    assert restart_master(shard) == []


def test_list_of_replicas_is_updated_on_a_full_disk() -> None:
    shard = Shard("plain", "cache")
    perform(shard.world, "fill-disk node0 30; new-history node0; wait 1500")
    shard.write()
    shard.master.kill()
    shard.world.run(70_000)  # The replica no longer redials.
    shard.start()

    assert numbers_on(shard.master, SLOT) == [0]


# Waits are bounded --------------------------------------------------------------------------------------------------


def test_master_of_a_cluster_waits_half_the_node_timeout_for_an_unresponsive_replica() -> None:
    shard = Shard("cluster", "cache")
    shard.write()
    shard.world.partition([shard.replica])
    shard.master.kill()

    assert 7500 <= shard.start() < 8000


@pytest.mark.parametrize(("busy_ms", "numbers"), [(2000, [0, 1]), (3 * ABSENT_MS, [0])])
def test_busy_replica_with_unread_writes_is_awaited_for_ten_seconds(busy_ms: int, numbers: list[int]) -> None:
    shard = Shard("plain", busy_reply_threshold=30)
    shard.write()
    shard.master.command("SAVE")
    perform(shard.world, f"busy-script node1 {busy_ms}; wait 100")
    shard.write()
    shard.master.kill()

    assert shard.start() < ABSENT_MS + 500
    assert numbers_on(shard.master, SLOT) == numbers


def test_reset_of_a_question_does_not_make_a_master_with_an_aof_skip_its_replica(monkeypatch) -> None:
    shard = Shard("plain", "aof", appendfsync="always")
    shard.write()  # With an empty file, the master would wait for an absent replica.
    shard.master.command("CONFIG", "SET", "appendfsync", "no")
    shard.write()
    perform(shard.world, "lose-unsynced node0")

    async def reset_once(*_arguments: object) -> None:
        monkeypatch.undo()
        raise ConnectionResetError

    monkeypatch.setattr(PeerConnection, "ask", reset_once)
    shard.start()

    assert shard.master.has_logged(REFILLED) and numbers_on(shard.master, SLOT) == [0, 1]


def test_replica_that_restarts_with_older_data_after_it_was_chosen_replaces_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    shard = Shard("plain")
    shard.replica.command("SAVE")
    shard.write_around_a_save()
    shard.master.kill()
    is_chosen, is_restarted, open_link = [], [], Refill._open

    async def open_after_the_restart(refill: Refill, address: Any) -> PeerConnection:
        while refill.replicas.unfinished and not is_restarted:
            is_chosen.append(True)
            await trio.sleep(0.01)
        return await open_link(refill, address)

    monkeypatch.setattr(Refill, "_open", open_after_the_restart)
    shard.master.start()
    shard.world.run_until(lambda: bool(is_chosen), LIMIT_MS)
    shard.replica.kill()
    shard.replica.start()
    shard.world.run_until(lambda: shard.replica.is_ready, LIMIT_MS)
    is_restarted.append(True)
    shard.world.run_until(lambda: shard.master.is_ready, LIMIT_MS)

    assert not shard.master.has_logged(REFILLED) and numbers_on(shard.master, SLOT) == [0]


def test_master_refills_after_a_crash_right_after_its_aof_was_turned_on() -> None:
    shard = Shard("plain", "cache")
    master = shard.master
    shard.write()
    master.server.data.own_files.tick = lambda: None  # The crash precedes the next tick.
    master.command("CONFIG", "SET", "appendonly", "yes")
    master.directives["appendonly"] = "yes"
    shard.world.run(300)
    synced = master.disk.files(DIR)
    shard.write()
    master.kill()
    for path, content in synced.items():
        master.disk.write(path, content)
    shard.start()

    assert numbers_on(master, SLOT) == [0, 1]


def start_slow_download(shard: Shard, source: Node) -> None:
    source.child_ms = 5000
    shard.master.start()
    shard.world.run(1000)
    assert shard.master.is_loading


def test_source_that_falls_silent_gives_way_to_a_replica_with_less_after_ten_seconds() -> None:
    shard = Shard("plain", replicas=2)
    behind, furthest = shard.replicas
    shard.write_around_a_save()
    shard.world.partition([behind])
    shard.write()
    shard.master.cut_power()
    shard.world.repair_network()
    start_slow_download(shard, furthest)

    shard.world.partition([furthest])
    shard.world.run_until(lambda: shard.master.is_ready, ABSENT_MS + 2000)

    assert numbers_on(shard.master, SLOT) == [0, 1]


@pytest.mark.parametrize(("kills", "numbers"), [(UNFINISHED_MAX - 1, [0, 1]), (UNFINISHED_MAX, [0])])
def test_master_that_is_killed_in_three_refills_starts_without_one(kills: int, numbers: list[int]) -> None:
    shard = Shard("plain")
    shard.write_around_a_save()
    for _ in range(kills):
        shard.master.kill()
        start_slow_download(shard, shard.replica)
    shard.master.kill()

    shard.start()

    assert numbers_on(shard.master, SLOT) == numbers
    assert "unfinished" not in shard.master.inside(lambda: sidecars.REPLICAS.read(f"{DIR}/node-{PORT}"))
