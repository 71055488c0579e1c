"""The record by which a start tells the node's own files from those that an operator has put there."""

from __future__ import annotations

import pytest

from cluster.gossip.state import Backup
from cluster.node.data_set.records.file_digests import aof_paths, content_digest
from cluster.store.persistence.snapshot import SAVE_FIELD
from cluster.store.recovery import sidecars
from cluster.store.recovery.file_records import NO_CONTENT, NONE, Ending, FileRecord, parse_record
from cluster.store.recovery.start_plan import Survey
from cluster.store.replication.data_files import DataFiles, Provenance
from tests.node.data_set.harness import CACHE, DURABLE, REPLICA, Home, snapshot
from tests.support.situations import Facts, calls_of, given, rows

RECORD = "dump.rdb.files"
NOSAVE = {"stopping.rolls_back": True}


def record(home: Home, name: str = "dump.rdb") -> FileRecord | None:
    return parse_record(sidecars.FILES.read(f"{home.path}/{name}"))


def digest(home: Home, name: str = "dump.rdb") -> str:
    return content_digest([f"{home.path}/{name}"])


def master(home: Home, *, saves: bool = True, **settings: object):
    """Return the files of a started master that has had a replica."""
    server = home.start(**settings)
    server.replication.feed.create_backlog()
    home.write("k")
    if saves:
        assert server.saving.save()
    server.data.own_files.tick()
    home.synced.clear()
    return server.data.own_files


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("appendonly", [False, True])
@pytest.mark.parametrize("replicates", [False, True])
def test_file_record_is_written_if_two_of_snapshot_aof_and_replication_meet(home, has_snapshot, appendonly, replicates):
    if has_snapshot:
        (home.path / "dump.rdb").write_bytes(snapshot("k"))

    server = home.start(REPLICA if replicates else {}, appendonly=appendonly)

    is_needed = has_snapshot + appendonly + replicates > 1
    assert (record(home) and record(home)[:3]) == ((server.run_id, 0, digest(home)) if is_needed else None)
    assert (home.synced[home.synced.index(RECORD) + 1] == ".") if is_needed else RECORD not in home.synced


def test_file_record_precedes_the_first_save_and_names_each_later_one_without_an_fsync(home: Home) -> None:
    master(home, saves=False)
    assert record(home) is None

    for number in (1, 2):
        home.server.saving.save()
        assert record(home)[:3] == (home.server.run_id, number, digest(home))

    assert home.synced[:2] == [RECORD, "."] and home.synced.count(RECORD) == 1


@pytest.mark.parametrize("step", ["tick", "before_aof"])
def test_file_record_is_written_when_it_becomes_due(home: Home, step: str) -> None:
    files = master(home, saves=False)
    home.server.settings.appendonly = True

    for _ in range(2):
        getattr(files, step)()

    assert home.synced == [RECORD, "."]


def test_snapshot_of_another_program_is_not_recorded_as_own(home: Home) -> None:
    files = master(home, saves=False)
    assert not files.was_snapshot_replaced()
    (home.path / "dump.rdb").write_bytes(snapshot("other"))

    files.before_save()
    files.note_save(True)

    assert files.was_snapshot_replaced() and record(home) is None
    home.server.settings.dbfilename = "a.rdb"
    assert not files.was_snapshot_replaced()


def test_received_snapshot_is_recorded_with_its_master_and_an_fsync(home: Home) -> None:
    files = master(home)
    given(home.server, REPLICA)
    (home.path / "dump.rdb").write_bytes(snapshot("received"))

    files.note_snapshot(is_received=True)

    assert (record(home).snapshot, record(home).data_source, home.synced) == (digest(home), "10.0.0.7:7", [RECORD])
    assert home.start(REPLICA).replication.state.data_source == record(home).data_source == "10.0.0.7:7"
    assert home.start().replication.state.data_source == ""


def test_failed_save_is_recorded_only_once_its_directory_is_synced(home: Home) -> None:
    files = master(home)
    given(home.server, {"saving.saver.on_save_ended()": None})
    home.server.saving.save()

    with home.failing("fsync"):
        files.note_save(False)
    assert record(home).save_number == 1 and not files.was_snapshot_replaced()

    files.note_save(False)
    assert record(home).save_number == 2


