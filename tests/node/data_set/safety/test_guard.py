"""A node that erases the only copy of some keys keeps them in a file, and reports that."""

from __future__ import annotations

import errno

import pytest

from cluster.node.data_set.safety import directory
from cluster.node.data_set.safety.directory import MARGIN_BYTES, remove_data
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import DIR, PORT, Node
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot, State
from tests.node.data_set.safety.harness import FILES, FULL_SYNC, SLOT, Scene, kept_by, keys_in, logged, names

both_files = pytest.mark.parametrize("files", FILES)


def return_from_older_volume(scene: Scene) -> Node:
    """Let the master start without its last five keys. Return its replica, which had them."""
    master, replica = scene.shard
    master.command("SAVE")
    backup = master.disk.files(DIR)
    scene.fill("new", 5)
    scene.stop(master)
    master.disk.replace_files(DIR, backup)
    scene.start_without_refill(master)
    return replica


def only_file(scene: Scene, server: Node) -> SafetySnapshot:
    scene.until(lambda: [file for file in kept_by(server) if file.state is not State.UNCHECKED])
    (file,) = kept_by(server)
    return file


@pytest.mark.ci
@both_files
@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_a_replica_keeps_the_keys_that_a_master_from_an_older_volume_lacks(files: str, load: str) -> None:
    scene = Scene.of_replication(files, repl_diskless_load=load)

    replica = return_from_older_volume(scene)

    file = only_file(scene, replica)
    assert (file.reason, file.state, file.keys, file.missing) == (Reason.FULL_SYNC, State.MISSING, 25, 5)
    assert keys_in(replica, file) == names("old", 20) | names("new", 5)
    assert replica.command("DBSIZE") == 20
    assert logged(replica, f"{file.name}: the cluster has dropped writes, and lacks 5 of these keys") == 1


@pytest.mark.ci
@pytest.mark.parametrize("load", ["disabled", "swapdb", "on-empty-db"])
def test_safety_snapshot_is_not_written_by_an_empty_replica_in_its_first_sync(load: str) -> None:
    scene = Scene.of_replication("snapshot", servers=1)
    replica = scene.world.new_node(repl_diskless_load=load)
    replica.start()
    scene.until(lambda: replica.is_ready)

    replica.command("REPLICAOF", scene.master.ip, PORT)
    scene.until(lambda: replica.replication.state.link_up)

    assert replica.command("DBSIZE") == 20
    assert not logged(replica, "safety snapshot")


@pytest.mark.ci
def test_the_snapshot_of_a_running_volume_is_older_too() -> None:
    scene = Scene.of_replication()
    master, replica = scene.shard
    master.command("SET", "{b}unrecorded", "x")
    backup = master.disk.files(DIR)
    scene.fill("new", 3)
    master.kill()
    master.disk.replace_files(DIR, backup)

    scene.start_without_refill(master)

    file = only_file(scene, replica)
    assert (file.state, file.missing) == (State.MISSING, 3)


@pytest.mark.ci
def test_a_replaced_base_invalidates_the_record_of_the_replication_history() -> None:
    scene = Scene.of_replication()
    master, replica = scene.shard
    master.command("SAVE")
    backup = master.disk.read(f"{DIR}/dump.rdb")
    scene.fill("new", 5)
    master.command("BGREWRITEAOF")
    scene.world.run(1500)
    scene.stop(master)
    (base,) = (path for path in master.disk.files(DIR) if path.endswith(".base.rdb"))
    master.disk.write(base, backup)

    master.start()

    assert only_file(scene, replica).missing == 5


@pytest.mark.ci
def test_full_sync_keeps_the_old_keys_until_their_safety_snapshot_is_complete() -> None:
    scene = Scene.of_replication("snapshot")
    replica = return_from_older_volume(scene)
    replica.child_ms = 4000
    scene.until(lambda: logged(replica, "Saving 25 keys"))

    scene.world.run(1000)
    assert replica.command("DBSIZE") == 25
    scene.until(lambda: replica.command("DBSIZE") == 20)
    replica.cut_power()
    replica.start()

    assert keys_in(replica, only_file(scene, replica)) >= names("new", 5)


