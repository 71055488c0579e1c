"""Starts of a server in the test's process. test_start.py has those of simulated nodes."""

from __future__ import annotations

import pytest

from cluster.node.data_set import start
from cluster.store.recovery.start_plan import Source
from cluster.store.replication.data_files import Provenance
from tests.node.data_set.harness import Home, snapshot
from tests.support.situations import calls_of

SET = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n"


@pytest.mark.parametrize(
    ("name", "content"), [("dump.rdb", snapshot("k")[:-9]), ("appendonlydir/appendonly.aof.manifest", b"?\n")]
)
def test_start_is_refused_with_a_reason_if_a_file_is_damaged(home: Home, name: str, content: bytes) -> None:
    (home.path / "appendonlydir").mkdir()
    (home.path / name).write_bytes(content)

    assert home.run(start.load, home.create(), lambda: None) is None and home.log


@pytest.mark.parametrize("appendonly", [False, True])
def test_single_aof_of_redis_6_is_adopted_only_with_appendonly(home: Home, appendonly: bool) -> None:
    (home.path / "appendonly.aof").write_bytes(SET)

    server = home.start(appendonly=appendonly)

    assert server.replication.has_keys() is home.loaded.survey.aof.is_of_redis_6 is appendonly
    assert (home.path / "appendonly.aof").exists() is not appendonly
    home.start(appendonly=appendonly)
    assert not home.loaded.survey.aof.is_of_redis_6


def test_start_describes_its_files_until_it_is_complete_and_then_tells_every_record(home: Home) -> None:
    (home.path / "dump.rdb").write_bytes(snapshot("k"))
    server = home.create()
    parts = ("discarded_files", "sentinel_failover", "history_tracker")
    calls = calls_of(
        server, "data_locks.update", "aof.rewrites.remove_history", *(f"data.{part}.note_start" for part in parts)
    )

    loaded = home.run(start.load, server, lambda: None)
    assert server.data.starting_files.provenance is Provenance.UNKNOWN
    start.complete(server, loaded, None)

    assert server.data.starting_files is None and server.data.own_files.loaded == loaded.plan.files
    assert [name for (name,) in calls] == ["update", "remove_history", *["note_start"] * 3]
    assert not server.replication.state.started_empty


def test_start_from_an_aof_that_was_turned_on_at_run_time_locks_it_and_lets_the_save_points_act(home: Home) -> None:
    home.start({"data.ignored_files._own_aof_digest": "unconfigured"}, appendonly=True)
    home.write("k")
    server = home.create()
    calls = calls_of(server, "data_locks.claim_aof", "data.ignored_files.aof_turned_off", "data_locks.release_aof")
    loaded = home.run(start.load, server, lambda: None)
    dirty = server.keyspace.dirty

    start.complete(server, loaded, None)

    assert (
        server.data.source is Source.AOF and server.replication.has_keys() and home.logged("although appendonly is no")
    )
    assert (calls, server.keyspace.dirty) == ([("claim_aof",), ("aof_turned_off",), ("release_aof",)], dirty + 1)


def test_load_of_a_snapshot_reports_its_size_and_its_progress(home: Home) -> None:
    (home.path / "dump.rdb").write_bytes(content := snapshot("k"))
    server = home.create({"loader.end_loading()": None})

    home.run(start.load, server, lambda: None)

    assert server.loader.is_loading
    assert server.loader.progress.total_bytes == server.loader.progress.loaded_bytes == len(content)