def test_file_record_survives_one_failed_update_after_a_save_and_is_then_removed(home: Home) -> None:
    files = master(home)
    with home.patch.context() as patch:
        patch.setattr(sidecars.Sidecar, "write", lambda *_arguments, **_options: False)
        home.server.saving.save()
        assert record(home).save_number == 1
        files.tick()
        assert record(home) is None

    files.tick()
    assert record(home).save_number == 2


@pytest.mark.parametrize(
    ("saves", "facts", "ending", "stays_after_failure"),
    [
        (True, {}, Ending.STOPPED, True),
        (True, {"stopping.has_saved": True}, Ending.FINAL, False),
        (True, NOSAVE | {"keyspace.dirty": 1}, Ending.ROLLBACK, False),
        (True, NOSAVE, Ending.STOPPED, True),
        (True, NOSAVE | {"settings.appendonly": True}, Ending.ROLLBACK, False),
        (True, NOSAVE | REPLICA | {"keyspace.dirty": 1}, Ending.STOPPED, True),
        (True, NOSAVE | DURABLE | {"keyspace.dirty": 1}, Ending.STOPPED, True),
        (True, {"stopping.has_saved": True, "settings.dbfilename": "a.rdb"}, Ending.NONE, True),
        (False, NOSAVE, Ending.ROLLBACK, False),
        (False, NOSAVE | CACHE, None, False),
        (False, {}, None, False),
    ],
    ids=rows,
)
def test_shutdown_records_how_it_leaves_the_snapshot_or_removes_a_record_that_would_mislead(
    home: Home, saves: bool, facts: Facts, ending: Ending | None, stays_after_failure: bool
) -> None:
    files = master(home, saves=saves)
    given(home.server, facts)
    with home.failing("open"):
        files.process_ends()
    assert (record(home) is not None) is stays_after_failure

    files.process_ends()

    assert (record(home) and record(home).ending) == ending
    assert home.synced == [RECORD] * (ending not in (None, Ending.NONE))


@pytest.mark.parametrize("facts", [{}, NOSAVE | {"keyspace.dirty": 1}], ids=rows)
def test_shutdown_records_that_the_snapshot_was_deleted(home: Home, facts: Facts) -> None:
    files = master(home)
    given(home.server, facts)
    (home.path / "dump.rdb").unlink()

    files.process_ends()

    assert record(home).snapshot == NO_CONTENT


@pytest.mark.parametrize("is_ok", [False, True])
def test_shutdown_records_the_digest_of_an_aof_only_if_it_has_every_write(home: Home, is_ok: bool) -> None:
    files = master(home, appendonly=True)
    aof = content_digest(aof_paths(home.server))
    given(home.server, {"aof.last_write_ok": is_ok, "stopping.has_saved": is_ok})

    files.process_ends()

    assert record(home).aof == (aof if is_ok else NONE)
    assert files.current_digests() == ([digest(home), aof] if is_ok else [aof])


def test_recorded_end_of_the_aof_never_exceeds_what_is_synced(home: Home) -> None:
    files, aof = master(home, appendonly=True), home.server.aof

    def end_at(position: int, synced: int, **facts: object) -> str:
        given(
            aof, {"position": position, "incr_size": 10 * position, "has_synced": lambda asked: asked <= synced}, facts
        )
        files.tick()
        return record(home).synced_aof_end

    assert end_at(50, 50) == end_at(60, 50) == end_at(70, 59) == "1.1.500"
    assert end_at(80, 60) == end_at(90, 90, sync_in_progress=True) == "1.1.600"
    assert end_at(90, 90, sync_in_progress=False) == "1.1.900"
    aof.directory.manifest = aof.directory.manifest.with_incr("appendonly.aof")
    assert end_at(100, 90) == end_at(100, 90) == "1.2.0"
    assert RECORD not in home.synced


@pytest.mark.parametrize(
    "facts", [REPLICA, DURABLE, {"aof.last_write_ok": False}, {"replication.feed.backlog": None}], ids=rows
)
def test_end_of_the_aof_is_recorded_only_by_an_ordinary_master_with_a_stream(home: Home, facts: Facts) -> None:
    files = master(home, appendonly=True)
    assert record(home).synced_aof_end != NONE
    given(home.server, facts)

    files.tick()

    assert record(home).synced_aof_end == NONE