@pytest.mark.ci
def test_a_repeated_synchronisation_keeps_no_second_file() -> None:
    scene = Scene.of_replication()
    replica = return_from_older_volume(scene)
    replica.child_ms = 4000
    scene.until(lambda: logged(replica, "Saving 25 keys"))

    replica.command("REPLICAOF", "10.0.0.99", PORT)
    replica.command("REPLICAOF", scene.master.ip, PORT)
    scene.settle()

    assert only_file(scene, replica).missing == 5
    assert logged(replica, "Saving 25 keys") == 1


@pytest.mark.ci
def test_a_master_that_is_told_to_follow_a_stranger_keeps_its_keys() -> None:
    scene = Scene.of_replication()
    master, stranger = scene.shard
    scene.stop(stranger)
    stranger.disk.replace_files(DIR, {})
    scene.world.partition([stranger])
    stranger.start()
    stranger.command("REPLICAOF", "NO", "ONE")
    scene.world.repair_network()

    master.command("REPLICAOF", stranger.ip, PORT)

    file = only_file(scene, master)
    assert (file.state, file.missing) == (State.MISSING, 20)


@pytest.mark.ci
def test_expired_keys_are_not_missing() -> None:
    scene = Scene.of_replication()
    master, replica = scene.shard
    backup = master.disk.files(DIR)
    master.command("SET", "{b}short", "x", "PX", 500)
    scene.fill("new", 5)
    scene.stop(master)
    master.disk.replace_files(DIR, backup)
    scene.world.run(500)

    scene.start_without_refill(master)

    assert (only_file(scene, replica).keys, only_file(scene, replica).missing) == (26, 5)


@pytest.mark.ci
@pytest.mark.parametrize(
    "settings", [{"save_lost_writes": False}, {"appendonly": False, "rdb_del_sync_files": True}], ids=str
)
def test_nothing_is_kept_if_the_node_must_leave_no_file_or_the_directive_is_off(settings: dict[str, bool]) -> None:
    scene = Scene.of_replication(**settings)

    replica = return_from_older_volume(scene)
    scene.settle()

    assert replica.command("DBSIZE") == 20
    assert not [path for path in replica.disk.files(DIR) if "lost-writes" in path]


@pytest.mark.ci
def test_a_node_that_cannot_write_the_file_says_so_and_goes_on() -> None:
    scene = Scene.of_replication("snapshot", repl_diskless_load="swapdb")
    scene.shard[1].disk.free_bytes = 0

    replica = return_from_older_volume(scene)
    scene.settle()

    assert logged(replica, FULL_SYNC) == 2
    assert logged(replica, "No space left on device. They may be lost.") == 1
    file = only_file(scene, replica)
    assert (file.state, file.is_on_disk) == (State.MISSING, False)
    assert not [path for path in replica.disk.files(DIR) if "lost-writes" in path and not path.endswith(".note")]


@pytest.mark.ci
def test_a_safety_snapshot_gives_way_when_the_disk_is_short() -> None:
    scene = Scene.of_replication()
    replica = return_from_older_volume(scene)
    file = only_file(scene, replica)

    replica.disk.free_bytes = MARGIN_BYTES - 1
    scene.until(lambda: not kept_by(replica)[0].is_on_disk)

    assert replica.disk.read(f"{DIR}/{file.name}") is None
    assert logged(replica, "because the disk is low on space. Its keys may be lost.") == 1


@pytest.mark.ci
def test_lost_writes_file_survives_a_full_disk() -> None:
    scene = Scene.of_replication()
    replica = scene.shard[1]
    name = f"lost-writes-20240101-000000.000-{replica.settings.port}.txt"
    scene.stop(replica)
    replica.disk.write(f"{DIR}/{name}", b'"SET" "k" "v"\n')
    replica.start()
    scene.settle()
    assert f"lost_writes_files:{name}".encode() in replica.command("INFO", "persistence") and not kept_by(replica)

    replica.disk.free_bytes = MARGIN_BYTES // 2
    scene.settle()

    assert not replica.inside(lambda: replica.server.data.erase_guard.make_room(errno.ENOSPC))
    assert replica.disk.read(f"{DIR}/{name}") == b'"SET" "k" "v"\n'
    assert f"lost_writes_files:{name}".encode() in replica.command("INFO", "persistence")


