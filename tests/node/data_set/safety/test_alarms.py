"""An alarm means that writes were dropped, and lasts until an operator acknowledges it."""

from __future__ import annotations

import pytest

from cluster.node.data_set.evidence import Evidence
from cluster.node.data_set.full_sync import evidence_of_histories
from cluster.node.data_set.safety import disk_reserve
from cluster.node.data_set.safety.directory import MARGIN_BYTES
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import DIR
from cluster.store.persistence.aof_base_writer import temporary_names
from cluster.store.persistence.snapshot import temp_file_name
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot, State
from cluster.store.replication.history import ReplicationHistory, Span
from tests.node.data_set.safety.harness import FULL_SYNC, Scene, kept_by, logged, remove_marks
from tests.node.data_set.safety.test_guard import both_files, claim_slot, only_file, return_from_older_volume

OLD, NEW, OTHER = "a" * 40, "b" * 40, "c" * 40


@pytest.mark.parametrize(
    ("position", "master_reach", "evidence"),
    [
        (Span.exactly(OLD, 100), 100, Evidence.PREFIX),
        (Span.exactly(OLD, 101), 100, Evidence.DROPPED_WRITES),
        (Span(OLD, 50, 100), 100, Evidence.PREFIX),
        (Span(OLD, 50, 101), 100, Evidence.NONE),
        (Span(OLD, 50, 101).as_truncated_position, 100, Evidence.NONE),
        (Span(OLD, 101, 200), 100, Evidence.DROPPED_WRITES),
        (Span(NEW, 500, 900), 100, Evidence.PREFIX),
        (Span.exactly(OLD, 150), 150, Evidence.NONE),
        (Span.exactly(OLD, 151), 150, Evidence.DROPPED_WRITES),
        (Span.exactly(OTHER, 1), 100, None),
        (None, 100, None),
    ],
)
def test_the_evidence_of_two_histories(position: Span | None, master_reach: int, evidence: Evidence | None) -> None:
    master = ReplicationHistory(None, (Span.exactly(NEW, 500), Span(OLD, 100, master_reach)))

    assert evidence_of_histories(ReplicationHistory(position), master, NEW) is evidence


@pytest.mark.ci
@both_files
@pytest.mark.parametrize("write", [("SET", "{b}old0", "x" * 200), ("DEL", "{b}old0")], ids=["value", "deletion"])
def test_a_rolled_back_write_raises_an_alarm_although_no_key_is_missing(files: str, write: tuple[str, ...]) -> None:
    scene = Scene.of_replication(files)
    master, replica = scene.shard
    master.command("SAVE")
    backup = master.disk.files(DIR)
    master.command(*write)
    scene.stop(master)
    master.disk.replace_files(DIR, backup)

    scene.start_without_refill(master)

    file = only_file(scene, replica)
    assert (file.state, file.missing) == (State.MISSING, 0)


@pytest.mark.ci
@pytest.mark.parametrize("traffic", ["expiry", "transaction", "many messages"])
def test_rolled_back_expiry_and_messages_raise_no_alarm(traffic: str) -> None:
    scene = Scene.of_replication("snapshot")
    master, replica = scene.shard
    master.command("SET", "session", "x", "PX", 1000 if traffic == "expiry" else 10**6)
    scene.world.run(500)
    master.command("SAVE")
    backup = master.disk.files(DIR)
    if traffic == "transaction":
        master.request([["MULTI"], ["PUBLISH", "a", "x"], ["PUBLISH", "b", "x"], ["EXEC"]], lambda _replies: None)
    for _ in range(10 if traffic == "many messages" else 0):
        assert master.command("PUBLISH", "a", "x" * 120_000, wait_ms=1000) == 0
    scene.world.run(1000)
    scene.stop(master)
    master.disk.replace_files(DIR, backup)

    scene.start_without_refill(master)
    scene.settle()

    assert logged(replica, FULL_SYNC) == 2
    assert scene.states() == ([State.QUIET] if traffic == "expiry" else [])


@pytest.mark.ci
def test_a_master_that_restarts_empty_raises_an_alarm_although_it_has_new_keys() -> None:
    scene = Scene.of_replication("snapshot")
    master, replica = scene.shard
    master.kill()
    master.disk.replace_files(DIR, {})
    scene.start_without_refill(master)
    scene.until(lambda: master.has_started)

    master.command("SET", "later", "x")

    assert only_file(scene, replica).state is State.MISSING


