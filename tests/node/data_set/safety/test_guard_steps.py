"""Single decisions of the erase guard. test_guard.py has the occasions, in simulated nodes."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.node.data_set.evidence import Evidence
from cluster.node.data_set.safety import directory
from cluster.node.data_set.safety.guard import CHILDREN_MAX, HEAD_START_MS
from cluster.slots.hashing import key_slot
from cluster.store.persistence.snapshot import HISTORY_FIELD
from cluster.store.persistence.snapshot_head import read_head
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot, State
from cluster.store.replication.data_files import DataFiles, Provenance
from tests.node.data_set.harness import CACHE, A, Home, history, keys_in, snapshot
from tests.support.situations import Facts, rows

OFF = {"settings.save_lost_writes": False}
RESTORED = {"data.own_files.loaded": DataFiles(provenance=Provenance.REPLACED)}


def guard_of(home: Home, *facts: Facts, **settings: object):
    return home.create(*facts, keys="a b", **settings).data.erase_guard


def on_disk(home: Home) -> list[str]:
    return sorted(path.name.partition("-6379")[2] for path in home.path.glob("lost-writes-*"))


@pytest.mark.parametrize(
    ("facts", "reason", "evidence", "state"),
    [
        ({}, Reason.RESET, Evidence.NONE, State.UNCHECKED),
        ({}, Reason.FULL_SYNC, Evidence.FAILOVER, State.QUIET),
        ({}, Reason.FULL_SYNC, Evidence.PREFIX, None),
        (OFF, Reason.FULL_SYNC, Evidence.DROPPED_WRITES, None),
        (CACHE | {"settings.appendonly": True}, Reason.RESET, Evidence.NONE, State.UNCHECKED),
        (CACHE, Reason.FULL_SYNC, Evidence.NONE, None),
        (CACHE, Reason.FULL_SYNC, Evidence.DROPPED_WRITES, State.UNCHECKED),
        (CACHE | {"replication.state.master_is_empty": True}, Reason.FULL_SYNC, Evidence.NONE, State.UNCHECKED),
        (CACHE | {"settings.rdb_del_sync_files": True}, Reason.FULL_SYNC, Evidence.DROPPED_WRITES, None),
        (CACHE, Reason.LOST_SLOTS, Evidence.SEIZED_SLOTS, None),
        (CACHE | RESTORED, Reason.LOST_SLOTS, Evidence.NONE, State.UNCHECKED),
        (CACHE | RESTORED, Reason.RESET, Evidence.NONE, None),
    ],
    ids=rows,
)
def test_safety_snapshot_is_written_without_proof_and_by_a_cache_only_for_a_loss_or_a_backup(
    home: Home, facts: Facts, reason: Reason, evidence: Evidence, state: State | None
) -> None:
    guard = guard_of(home, facts, {"data.history_tracker.present()": history((A, 5))})

    guard.before_erasing(reason, evidence)
    guard.tick()

    found = [(file.reason, file.state, file.keys, file.is_proven, file.position) for file in guard.files.all()]
    position = f"{A}:5:5" if reason is Reason.FULL_SYNC else ""
    assert found == [(reason, state, 2, evidence is Evidence.DROPPED_WRITES, position)] * bool(state)
    assert home.logged("Saving 2 keys") == home.logged("Saved 2 keys") == len(home.forks) / 2 == len(found)


def test_safety_snapshot_of_slots_has_only_their_keys_and_does_not_stand_for_the_whole_data_set(home: Home) -> None:
    server = home.create(cluster_enabled=True)
    for key in (b"a", b"b"):
        server.keyspace.databases[0].load(key, b"v", None)
    guard = server.data.erase_guard
    for slots in ((1,), (key_slot(b"a"), 1), (), (key_slot(b"b"),)):
        guard.before_erasing(Reason.LOST_SLOTS, Evidence.NONE, slots)
        guard.tick()

    paths = [home.path / file.name for file in guard.files.all()]
    assert [keys_in(path) for path in paths] == [{"a"}, {"a", "b"}, {"b"}]
    assert [file.keys for file in guard.files.all()] == [1, 2, 1]
    assert all(path.stat().st_mode & 0o777 == 0o600 and HISTORY_FIELD not in read_head(str(path)).aux for path in paths)


def test_unchanged_data_set_gets_one_safety_snapshot_with_the_latest_evidence(home: Home) -> None:
    guard, home.child_polls = guard_of(home), 1
    first = guard.begin_safety_snapshot(Reason.FULL_SYNC, Evidence.FAILOVER)
    guard.tick()
    assert guard.begin_safety_snapshot(Reason.RESET, Evidence.FAILOVER) is first and not guard.files
    guard.tick()
    assert [file.reason for file in guard.files.all()] == [Reason.RESET]

    assert guard.begin_safety_snapshot(Reason.FULL_SYNC, Evidence.DROPPED_WRITES) is None
    assert [file.is_proven for file in guard.files.all()] == [True]

    Path(first.path).unlink()
    assert guard.begin_safety_snapshot(Reason.FULL_SYNC, Evidence.NONE).path != first.path
    home.write("c")
    assert keys_in(guard.begin_safety_snapshot(Reason.FULL_SYNC, Evidence.NONE).path) == {"a", "b", "c"}


def test_slow_safety_snapshots_get_a_head_start_and_the_node_waits_for_them_at_the_limit_and_at_exit(
    home: Home,
) -> None:
    guard, home.child_polls, began_ms = guard_of(home), 100, clock.monotonic_ms()
    for number in range(CHILDREN_MAX):
        home.write("c")
        guard.before_erasing(Reason.RESET, Evidence.NONE)
        assert clock.monotonic_ms() - began_ms == (number + 1) * HEAD_START_MS
    assert not any(child.exit for child in home.children)

    home.write("d")
    guard.before_erasing(Reason.RESET, Evidence.NONE)
    assert [bool(child.exit) for child in home.children] == [True, False, False] and len(guard.files) == 1

    home.server.data.before_exit()
    assert all(child.exit for child in home.children)


@pytest.mark.parametrize("evidence", [Evidence.NONE, Evidence.DROPPED_WRITES])
@pytest.mark.parametrize("failure", ["fork", "write"])
def test_safety_snapshot_that_cannot_be_written_is_logged_and_its_alarm_stays(
    home: Home, failure: str, evidence
) -> None:
    def refuse(*_arguments: object, **_names: object) -> None:
        raise OSError(errno.EIO, "it has failed")

    guard = guard_of(home)
    name = "fork_child" if failure == "fork" else "write_snapshot"
    home.patch.setattr(f"cluster.node.data_set.safety.writing.{name}", refuse)

    guard.before_erasing(Reason.FULL_SYNC, evidence)
    guard.tick()

    is_alarm = evidence is Evidence.DROPPED_WRITES
    assert [file.is_on_disk for file in guard.files.all()] == [False] * is_alarm
    assert on_disk(home) == [".rdb.note"] * is_alarm and home.logged("Cannot") == home.logged("it has failed") == 1


def test_alarm_survives_a_crash_during_its_safety_snapshot(home: Home) -> None:
    Path(guard_of(home).begin_safety_snapshot(Reason.FULL_SYNC, Evidence.DROPPED_WRITES).path).unlink()

    files = home.start().data.erase_guard.files.all()

    assert [(file.is_proven, file.is_on_disk) for file in files] == [(True, False)]


def test_start_lists_the_files_of_earlier_runs_and_logs_the_alarms_again(home: Home) -> None:
    guard = guard_of(home)
    for state in (State.MISSING, State.UNVERIFIED, State.QUIET):
        guard.keep_files(SafetySnapshot("", Reason.DELETED, state), is_aof=False)
    path = Path(guard.new_lost_writes_path())
    path.touch()
    guard.add_lost_writes_file(str(path))
    info = guard.files.info()

    guard = home.start().data.erase_guard
    guard.start()

    assert guard.files.info() == info and info.count("\r\n") == 4 and path.name in info
    assert home.logged("Safety snapshot") == home.logged("FLUSHALL") == 1


def test_full_disk_costs_first_a_finished_safety_snapshot_and_then_a_running_one(home: Home) -> None:
    guard = guard_of(home)
    assert guard.save_now(Reason.NOSAVE)
    home.child_polls = 100
    guard.begin_safety_snapshot(Reason.RESET, Evidence.NONE)

    assert not guard.make_room(errno.EIO) and len(guard.files) == 1
    assert guard.make_room(errno.EDQUOT) and not guard.files and not home.children[0].exit
    assert guard.make_room(errno.ENOSPC) and not on_disk(home) and home.logged("low on space. They may be lost")
    assert not guard.make_room(errno.ENOSPC)


@pytest.mark.parametrize(("spare_bytes", "stays"), [(-1, False), (0, True), (1, True), (None, True)])
def test_running_safety_snapshot_is_killed_when_it_uses_up_the_margin_of_the_disk(home, spare_bytes, stays) -> None:
    guard, home.child_polls = guard_of(home), 100
    guard.begin_safety_snapshot(Reason.RESET, Evidence.NONE)
    home.patch.setattr(MACHINE.files, "free_bytes", lambda _directory: directory.MARGIN_BYTES + spare_bytes)

    with home.failing(*["free_bytes"] * (spare_bytes is None)):
        guard.tick()

    assert bool(on_disk(home)) is stays


def test_safety_snapshot_in_the_process_reports_whether_it_stays(home: Home) -> None:
    guard = guard_of(home, CACHE)
    with home.failing("fsync"):
        assert not guard.save_now(Reason.NOSAVE) and not on_disk(home) and home.logged("Cannot save the loaded data")
    assert guard.save_now(Reason.NOSAVE) and keys_in(home.path / guard.files.all()[0].name) == {"a", "b"}

    home.patch.setattr(MACHINE.files, "free_bytes", lambda _directory: 0)
    assert not guard.save_now(Reason.NOSAVE)


@pytest.mark.parametrize("has_links", [False, True])
def test_existing_snapshot_is_kept_as_a_link_or_a_private_copy_in_a_synced_directory(
    home: Home, has_links: bool
) -> None:
    guard, path = guard_of(home), home.path / "dump.rdb"
    assert not guard.keep_old_snapshot(str(path), Reason.NOSAVE) and not home.log
    assert not guard.keep_files(SafetySnapshot("", Reason.BACKUP), is_aof=False) and not home.log
    path.write_bytes(snapshot("old"))

    with home.failing(*["link"] * (not has_links)):
        assert guard.keep_old_snapshot(str(path), Reason.NOSAVE) and guard.keep_snapshot_file(str(path))

    first, second = guard.files.all()
    kept = home.path / first.name
    assert (first.state, second.state, keys_in(kept), home.synced[-1]) == (State.QUIET, State.UNCHECKED, {"old"}, ".")
    assert kept.samefile(path) if has_links else kept.stat().st_mode & 0o777 == 0o600
    assert home.logged("as the safety snapshot") == 2


@pytest.mark.parametrize("appendonly", [False, True])
def test_save_lost_writes_no_keeps_only_the_loaded_files_that_may_be_a_backup(home: Home, appendonly: bool) -> None:
    (home.path / "dump.rdb").write_bytes(snapshot("old"))
    home.start(appendonly=appendonly)
    guard, path = home.start(OFF, appendonly=appendonly).data.erase_guard, f"{home.path}/dump.rdb"
    assert not (guard.keep_old_snapshot(path, Reason.NOSAVE) or guard.keep_snapshot_file(path))
    assert not guard.keep_aof_directory([path], SafetySnapshot(""))
    for reason in (Reason.YIELDED, Reason.BACKUP, Reason.REPAIRED):
        guard.keep_loaded_files(SafetySnapshot("", reason, State.QUIET))

    (file,) = guard.files.all()
    kept = home.path / file.name
    assert file.reason is Reason.BACKUP and home.logged("To go back to that data") == 1
    if appendonly:
        assert len(list(kept.iterdir())) == 3 and kept.stat().st_mode & 0o777 == 0o700 and file.name in home.synced
    else:
        assert keys_in(kept) == {"old"}
