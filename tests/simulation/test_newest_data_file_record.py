"""The file record tells a node's own snapshot from a backup, also if a save or an update of the record fails."""

from __future__ import annotations

import hashlib
import zlib

import pytest

from cluster.simulation.machines.node import DIR, NODES_CONF
from cluster.simulation.script import perform
from cluster.simulation.world import World
from cluster.store.recovery.sidecars import FILES, Sidecar
from tests.support.simulated_restarts import (
    AOF,
    CACHE,
    CRASH,
    DUMP,
    NEW,
    SNAPSHOTS,
    outcome,
    shard,
)

pytestmark = pytest.mark.slow


@pytest.mark.ci
def test_a_save_whose_directory_fsync_fails_makes_no_backup_of_the_previous_snapshot() -> None:
    world = shard(SNAPSHOTS, f"send node0 SAVE; {NEW}; fail-call node0 sync error 1; send node0 BGSAVE; wait 200")
    disk, record = world.nodes[0].disk, f"{NODES_CONF}.files"
    written = disk.read(record)
    perform(world, "lose-unsynced node0")
    disk.write(record, written)  # The kernel can write a file back without an fsync.

    assert outcome(world, "start node0")[1] == b"new"


def perform_with_unwritable_record(world: World, steps: str) -> None:
    write = Sidecar.write
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Sidecar, "write", lambda kind, *rest, **named: kind != FILES and write(kind, *rest, **named))
        perform(world, steps)


@pytest.mark.parametrize(
    "steps",
    ["send node0 SAVE; send node0 SET k new; wait 5; kill node0", f"{NEW}; stop node0"],
    ids=["after a save", "at a shutdown without a save"],
)
def test_a_master_whose_file_record_has_missed_one_update_still_refills(steps: str) -> None:
    world = shard(CACHE, "send node0 SAVE")

    perform_with_unwritable_record(world, steps)

    assert outcome(world, "start node0") == ("node0", b"new")


def test_a_failed_update_of_the_file_record_is_repeated() -> None:
    world = shard(SNAPSHOTS, f"send node0 SAVE; copy-folder node0; {NEW}")

    perform_with_unwritable_record(world, "send node0 SAVE; wait 5")

    assert outcome(world, "wait 1200; kill node0; put-back node0 data; start node0") == ("node0", b"old")


def test_a_read_only_file_record_is_replaced_in_the_tick_that_removes_it(monkeypatch: pytest.MonkeyPatch) -> None:
    world = shard(CACHE, "send node0 SAVE")
    master, write, replaced = world.nodes[0], Sidecar.write, []

    def write_unless_read_only(kind: Sidecar, base: str, *rest, **named) -> bool:
        if kind == FILES and not replaced:
            if kind.first_line(base):
                return False
            replaced.append(base)
        return write(kind, base, *rest, **named)

    def lacks_record() -> bool:
        return not any(path.endswith(FILES.suffix) for path in master.disk.files(DIR))

    monkeypatch.setattr(Sidecar, "write", write_unless_read_only)
    perform(world, "send node0 SAVE; send node0 SET k new; wait 5")
    world.run_until(lambda: bool(replaced) or lacks_record(), 2000)

    assert outcome(world, "kill node0; start node0") == ("node0", b"new")


def test_a_file_record_that_stays_unwritable_does_not_overrule_a_restore() -> None:
    world = shard(SNAPSHOTS, "send node0 SAVE")

    backup = "send node0 SAVE; wait 1200; copy-folder node0"
    perform_with_unwritable_record(world, f"{backup}; {NEW}; send node0 SAVE; kill node0")

    assert outcome(world, "put-back node0 data; start node0") == ("node0", b"old")


@pytest.mark.parametrize("options", ["", "NOSAVE", "NOW"])
def test_a_shutdown_leaves_a_finished_snapshot_alone(options: str) -> None:
    world = shard(AOF, f"send node0 SAVE; {NEW}")
    snapshot = world.nodes[0].disk.read(DUMP)
    perform(world, f"stop node0 {options}")

    assert world.nodes[0].disk.read(DUMP) == snapshot


