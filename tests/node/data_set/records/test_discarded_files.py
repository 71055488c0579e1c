"""When the files of a start have won, and when they are kept."""

from __future__ import annotations

import pytest

from cluster.node.data_set.records.discarded_files import SETTLED_MS
from cluster.store.recovery.safety_snapshots import Reason
from cluster.store.replication.data_files import DataFiles, Provenance
from cluster.store.replication.replica import ReplicaState
from tests.node.data_set.harness import MONITORED, NO_KEYS, REPLICA, Home
from tests.support.situations import Facts, calls_of, given, rows

BACKUP = {"data.own_files.loaded": DataFiles(provenance=Provenance.REPLACED)}
UNCHANGED = {"data.history_tracker.is_as_loaded": True}


def started(home: Home, *facts: Facts):
    server = home.create({"replication.has_keys()": True}, *facts)
    server.data.discarded_files.note_start()
    return server.data.discarded_files


def kept(home: Home, action: str = "keep") -> list[Reason]:
    calls = calls_of(home.server, "data.erase_guard.keep_loaded_files")
    for _ in range(2):
        getattr(home.server.data.discarded_files, action)()
    return [file.reason for _name, file in calls]


@pytest.mark.parametrize(
    ("facts", "reasons"),
    [({}, [Reason.YIELDED]), (NO_KEYS, []), (REPLICA, []), (REPLICA | BACKUP, [Reason.BACKUP])],
    ids=rows,
)
def test_loaded_files_of_a_master_or_of_a_backup_are_kept_once(home: Home, facts: Facts, reasons) -> None:
    started(home, facts)

    assert kept(home) == reasons


@pytest.mark.parametrize(
    ("at_start", "later", "reasons"),
    [(BACKUP, REPLICA, [Reason.BACKUP]), (BACKUP, {}, []), ({}, REPLICA, [])],
    ids=rows,
)
def test_exit_keeps_only_a_backup_that_is_about_to_lose(home: Home, at_start: Facts, later: Facts, reasons) -> None:
    started(home, at_start)
    given(home.server, later)

    assert kept(home, "process_ends") == reasons


@pytest.mark.parametrize(
    ("facts", "is_kept"), [({}, False), (MONITORED, True), (REPLICA, True), (BACKUP, True)], ids=rows
)
def test_replicaof_forgets_only_the_own_files_of_a_master_without_sentinels(home: Home, facts, is_kept: bool) -> None:
    files = started(home)
    given(home.server, facts)

    files.before_following()

    assert bool(kept(home)) is is_kept


def test_later_sentinel_failover_forgets_the_files_of_a_master_that_had_a_replica(home: Home) -> None:
    files = started(home, MONITORED, UNCHANGED, {"replication.state.is_superseded": True})
    home.attach(2)
    for _ in range(2):
        files.tick()
    home.server.replication.feed.replicas.clear()
    files.tick()

    files.before_following()

    assert not kept(home)


@pytest.mark.parametrize(
    ("facts", "replica", "age_ms", "has_won"),
    [
        ({}, None, SETTLED_MS, False),
        ({}, None, SETTLED_MS + 1, True),
        ({}, ReplicaState.ONLINE, 0, True),
        ({}, ReplicaState.SEND_BULK, 0, False),
        (REPLICA, ReplicaState.ONLINE, SETTLED_MS + 1, False),
        (UNCHANGED, None, SETTLED_MS + 1, False),
        (UNCHANGED, ReplicaState.ONLINE, 0, True),
        (UNCHANGED | {"replication.state.is_superseded": True}, ReplicaState.ONLINE, 0, False),
    ],
    ids=rows,
)
def test_loaded_files_win_by_a_replica_or_a_minute_after_a_write(home: Home, facts, replica, age_ms, has_won) -> None:
    files = started(home)
    given(home.server, facts)
    if replica:
        home.attach(2, replica)
    home.clock.pass_ms(age_ms)

    files.tick()

    assert bool(kept(home)) is not has_won


@pytest.mark.parametrize("has_been_ok", [False, True])
def test_unchanged_files_of_a_cluster_master_win_only_once_it_has_served(home: Home, has_been_ok: bool) -> None:
    server = home.create(UNCHANGED, keys="k")
    home.attach(2)
    home.join().state.health_clock.has_been_ok = has_been_ok

    for step in ("note_start", "before_following", "tick"):
        getattr(server.data.discarded_files, step)()

    assert bool(kept(home)) is not has_been_ok