@pytest.mark.ci
def test_an_unknown_history_only_warns_although_keys_are_missing() -> None:
    scene = Scene.of_replication()
    master, replica = scene.shard
    scene.stop(replica)
    master.command("DEL", "{b}old0")
    scene.stop(master)
    remove_marks(master)

    master.start()
    replica.start()

    file = only_file(scene, replica)
    assert (file.state, file.missing) == (State.UNVERIFIED, 1)


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--key-by-key",)], ids=["atomic", "key-by-key"])
def test_a_clean_failover_raises_no_alarm_if_the_snapshot_predates_a_migration(options: tuple[str, ...]) -> None:
    scene = Scene.of_cluster("snapshot")
    master, target = scene.world.nodes[:2]
    master.command("SET", "{06S}moved", "x")  # Slot 0.
    master.command("SAVE")
    move = ("--from", master.node_id, "--to", target.node_id, "--slots", 1)
    assert scene.world.cli.call("reshard", contact(master), *move, *options) == 0
    master.command("DEL", "{b}old0")
    target.command("DEL", "{06S}moved")
    scene.world.run(500)
    master.kill()
    scene.until(scene.is_in_sync)

    master.start()
    scene.settle()

    assert logged(master, FULL_SYNC)
    assert State.MISSING not in scene.states()


@pytest.mark.ci
def test_a_replica_that_is_promoted_before_its_data_is_replaced_raises_no_alarm() -> None:
    scene = Scene.of_replication("snapshot")
    replica = return_from_older_volume(scene)
    replica.child_ms = 2000
    scene.until(lambda: logged(replica, "Saving 25 keys"))

    replica.command("REPLICAOF", "NO", "ONE")
    replica.command("DEL", "{b}new0")

    assert only_file(scene, replica).state is State.QUIET


@pytest.mark.ci
def test_an_alarm_outlasts_a_power_cut_and_new_keys_of_the_same_names() -> None:
    scene = Scene.of_replication("snapshot")
    replica = return_from_older_volume(scene)
    file = only_file(scene, replica)
    scene.fill("new", 5)
    replica.cut_power()
    replica.start()
    scene.settle()
    assert kept_by(replica) == [file]

    replica.disk.write(f"{DIR}/{file.name}", None)

    scene.until(lambda: not kept_by(replica))
    assert not [path for path in replica.disk.files(DIR) if file.name in path]


@pytest.mark.ci
@pytest.mark.parametrize("free_bytes", [0, MARGIN_BYTES - 1])
def test_an_alarm_outlives_its_file_until_it_is_acknowledged(free_bytes: int) -> None:
    scene = Scene.of_cluster("snapshot", replicas=0)
    master, cli = scene.master, scene.world.cli
    claim_slot(scene)
    path = f"{DIR}/{only_file(scene, master).name}"
    master.disk.free_bytes = free_bytes
    scene.until(lambda: master.disk.read(path) is None)
    master.disk.free_bytes = None
    scene.world.run(300)
    scene.stop(master)
    master.start()
    scene.world.run(3000)

    for command in ("doctor", "lost-writes"):
        assert cli.call(command, contact(master)) == 1
        assert f"{path}.note" in " ".join(cli.lines)
    master.disk.write(f"{path}.note", None)
    scene.until(lambda: not kept_by(master))
    assert cli.call("doctor", contact(master)) == 0


@pytest.mark.ci
@pytest.mark.parametrize("command", ["BGSAVE", "BGREWRITEAOF"])
@pytest.mark.parametrize(("free_bytes", "stays"), [(400, True), (399, False)])
def test_a_running_save_needs_room_only_for_its_rest(
    command: str, free_bytes: int, stays: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(disk_reserve, "next_file_bytes", lambda *_: 1000)
    scene = Scene.of_replication("snapshot")
    replica, warning = scene.shard[1], SafetySnapshot("", state=State.UNVERIFIED)
    replica.command("SAVE")
    replica.inside(lambda: replica.server.data.erase_guard.keep_files(warning, is_aof=False))
    replica.child_ms = 4000
    replica.command(command)
    pid = replica.server.saving.saver.child.pid

    replica.disk.write(f"{DIR}/{temp_file_name(pid) if command == 'BGSAVE' else temporary_names(pid)[0]}", bytes(600))
    replica.disk.free_bytes = MARGIN_BYTES + free_bytes
    scene.world.run(300)

    assert len(kept_by(replica)) == stays


def test_safety_snapshots_of_loaded_data_replace_no_earlier_one_and_give_way_to_a_short_disk() -> None:
    scene = Scene.of_replication("snapshot", servers=1)
    server = scene.master

    def save() -> bool:
        return server.inside(lambda: server.server.data.erase_guard.save_now(Reason.LOST_SLOTS))

    assert save() and save()
    assert len(kept_by(server)) == 2

    server.disk.free_bytes = MARGIN_BYTES

    scene.until(lambda: len(kept_by(server)) < 2)
