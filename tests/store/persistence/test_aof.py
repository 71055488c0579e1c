"""Tests of the append only file: the start, the framing of effects, and the time of writes and fsyncs."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from cluster.base import system
from cluster.base.errors import ConfigError
from cluster.store.keyspace.effects import ReplicasOnly
from tests.store.persistence.aof_harness import SELECT_0, make, opened
from tests.support.wire import encode

pytestmark = pytest.mark.usefixtures("now")


def test_a_new_file_has_a_base_and_an_incr_part(tmp_path: Path) -> None:
    bench = opened(tmp_path)

    assert bench.manifest() == ["appendonly.aof.1.base.rdb b", "appendonly.aof.1.incr.aof i"]
    assert bench.text() == b""


def test_a_start_syncs_the_file_that_a_killed_process_has_left(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    killed = opened(tmp_path)
    killed.feed(("SET", "a", "1"))
    killed.aof.flush()
    syncs: list[int] = []
    monkeypatch.setattr(system, "sync_data", syncs.append)

    bench = opened(tmp_path)

    assert syncs == [bench.aof.descriptor]


def test_units_are_framed_for_who_reads_them_back(tmp_path: Path) -> None:
    bench = opened(tmp_path)
    bench.feed(("SET", "a", "1"))
    bench.feed(("SET", "b", "2"), ("INCR", "b"))
    bench.feed(("SET", "c", "3"), database=7)
    bench.aof.feed([(7, ReplicasOnly([b"PUBLISH", b"x", b"y"]))])
    assert bench.text() == b""  # Data is written only by the flush.

    bench.aof.flush()

    assert bench.text() == b"".join(
        [
            SELECT_0 + encode("SET", "a", 1),
            encode("MULTI") + encode("SET", "b", 2) + encode("INCR", "b") + encode("EXEC"),
            encode("SELECT", 7) + encode("SET", "c", 3),
        ]
    )
    assert bench.aof.current_size == bench.aof.incr_size == len(bench.text())
    assert bench.aof.buffer_bytes == 0


def test_requests_of_one_iteration_are_taken_together(tmp_path: Path) -> None:
    """Each request becomes a unit, with a SELECT if the database has changed."""
    bench = opened(tmp_path)
    words = [encode("INCR", "a"), encode("INCR", "b")]
    bench.aof.feed_requests([(0, [b"INCR", b"a"]), (0, [b"INCR", b"b"])])
    bench.aof.feed_requests([(0, [b"INCR", b"a"]), (2, [b"INCR", b"b"]), (2, [b"INCR", b"a"])])
    bench.aof.feed_requests([(2, [b"INCR", b"b"])])
    bench.aof.flush()

    assert bench.text() == b"".join([SELECT_0, *words, words[0], encode("SELECT", 2), words[1], words[0], words[1]])


def test_timestamps_stand_before_what_came_then(tmp_path: Path) -> None:
    bench = opened(tmp_path, aof_timestamp_enabled=True)
    for second in (5, 5, 7):
        bench.keyspace.now_ms = second * 1000 + 999
        bench.feed(("INCR", "a"))
    bench.aof.flush()

    incr = encode("INCR", "a")
    assert bench.text() == b"#TS:5\r\n" + SELECT_0 + incr + incr + b"#TS:7\r\n" + incr


def test_always_makes_a_whole_iteration_durable_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bench = opened(tmp_path, appendfsync="always")
    events: list[str] = []
    write = os.write
    monkeypatch.setattr(os, "write", lambda fd, data: (events.append("write"), write(fd, data))[1])
    monkeypatch.setattr(system, "sync_data", lambda fd: events.append("sync"))
    for number in range(100):
        bench.feed(("SET", "a", str(number)))
    bench.aof.flush()
    bench.aof.flush()

    assert events == ["write", "sync"]


def test_everysec_syncs_in_the_background_once_a_second(tmp_path: Path, now: list[int]) -> None:
    bench = opened(tmp_path)
    for _ in range(3):
        bench.feed(("INCR", "a"))
        bench.aof.flush()
    assert bench.host.syncs == []
    now[0] += 1
    bench.aof.flush()  # Flush without new data.
    assert len(bench.host.syncs) == 1
    bench.host.syncs.pop()(0)
    now[0] += 5
    bench.aof.flush()
    assert bench.host.syncs == []  # All data is already synced.


def test_everysec_postpones_writes_while_the_disk_is_busy(tmp_path: Path, now: list[int]) -> None:
    bench = opened(tmp_path)
    now[0] += 1
    bench.feed(("INCR", "a"))
    bench.aof.flush()
    written = bench.text()
    assert bench.aof.sync_in_progress
    bench.feed(("INCR", "b"))
    bench.aof.flush()
    now[0] += 1
    bench.aof.flush()
    assert bench.text() == written
    now[0] += 1
    bench.aof.flush()
    assert bench.text() == written + encode("INCR", "b")
    assert bench.aof.delayed_syncs == 1
    assert bench.host.said("Asynchronous AOF fsync is taking too long")


def test_everysec_postpones_no_write_before_or_after_the_system_call(tmp_path: Path, now: list[int]) -> None:
    bench = opened(tmp_path)
    now[0] += 1
    bench.host.is_in_fsync = False
    for key in "ab":
        bench.feed(("INCR", key))
        bench.aof.flush()

    assert bench.aof.sync_in_progress and not bench.aof.delayed_syncs
    assert bench.text().endswith(encode("INCR", "b"))


@pytest.mark.parametrize("elapsed_s", [0, 1], ids=["alone", "with-the-periodic-one"])
def test_a_requested_fsync_postpones_no_write(tmp_path: Path, now: list[int], elapsed_s: int) -> None:
    bench = opened(tmp_path)
    now[0] += elapsed_s
    bench.feed(("INCR", "a"))
    assert bench.aof.has_synced(0) and not bench.aof.has_synced(1)
    bench.aof.request_sync(bench.aof.position)
    bench.aof.flush()
    assert bench.aof.sync_in_progress

    bench.feed(("INCR", "b"))
    bench.aof.flush()

    assert bench.text().endswith(encode("INCR", "b"))
    bench.host.syncs.pop()(0)
    assert bench.aof.has_synced(1) and not bench.aof.has_synced(2)
    bench.aof.request_sync(2)
    bench.aof.flush()
    bench.host.syncs.pop()(0)
    assert bench.aof.has_synced(2)


def test_no_sync_while_a_child_writes_if_told_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bench = opened(tmp_path, appendfsync="always", no_appendfsync_on_rewrite=True)
    syncs: list[int] = []
    monkeypatch.setattr(system, "sync_data", syncs.append)
    bench.host.child = True
    bench.feed(("SET", "b", "2"))
    bench.aof.flush()
    assert not syncs
    bench.host.child = False
    bench.aof.flush()
    assert len(syncs) == 1


def test_a_directory_that_is_none_is_no_start(tmp_path: Path) -> None:
    (tmp_path / "appendonlydir").write_text("")
    bench = make(tmp_path, appendonly=True)
    with pytest.raises(ConfigError, match="Can't open or create append-only dir appendonlydir: File exists"):
        bench.aof.open_at_start()