def test_restored_snapshot_gets_a_branch_that_later_starts_keep(home: Home) -> None:
    master(home)
    backup = (home.path / "dump.rdb").read_bytes()
    home.server.saving.save()
    saved = home.start().data.history_tracker.present().position
    assert record(home).branch == NONE
    (home.path / "dump.rdb").write_bytes(backup)

    branch = home.start().data.history_tracker.present().position

    assert str(branch) == record(home).branch and branch != saved
    assert home.start().data.history_tracker.present().position == branch

    home.synced.clear()
    home.server.replication.state.change_replication_id()
    home.server.data.own_files.note_failback()
    assert record(home).branch.startswith(home.server.replication.state.replid) and home.synced == [RECORD]


@pytest.mark.parametrize(
    ("facts", "provenance", "keys", "calls"),
    [
        ({}, Provenance.OWN, "", []),
        ({}, Provenance.DECLARED, "k", ["branch"]),
        (REPLICA, Provenance.DECLARED, "k", []),
        ({}, Provenance.DECLARED, "", []),
        ({}, Provenance.ROLLED_BACK, "k", ["branch"]),
        ({}, Provenance.ROLLED_BACK, "", ["note_flush"]),
    ],
    ids=rows,
)
def test_master_that_goes_back_in_time_branches_or_rules_out_its_replicas(home, facts, provenance, keys, calls) -> None:
    server = home.create(facts, keys=keys)
    made = calls_of(server, "data.history_tracker.branch", "data.refill.replicas.note_flush")

    server.data.own_files.note_load(DataFiles(provenance=provenance))

    assert [name for (name,) in made] == calls


def test_declared_restore_stays_in_a_cluster_until_it_has_won_or_lost(home: Home) -> None:
    files = home.create({"settings.cluster_enabled": True}).data.own_files
    restart = home.join().state.restart
    files.adopt()
    restart.backup = Backup.POSSIBLE
    files.begin(Survey(is_declared=True))
    files.tick()
    assert record(home, "nodes.conf") is None

    restart.backup = Backup.NONE
    files.tick()
    assert record(home, "nodes.conf").run_id == home.server.run_id


def test_config_set_dir_begins_a_record_that_counts_the_snapshot_there_as_own(home: Home) -> None:
    files = master(home)
    (home.path / "new").mkdir()
    (home.path / "new/dump.rdb").write_bytes(snapshot("earlier"))
    home.server.settings.dir += "/new"

    files.directory_changed()
    assert record(home, "new/dump.rdb")[:3] == (home.server.run_id, 1, digest(home, "new/dump.rdb"))
    assert home.synced == [f"new/{RECORD}"]

    home.server.saving.save()
    assert (record(home, "new/dump.rdb").save_number, record(home).save_number) == (2, 1)


def test_recorded_end_of_an_aof_without_a_completed_fsync_is_the_beginning_of_its_incr_file(home: Home) -> None:
    server = home.start(appendonly=True)
    server.replication.feed.create_backlog()
    given(server.aof, {"position": 5, "incr_size": 50, "has_synced": lambda asked: asked < 5})

    for _ in range(2):  # The first one creates the record.
        server.data.own_files.tick()

    assert record(home).synced_aof_end == "1.1.0"


@pytest.mark.parametrize(("facts", "is_entered"), [({}, True), (REPLICA, False)], ids=rows)
def test_master_names_itself_in_the_record_of_a_shared_directory_before_it_saves(
    home: Home, facts: Facts, is_entered: bool
) -> None:
    files = master(home)
    own, theirs = record(home), FileRecord("other", 7, "digest", data_source="10.0.0.7:7")
    sidecars.FILES.write(f"{home.path}/dump.rdb", theirs)
    given(home.server, facts)

    files.before_save()

    assert record(home) == (theirs._replace(run_id=own.run_id, save_number=own.save_number) if is_entered else theirs)


def test_shared_record_gets_the_digest_of_a_save_that_the_other_server_has_not_recorded_yet(home: Home) -> None:
    files = master(home)
    (home.path / "dump.rdb").write_bytes(snapshot("k", {SAVE_FIELD: "other 8"}))
    sidecars.FILES.write(f"{home.path}/dump.rdb", FileRecord("other", 7, "digest"))

    files.before_save()

    assert (record(home).run_id, record(home).snapshot) == (home.server.run_id, digest(home))
