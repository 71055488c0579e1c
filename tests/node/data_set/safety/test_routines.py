"""An operator's routines raise no alarm, although a client deletes keys all the time. Most of them keep no file."""

from __future__ import annotations

import pytest

from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import PORT
from cluster.store.recovery.safety_snapshots import State
from tests.node.data_set.safety.harness import FILES, FULL_SYNC, SLOT, Scene, logged, remove_marks
from tests.support.simulated import replicate

pytestmark = pytest.mark.slow
both_files = pytest.mark.parametrize("files", FILES)
SHORT_BACKLOG = {"repl_backlog_size": 16384}


def overrun_backlog(scene: Scene) -> None:
    for _ in range(3):
        scene.master.command("SET", "{b}large", "x" * 40_000, wait_ms=1000)
        scene.world.run(50)


@both_files
def test_a_rolling_restart_keeps_nothing(files: str) -> None:
    scene = Scene.of_cluster(files, masters=1, replicas=2, **SHORT_BACKLOG)
    scene.start_queue()

    for server in scene.shard:
        scene.stop(server)
        scene.until(scene.is_in_sync)
        overrun_backlog(scene)
        server.start()
        scene.settle()

    assert scene.kept() == []
    assert all(logged(server, FULL_SYNC) for server in scene.shard)


@both_files
def test_a_stop_of_the_whole_cluster_keeps_nothing(files: str) -> None:
    scene = Scene.of_cluster(files, masters=1)
    scene.start_queue()
    scene.world.run(500)

    for _ in range(2):
        assert scene.world.cli.call("shutdown", contact(scene.master)) == 0
        scene.until(lambda: not any(node.is_running for node in scene.world.nodes))
        for node in scene.world.nodes:
            node.start()
        scene.settle()

    assert scene.kept() == []


@both_files
def test_a_replica_that_has_missed_two_failovers_keeps_nothing(files: str) -> None:
    scene = Scene.of_cluster(files, masters=1, replicas=2)
    first, second, absent = scene.shard
    scene.start_queue()
    scene.stop(absent)
    for server in (second, first):
        server.command("CLUSTER", "FAILOVER")
        scene.until(lambda server=server: server.serves(SLOT))
        scene.settle()

    absent.start()
    scene.settle()

    assert logged(absent, FULL_SYNC) == 2
    assert scene.kept() == []


@both_files
@pytest.mark.parametrize("victim", [0, 1], ids=["master", "replica"])
@pytest.mark.release(except_for=["master-aof", "replica-snapshot"])
def test_a_crash_raises_no_alarm(files: str, victim: int) -> None:
    scene = Scene.of_cluster(files, **SHORT_BACKLOG)
    server = scene.shard[victim]
    scene.start_queue()
    scene.world.run(500)
    server.command("SAVE")
    scene.world.run(570)

    server.kill()
    scene.until(scene.is_in_sync)
    overrun_backlog(scene)
    server.start()
    scene.settle()

    assert logged(server, FULL_SYNC) == 1 + victim
    assert set(scene.states()) == (set() if victim else {State.QUIET})


@pytest.mark.parametrize("end", ["shut_down", "kill"])
def test_the_restart_of_a_master_without_a_failover_raises_no_alarm(end: str) -> None:
    scene = Scene.of_replication(repl_diskless_sync_delay=1)
    master, replica = scene.shard
    scene.start_queue()
    scene.world.run(570)

    getattr(master, end)()
    scene.until(lambda: not master.is_running)
    master.start()
    scene.settle()

    assert logged(replica, FULL_SYNC) == 2
    assert scene.states() == []


def test_a_replica_with_the_files_of_an_earlier_release_raises_no_alarm() -> None:
    scene = Scene.of_replication()
    replica = scene.shard[1]
    scene.start_queue()
    scene.world.run(500)
    scene.stop(replica)
    scene.world.run(500)

    remove_marks(replica)
    replica.disk.write(replica.record_path, None)
    replica.start()
    scene.settle()

    assert scene.states() == [State.QUIET]