def test_a_snapshot_that_was_away_at_the_shutdown_is_a_backup() -> None:
    world = shard(CACHE, f"send node0 SAVE; {NEW}")
    disk = world.nodes[0].disk
    backup = disk.read(DUMP)
    disk.write(DUMP, None)
    perform(world, "stop node0 NOW")
    disk.write(DUMP, backup)

    assert outcome(world, "start node0") == ("node0", b"old")


def test_a_snapshot_that_was_put_in_place_before_the_shutdown_is_a_backup() -> None:
    world = shard(CACHE, "send node0 SAVE")
    disk = world.nodes[0].disk
    backup = disk.read(DUMP)
    perform(world, f"{NEW}; send node0 SAVE")
    disk.write(DUMP, backup)

    assert outcome(world, "stop node0; start node0") == ("node0", b"old")


def test_a_snapshot_that_a_master_has_received_as_a_replica_is_no_backup() -> None:
    world = shard(CACHE, "stop node1; erase node1 data")
    outcome(world, "start node1")
    assert b"old" in (world.nodes[1].disk.read(DUMP) or b"")
    perform(world, "send node1 CLUSTER FAILOVER; expect node1 master 3000; wait 500; send node1 SET k new; wait 200")

    assert outcome(world, "stop node1; start node1") == ("node1", b"new")


def test_a_snapshot_and_a_record_that_0_4_has_flagged_are_the_nodes_own() -> None:
    world = shard(SNAPSHOTS, f"send node0 SAVE; {NEW}; kill node0")
    disk, field = world.nodes[0].disk, b"\xfa\x0dhashslot-stop\x11"
    saved = disk.read(DUMP) or b""
    size = len(saved) + len(field) + 17
    clear, flagged = (saved[:9] + field + text + saved[9:-8] + bytes(8) for text in (b"a" * 17, b"aiekfihldkeidoncn"))
    digest = hashlib.blake2b(b"%d:%b%b" % (size, clear, clear), digest_size=8).hexdigest()
    line = f"{'a' * 40} 1 {digest} flagged - - - {'b' * 40}@1 1700000000000 -".encode()
    disk.write(DUMP, flagged)
    disk.write(f"{NODES_CONF}.files", b"%08x %b\n" % (zlib.crc32(line), line))

    assert outcome(world, "start node0") == ("node0", b"new")


def test_a_save_that_the_record_has_missed_is_no_backup() -> None:
    world = shard(SNAPSHOTS)
    disk = world.nodes[0].disk
    record = disk.read(f"{NODES_CONF}.files")
    perform(world, f"send node0 SAVE; {NEW}; kill node0")
    disk.write(f"{NODES_CONF}.files", record)

    assert outcome(world, "start node0") == ("node0", b"new")


def test_a_standalone_master_that_crashes_at_the_end_of_its_first_save_refills() -> None:
    """The child has renamed the snapshot, and the master has not yet noticed."""
    world = World(1, failover_behavior="default", **SNAPSHOTS)
    perform(world, "servers 2; send node0 SET k old; wait 200; slow-save node0 400; send node0 SET k new")
    world.run_until(lambda: world.nodes[0].disk.read(DUMP) is not None, 1000)
    assert not world.nodes[0].server.saving.saver.file_on_disk

    perform(world, f"{CRASH}; wait 500")

    assert [node.command("GET", "k") for node in world.nodes] == [b"new", b"new"]


@pytest.mark.ci
def test_a_crash_during_the_first_save_in_a_shared_directory_does_not_make_the_replicas_snapshot_a_backup() -> None:
    world = World(1, failover_behavior="default", **SNAPSHOTS)
    perform(world, "servers 2; send node0 SET k old; wait 200; send node1 SAVE")
    master, replica = world.nodes
    for path in (DUMP, f"{DUMP}.files"):
        master.disk.write(path, replica.disk.read(path))
    perform(world, f"slow-save node0 2000; {NEW}")
    assert master.server.saving.disk_snapshot_is_running()

    perform(world, f"{CRASH}; wait 500")

    assert [node.command("GET", "k") for node in world.nodes] == [b"new", b"new"]