@pytest.mark.ci
def test_a_child_gives_way_when_the_disk_is_short() -> None:
    scene = Scene.of_replication()
    replica = return_from_older_volume(scene)
    replica.child_ms = 4000
    scene.until(lambda: logged(replica, "Saving 25 keys"))

    replica.disk.free_bytes = MARGIN_BYTES - 1
    scene.until(lambda: logged(replica, FULL_SYNC) == 2)

    assert logged(replica, ".rdb: the disk is low on space. They may be lost.") == 1
    file = only_file(scene, replica)
    assert (file.state, file.is_on_disk) == (State.MISSING, False)
    assert not [path for path in replica.disk.files(DIR) if "lost-writes" in path and not path.endswith(".note")]


@pytest.mark.ci
@both_files
def test_a_safety_snapshot_stays_on_a_disk_with_less_room_than_the_data_takes_in_memory(files: str) -> None:
    scene = Scene.of_replication(files)
    scene.master.command("SET", "{b}compressible", "x" * 200_000, wait_ms=1000)
    scene.world.run(300)
    scene.shard[1].disk.free_bytes = MARGIN_BYTES + 100_000

    replica = return_from_older_volume(scene)
    scene.settle()

    assert only_file(scene, replica).missing == 5


@pytest.mark.ci
def test_a_write_to_the_append_only_file_takes_the_room_of_a_safety_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    """With ``appendfsync always``, a failed write would end the process."""
    scene = Scene.of_replication(appendfsync="always")
    replica = return_from_older_volume(scene)
    file = only_file(scene, replica)
    scene.settle()
    replica.command("REPLICAOF", "NO", "ONE")

    def remove_and_free(path: str) -> None:  # A simulated disk stays full.
        remove_data(path)
        replica.disk.free_bytes = None

    monkeypatch.setattr(directory, "remove_data", remove_and_free)
    replica.disk.free_bytes = 0
    assert replica.command("SET", "a", "b") == b"OK"

    assert replica.disk.read(f"{DIR}/{file.name}") is None


