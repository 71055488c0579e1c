"""The verdicts on safety snapshots, their acknowledgement, and their deletion."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import attrs
import pytest
import trio

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.node.data_set.safety import directory
from cluster.node.data_set.safety.files import COUNTING_S, POLL_S
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot, State
from cluster.store.replication.state import LinkState
from tests.node.data_set.harness import NO_KEYS, REPLICA, A, Home, history, snapshot
from tests.support.situations import Facts, calls_of, given, rows

POSITION = f"{A}:5:5"
IN_SYNC = REPLICA | {"replication.state.link": LinkState.CONNECTED}
AHEAD = {"data.history_tracker.present()": history((A, 5))}
LOSS = SafetySnapshot("", Reason.FULL_SYNC, is_proven=True, position=POSITION)
DOUBT = attrs.evolve(LOSS, is_proven=False)
BACKUP = SafetySnapshot("", Reason.BACKUP, is_proven=True)
ALARM = attrs.evolve(LOSS, state=State.MISSING)


def add(home: Home, file: SafetySnapshot, content: bytes = snapshot("a x y"), *, age_s: int = 0) -> Path:
    path = home.path / directory.new_name(clock.system_unix_ms() - age_s * 1000, 6379, ".rdb")
    path.write_bytes(content)
    home.server.data.erase_guard.files.add(str(path), attrs.evolve(file, name=path.name))
    return path


def verdict(home: Home) -> tuple[State, bool, int]:
    """Return the state and the proof of the only file, and the number of its missing keys. Its note must agree."""
    home.run_tasks()
    (file,) = home.server.data.erase_guard.files.all()
    assert directory.find_files(str(home.path), 6379) == [file]
    assert home.logged("Safety snapshot") == (file.state is not State.QUIET)
    return file.state, file.is_proven, file.missing


@pytest.mark.parametrize(
    ("facts", "file", "keys", "result"),
    [
        ({}, LOSS, "a x y", (State.MISSING, True, 2)),
        (IN_SYNC, LOSS, "a", (State.MISSING, True, 0)),
        ({}, DOUBT, "a x y", (State.UNVERIFIED, False, 2)),
        (AHEAD, LOSS, "a x y", (State.QUIET, False, 0)),
        (AHEAD | NO_KEYS, LOSS, "x", (State.MISSING, True, 1)),
        ({}, BACKUP, "a", (State.QUIET, False, 0)),
        ({}, BACKUP, "a x y", (State.MISSING, True, 0)),
        ({}, attrs.evolve(LOSS, reason=Reason.LOST_SLOTS), "x", (State.MISSING, True, 1)),
        (IN_SYNC, attrs.evolve(LOSS, reason=Reason.LOST_SLOTS), "x", (State.UNVERIFIED, False, 1)),
    ],
)
def test_safety_snapshot_raises_an_alarm_only_with_proof_and_is_quiet_if_the_node_has_its_data(
    home: Home, facts: Facts, file: SafetySnapshot, keys: str, result: tuple[State, bool, int]
) -> None:
    events = []
    home.create(facts, keys="a").events = SimpleNamespace(note_safety_snapshot=lambda *event: events.append(event))
    path = add(home, file, snapshot(keys))

    assert verdict(home) == result
    assert events == [(path.name, result[2])] * result[1]
    assert home.logged("To apply it") == (file is BACKUP and result[1])


@pytest.mark.parametrize(
    ("left_ms", "state"),
    [("absent", State.QUIET), (-1, State.QUIET), (0, State.QUIET), (1, State.MISSING), (None, State.MISSING)],
)
def test_dropped_deletion_raises_an_alarm_only_if_its_key_has_returned(home: Home, left_ms, state: State) -> None:
    server = home.create(keys="a")
    server.data.erase_guard.files.dropped_deletions = {POSITION: {b"k", b"other"}}
    if left_ms != "absent":
        server.keyspace.databases[1].load(b"k", b"v", None if left_ms is None else clock.unix_ms() + left_ms)
    add(home, LOSS)

    assert verdict(home)[0] is state


def test_alarm_without_a_file_is_raised_uncounted_or_forgotten_if_nothing_was_lost(home: Home) -> None:
    files = home.create(keys="a").data.erase_guard.files
    path = add(home, LOSS)
    files.discard(str(path), files.all()[0])
    assert verdict(home) == (State.MISSING, True, 0) and not home.logged("Cannot count")

    given(home.server, AHEAD)
    files.discard(str(path), attrs.evolve(files.all()[0], state=State.UNCHECKED))
    home.run_tasks()
    assert not files and not list(home.path.iterdir())


def test_verdict_waits_until_the_replica_is_in_sync(home: Home) -> None:
    server = home.create(REPLICA)
    add(home, LOSS)

    async def sync_later() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(*home.tasks.pop())
            await trio.sleep(3.5 * POLL_S)
            given(server, IN_SYNC, AHEAD, {"replication.has_keys()": True})

    home.run(sync_later)
    assert verdict(home)[0] is State.QUIET


@pytest.mark.parametrize(("is_damaged", "took_s"), [(True, POLL_S), (False, POLL_S + COUNTING_S)])
def test_alarm_is_raised_although_the_keys_cannot_be_counted(home: Home, is_damaged: bool, took_s: float) -> None:
    home.create()
    add(home, LOSS, b"REDIS0010")

    with home.failing(*["fstat"] * (not is_damaged)):
        home.run_tasks()

    assert verdict(home) == (State.MISSING, True, 0) and home.took_s == took_s
    assert home.logged("Cannot count") == 1 and home.logged("Input/output error") == (not is_damaged)


def test_alarm_outlives_its_file_until_an_operator_deletes_the_note(home: Home) -> None:
    files = home.create().data.erase_guard.files
    path = add(home, ALARM)
    assert files.has(path.name) and files.all()[0].size_bytes == path.stat().st_size

    assert files.delete_one() and not files.delete_one() and home.logged("disk is full. Its keys may be lost") == 1
    files.prune()
    assert [(file.is_on_disk, file.size_bytes) for file in files.all()] == [(False, 0)] and not files.has(path.name)

    Path(f"{path}.note").unlink()
    files.prune()
    assert not files


def test_deleted_safety_snapshot_is_acknowledged_and_gets_no_verdict(home: Home) -> None:
    files = home.create().data.erase_guard.files
    add(home, LOSS).unlink()

    files.prune()
    home.run_tasks()

    assert not files and not list(home.path.iterdir()) and not home.log


def test_note_of_an_alarm_that_the_disk_has_refused_is_written_at_exit(home: Home) -> None:
    guard = home.create().data.erase_guard
    with home.failing("open", "open_file"):
        path = add(home, attrs.evolve(ALARM, is_on_disk=False))
        path.unlink()
        guard.files.prune()

    guard.process_ends()

    assert directory.read_note(str(path)).state is State.MISSING and f"{path.name}.note.part" in home.synced


def test_only_the_latest_alarms_without_a_file_are_remembered(home: Home) -> None:
    files = home.create().data.erase_guard.files
    paths = [add(home, ALARM, age_s=-number) for number in range(directory.NOTES_MAX + 1)]
    home.patch.setattr(MACHINE.files, "free_bytes", lambda _directory: 0)

    files.prune()

    assert [file.name for file in files.all()] == [path.name for path in paths[1:]]


def test_retention_spares_the_file_that_is_the_dbfilename_and_begins_with_the_least_valuable(home: Home) -> None:
    server = home.create()
    quiet, old_s = attrs.evolve(DOUBT, state=State.QUIET), directory.QUIET_AGE_S_MAX
    paths = [add(home, quiet, age_s=age_s) for age_s in (old_s + 2, old_s + 1, old_s)] + [add(home, ALARM)]
    server.settings.dbfilename = paths[0].name

    server.data.erase_guard.tick()
    assert [path.exists() for path in paths] == [True, False, True, True]
    server.data.erase_guard.files.delete_one()
    assert [path.exists() for path in paths] == [True, False, False, True]
    assert home.logged("Removed the safety snapshot") == 2 and not home.logged("may be lost")


@pytest.mark.parametrize(
    ("facts", "address"),
    [
        (REPLICA, "10.0.0.7:7"),
        (REPLICA | {"replication.state.master_host": "::1"}, "[::1]:7"),
        ({}, "own:6379"),
        ({"settings.port": 0, "settings.tls_port": 9}, "own:9"),
    ],
    ids=rows,
)
def test_restore_command_names_the_master_and_the_slots_of_the_shard(home: Home, facts: Facts, address: str) -> None:
    files = home.create(facts, {"reactor.acceptor.local_host()": "own"}).data.erase_guard.files
    cluster = home.join(slots=() if "7" in address else range(5))
    if "7" in address:
        cluster.replicate(cluster.peer("a", slots=range(5)))

    assert files.restore_command("kept").replace("'", "").endswith(f"restore {address} kept --slots 0-4 --replace")


def test_unexpected_exception_in_a_verdict_is_reported_and_the_file_stays(home: Home) -> None:
    server = home.create({"replication.has_keys": lambda: 1 // 0})
    calls, path = calls_of(server, "report_exception"), add(home, LOSS)

    home.run_tasks()

    assert len(calls) == 1 and path.exists()