@pytest.mark.ci
@pytest.mark.parametrize("writes", [0, 5])
def test_a_partitioned_master_needs_only_its_file_of_lost_writes(writes: int) -> None:
    scene = Scene.of_replication(repl_ping_replica_period=1)
    master, replica = scene.shard
    scene.world.run(1500)
    scene.world.partition([master])
    if writes:
        scene.fill("lost", writes)
    scene.world.run(2500)
    replica.command("REPLICAOF", "NO", "ONE")
    scene.world.repair_network()

    master.command("REPLICAOF", replica.ip, PORT)
    scene.settle()

    assert logged(master, FULL_SYNC) == 1
    assert logged(master, "The lost writes are in") == bool(writes)
    assert scene.kept() == []


def test_a_replica_that_is_ahead_only_by_messages_keeps_nothing() -> None:
    scene = Scene.of_replication(servers=3)
    master, promoted, ahead = scene.shard
    promoted.command("REPLICAOF", "NO", "ONE")
    master.command("PUBLISH", "news", "hello")
    scene.world.run(100)
    master.kill()
    promoted.command("DEL", "{b}old0")

    ahead.command("REPLICAOF", promoted.ip, PORT)
    scene.settle()

    assert logged(ahead, FULL_SYNC) == 2
    assert scene.kept() == []


def test_a_forced_failover_under_writes_raises_no_alarm_on_the_other_replica() -> None:
    scene = Scene.of_replication(servers=3)
    master, promoted, ahead = scene.shard
    promoted.command("REPLICAOF", "NO", "ONE")
    scene.fill("lost", 5, master)

    for server in (ahead, master):
        server.command("REPLICAOF", promoted.ip, PORT)
    scene.settle()

    assert logged(master, "The lost writes are in") == 1
    assert scene.states() == [State.QUIET]


@pytest.mark.parametrize(("unresponsive_ms", "state"), [(1000, State.QUIET), (15_000, State.MISSING)])
def test_a_former_master_that_has_missed_its_ping_does_not_count_as_working(unresponsive_ms: int, state: State) -> None:
    scene = Scene.of_replication(servers=3)
    master, promoted, ahead = scene.shard
    promoted.command("REPLICAOF", "NO", "ONE")
    scene.fill("lost", 5, master)
    scene.world.network.cut |= {(master.ip, ahead.ip), (ahead.ip, master.ip)}
    scene.world.run(unresponsive_ms)

    ahead.command("REPLICAOF", promoted.ip, PORT)
    scene.world.run(8000)

    assert scene.states() == [state]


def test_the_deposed_master_of_a_durable_shard_raises_no_alarm() -> None:
    scene = Scene.of_cluster(masters=1, replicas=2, durable_writes="yes")
    former = scene.master
    copies = logged(former, FULL_SYNC)
    scene.world.partition([former])
    former.request([["SET", "{b}unacknowledged", "x"]], lambda _replies: None)
    scene.until(lambda: any(server.serves(SLOT) for server in scene.shard if server is not former))

    scene.world.repair_network()
    scene.settle()

    assert logged(former, FULL_SYNC) == copies + 1
    assert scene.states() == [State.QUIET]


@pytest.mark.parametrize("options", [(), ("--key-by-key",)], ids=["whole", "key-by-key"])
def test_a_finished_move_keeps_nothing(options: tuple[str, ...]) -> None:
    scene = Scene.of_cluster()
    source, target = scene.world.nodes[:2]
    source.command("SET", "{06S}first", "x")  # Slot 0.
    move = ("--from", source.node_id, "--to", target.node_id, "--slots", 1)

    assert scene.world.cli.call("reshard", contact(source), *move, *options) == 0
    scene.settle()

    assert target.command("GET", "{06S}first") == b"x"
    assert source.command("CLUSTER", "COUNTKEYSINSLOT", 0) == 0
    assert scene.kept() == []


def test_a_replica_that_leaves_a_working_master_keeps_nothing() -> None:
    scene = Scene.of_cluster(masters=2, replicas=2)
    _master, moved, removed = scene.shard

    replicate(moved, scene.world.nodes[1])
    assert scene.world.cli.call("del-node", contact(scene.master), removed.node_id) == 0
    scene.until(lambda: logged(moved, FULL_SYNC) == 2)
    scene.world.run(1500)

    assert moved.command("DBSIZE") == removed.command("DBSIZE") == 0
    assert scene.kept() == []