@pytest.mark.ci
@pytest.mark.parametrize("command", ["SAVE", "BGSAVE", "BGREWRITEAOF"])
def test_save_that_lacks_the_room_of_a_safety_snapshot_is_repeated_and_refuses_no_write(
    command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    scene = Scene.of_replication("snapshot", rdbcompression=False)
    replica = scene.shard[1]
    alarm = SafetySnapshot("", Reason.FULL_SYNC, State.MISSING, is_proven=True)
    replica.command("SAVE")
    replica.inside(lambda: replica.server.data.erase_guard.keep_files(alarm, is_aof=False))
    replica.command("REPLICAOF", "NO", "ONE")
    replica.command("SET", "large", "x" * 100_000)

    def remove_and_free(path: str) -> None:
        remove_data(path)
        replica.disk.free_bytes = None

    monkeypatch.setattr(directory, "remove_data", remove_and_free)
    monkeypatch.setattr(directory, "MARGIN_BYTES", 0)  # Only the failed write shows that the disk is full.
    replica.disk.free_bytes = 50_000
    replica.command(command)
    for _ in range(30):
        assert replica.command("SET", "a", "b") == b"OK"
        scene.world.run(20)

    assert any(b"x" * 100_000 in content for content in replica.disk.files(DIR).values())
    assert [file.is_on_disk for file in kept_by(replica)] == [False]


# In a cluster -------------------------------------------------------------------------------------------------


def claim_slot(scene: Scene) -> Node:
    """Let the third master take the slot with the keys, without a move. Return that master."""
    claimant = scene.world.nodes[2]
    claimant.command("CLUSTER", "SETSLOT", SLOT, "NODE", claimant.node_id)
    claimant.command("CLUSTER", "BUMPEPOCH")
    return claimant


@pytest.mark.ci
@both_files
def test_a_master_keeps_the_keys_of_a_slot_that_another_master_claims(files: str) -> None:
    scene = Scene.of_cluster(files, replicas=0)
    master = scene.master
    master.command("SET", "{f}stays", "x")

    claimant = claim_slot(scene)
    scene.fill("old", 2, claimant)

    file = only_file(scene, master)
    assert (file.reason, file.state, file.keys, file.missing) == (Reason.LOST_SLOTS, State.MISSING, 20, 18)
    assert keys_in(master, file) == names("old", 20)
    assert master.command("DBSIZE") == 1
    tool = scene.world.cli
    assert tool.call("history", contact(claimant)) == 0
    assert any(f"{contact(master)} keeps 18 keys that the cluster lacks in {file.name}" in line for line in tool.lines)


@pytest.mark.ci
def test_the_file_of_lost_slots_is_on_the_disk_before_their_deletion() -> None:
    scene = Scene.of_cluster(replicas=0, appendfsync="always")
    master = scene.master
    claim_slot(scene)
    while not any(b"DEL" in content for content in master.disk.files(DIR).values()):
        scene.world.run(1)

    master.cut_power()
    master.start()

    assert keys_in(master, only_file(scene, master)) == names("old", 20)


@pytest.mark.slow
def test_a_file_that_cannot_be_compared_still_raises_its_alarm() -> None:
    scene = Scene.of_cluster(replicas=0)
    master = scene.master

    claim_slot(scene).command("ACL", "SETUSER", "default", "-exists")

    file = only_file(scene, master)
    assert (file.state, file.missing) == (State.MISSING, 0)
    assert logged(master, "Cannot count the keys") == 1


@pytest.mark.ci
def test_a_reset_keeps_the_keys_of_a_replica_whose_master_is_gone() -> None:
    scene = Scene.of_cluster(masters=1)
    master, replica = scene.shard
    master.kill()
    scene.world.run(100)

    replica.command("CLUSTER", "RESET", "HARD", wait_ms=1000)

    file = only_file(scene, replica)
    assert (file.reason, file.missing) == (Reason.RESET, 20)
    assert keys_in(replica, file) == names("old", 20)


@pytest.mark.ci
def test_a_link_to_an_unresponsive_master_is_no_evidence() -> None:
    scene = Scene.of_cluster(masters=1)
    master, replica = scene.shard
    master.cut_power()
    scene.until(lambda: replica.state.myself.master.is_suspected)
    assert replica.replication.state.link_up

    replica.command("CLUSTER", "RESET", "HARD", wait_ms=1000)

    assert only_file(scene, replica).missing == 20


@pytest.mark.ci
def test_a_former_master_is_no_evidence_once_the_replica_follows_its_successor() -> None:
    scene = Scene.of_cluster(masters=1, replicas=2)
    former, successor, replica = scene.shard
    older_files = successor.disk.files(DIR)
    scene.fill("new", 5)
    successor.command("CLUSTER", "FAILOVER")
    scene.until(lambda: successor.serves(SLOT))
    scene.settle()
    former.kill()
    scene.world.run(8000)
    successor.try_command("SHUTDOWN", "NOW")
    scene.until(lambda: not successor.is_running)

    for path, content in older_files.items():
        if "appendonlydir" in path:
            successor.disk.write(path, content)
    successor.start()

    assert only_file(scene, replica).missing == 5


@pytest.mark.ci
def test_a_master_that_has_lost_its_last_slot_is_no_proof_for_its_replica() -> None:
    """That master erases its keys too, and keeps nothing if it saves nothing."""
    scene = Scene.of_cluster(masters=2)
    (master, replica), claimant = scene.shard, scene.world.nodes[1]
    master.command("CONFIG", "SET", "appendonly", "no")
    master.command("SET", "k8036", "x")  # Slot 8191, its last one.
    move = ("--from", master.node_id, "--to", claimant.node_id, "--slots", 8191)
    assert scene.world.cli.call("reshard", contact(master), *move) == 0

    claimant.command("CLUSTER", "SETSLOT", 8191, "NODE", claimant.node_id)
    claimant.command("CLUSTER", "BUMPEPOCH")

    assert "k8036" in keys_in(replica, only_file(scene, replica))
