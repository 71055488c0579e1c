"""Tests of the append only file: rewrites, and switching the file on and off."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest

from cluster.store.persistence.aof import SYNC_AHEAD_BYTES
from cluster.store.persistence.aof_adapter import AofState
from cluster.store.persistence.child import ChildKind, ChildProcess
from tests.store.persistence.aof_harness import SELECT_0, make, opened
from tests.support.waiting import eventually
from tests.support.wire import encode

pytestmark = pytest.mark.usefixtures("now")


@pytest.mark.ci
def test_a_rewrite_replaces_all_files(tmp_path: Path) -> None:
    bench = opened(tmp_path)
    database = bench.keyspace.databases[0]
    database.put(b"a", b"1")
    bench.feed(("SET", "a", "1"))
    assert bench.aof.rewrites.start()
    bench.feed(("SET", "b", "2"))
    bench.aof.flush()
    assert bench.finish_rewrite().success

    assert bench.manifest() == ["appendonly.aof.2.base.rdb b", "appendonly.aof.2.incr.aof i"]
    assert bench.text(2) == SELECT_0 + encode("SET", "b", 2)
    assert sorted(path.name for path in (tmp_path / "appendonlydir").iterdir()) == [
        "appendonly.aof.2.base.rdb",
        "appendonly.aof.2.incr.aof",
        "appendonly.aof.manifest",
    ]
    base_size = (tmp_path / "appendonlydir" / "appendonly.aof.2.base.rdb").stat().st_size
    assert bench.aof.current_size == bench.aof.rewrite_base_size == base_size + len(bench.text(2))
    assert bench.aof.rewrites.last_ok


@pytest.mark.ci
def test_without_automatic_removal_the_former_files_stay_as_history(tmp_path: Path) -> None:
    bench = opened(tmp_path, aof_disable_auto_gc=True)
    assert bench.aof.rewrites.start()
    assert bench.finish_rewrite().success

    assert {"appendonly.aof.1.base.rdb h", "appendonly.aof.1.incr.aof h"} < set(bench.manifest())
    assert bench.text(1) == b""


@pytest.mark.ci
@pytest.mark.parametrize("is_durable", [False, True])
def test_failures_leave_everything_in_place_and_slow_down(tmp_path: Path, now: list[int], is_durable: bool) -> None:
    bench = opened(tmp_path, auto_aof_rewrite_min_size=0)
    bench.host.is_durable = is_durable
    bench.slow_down(10_000_000)
    bench.feed(("SET", "a", "1"))
    bench.aof.flush()
    for _ in range(3):
        assert bench.aof.rewrites.start()
        assert bench.kill_rewrite_from_outside().signal == 9
    assert bench.manifest() == [
        "appendonly.aof.1.base.rdb b",
        *(f"appendonly.aof.{n}.incr.aof i" for n in (1, 2, 3, 4)),
    ]
    assert bench.aof.rewrites.consecutive_failures == 3

    for minutes in (1, 2, 4):
        bench.host.lines.clear()
        bench.aof.cron()
        assert bench.host.said(f"will retry in {minutes} minutes")
        now[0] += minutes * 60 - 1
        bench.aof.cron()
        assert bench.saver.child is None
        now[0] += 1
        bench.aof.cron()
        bench.kill_rewrite_from_outside()


@pytest.mark.ci
def test_growth_starts_a_rewrite(tmp_path: Path) -> None:
    bench = opened(tmp_path, auto_aof_rewrite_min_size=2000, auto_aof_rewrite_percentage=100)
    bench.aof.loaded(1500, 1000)
    bench.aof.cron()
    assert bench.saver.child is None
    bench.feed(("SET", "a", "x" * 600))
    bench.aof.flush()
    bench.aof.cron()
    assert bench.host.said("Starting automatic rewriting of AOF on")
    assert bench.finish_rewrite().success


@pytest.mark.ci
@pytest.mark.parametrize("is_scheduled", [False, True])
@pytest.mark.parametrize("sizes", [(4, 1, 0), (1, 1)], ids=["the rest is small", "the disk does not catch up"])
def test_a_due_rewrite_syncs_much_data_in_the_background_first(
    tmp_path: Path, sizes: tuple[int, ...], is_scheduled: bool
) -> None:
    bench = opened(tmp_path, appendfsync="no", auto_aof_rewrite_min_size=1 << 40 if is_scheduled else 0)
    bench.aof.rewrites.scheduled = is_scheduled

    for size in sizes:
        assert bench.saver.child is None
        bench.feed(("SET", "a", "x" * size * SYNC_AHEAD_BYTES))
        bench.aof.flush()
        if bench.host.syncs:
            bench.aof.cron()
            assert bench.saver.child is None
            bench.host.syncs.pop()(0)
        bench.aof.cron()

    assert bench.finish_rewrite().success


@pytest.mark.ci
@pytest.mark.parametrize("is_rewriting", [False, True])
def test_switched_on_while_running_it_counts_from_the_end_of_its_first_rewrite(
    tmp_path: Path, is_rewriting: bool
) -> None:
    bench = make(tmp_path)
    bench.slow_down(10_000_000)
    if is_rewriting:
        assert bench.aof.rewrites.start()
    bench.feed(("SET", "a", "0"))  # The file is off, so this is not written.
    assert bench.aof.start()
    assert bench.host.said("Killing running AOF rewrite child") is is_rewriting
    assert bench.aof.state is AofState.WAIT_REWRITE
    bench.feed(("SET", "b", "2"))
    bench.aof.flush()
    assert not (tmp_path / "appendonlydir" / "appendonly.aof.manifest").exists()
    bench.kill_rewrite_from_outside()
    bench.slow_down(0)
    assert bench.host.said("Removing the temp incr aof file")
    assert bench.aof.rewrites.scheduled
    bench.feed(("SET", "c", "3"))  # The next rewrite includes this write.
    bench.aof.cron()
    bench.feed(("SET", "d", "4"))
    bench.aof.flush()
    assert bench.finish_rewrite().success
    assert bench.aof.state is AofState.ON
    assert bench.manifest() == ["appendonly.aof.1.base.rdb b", "appendonly.aof.1.incr.aof i"]
    assert bench.text() == SELECT_0 + encode("SET", "d", 4)


@pytest.mark.ci
@pytest.mark.parametrize("reason", ["child", "in_transaction"])
def test_switched_on_at_a_bad_time_it_waits(tmp_path: Path, reason: str) -> None:
    bench = make(tmp_path)
    setattr(bench.host, reason, True)
    assert bench.aof.start()
    assert bench.aof.rewrites.scheduled
    assert bench.saver.child is None
    setattr(bench.host, reason, False)
    bench.aof.cron()
    assert bench.finish_rewrite().success


@pytest.mark.slow
def test_a_leftover_temporary_incr_file_is_replaced_and_not_truncated(tmp_path: Path) -> None:
    """A power cut can undo a truncation, which would bring back the commands of a rewrite that was given up."""
    bench, leftover = make(tmp_path), tmp_path / "appendonlydir" / "temp-appendonly.aof.incr"
    leftover.parent.mkdir()
    leftover.write_bytes(SELECT_0)

    with leftover.open("rb") as former:
        assert bench.aof.start()
        assert former.read() == SELECT_0

    assert bench.finish_rewrite().success


@pytest.mark.ci
def test_switched_off_it_is_complete_and_the_child_goes(tmp_path: Path) -> None:
    bench = opened(tmp_path, rdb_key_save_delay=60_000_000)
    bench.keyspace.databases[0].put(b"a", b"1")
    bench.feed(("SET", "a", "1"))
    assert bench.aof.rewrites.start()
    pid = bench.saver.child.pid if bench.saver.child else 0
    bench.aof.stop()
    assert bench.aof.state is AofState.OFF
    assert bench.saver.child is None
    assert bench.host.said(f"Killing running AOF rewrite child: {pid}")
    assert bench.text() == SELECT_0 + encode("SET", "a", 1)
    assert not list(tmp_path.glob("temp-*"))


def test_a_manifest_that_cannot_be_written_is_no_rewrite(tmp_path: Path) -> None:
    bench = opened(tmp_path)
    (tmp_path / "appendonlydir" / "temp-appendonly.aof.manifest").mkdir()
    assert not bench.aof.rewrites.start()
    assert bench.host.said("Can't open the AOF manifest file temp-appendonly.aof.manifest: Is a directory")
    assert not bench.aof.rewrites.last_ok
    bench.feed(("SET", "a", "1"))
    bench.aof.flush()
    assert bench.text() == SELECT_0 + encode("SET", "a", 1)


@pytest.mark.ci
def test_the_child_is_not_left_behind(tmp_path: Path) -> None:
    bench = opened(tmp_path, rdb_key_save_delay=60_000_000)
    for number in range(20):
        key = b"%d" % number
        bench.keyspace.databases[0].put(key, b"1")
    assert bench.aof.rewrites.start()
    child = bench.saver.child
    assert isinstance(child, ChildProcess)
    assert child.kind is ChildKind.AOF
    eventually(lambda: list(tmp_path.glob(f"temp-rewriteaof-{child.pid}.aof")))
    bench.aof.rewrites.kill()
    assert not list(tmp_path.glob("temp-*"))


@pytest.mark.ci
@pytest.mark.parametrize("problem", [0, errno.EIO])
def test_effects_are_synced_only_when_the_previous_file_is_too(tmp_path: Path, problem: int) -> None:
    bench = opened(tmp_path)
    bench.feed(("SET", "old", "file"))
    assert bench.aof.rewrites.start()
    bench.settings.appendfsync = "always"
    bench.feed(("SET", "new", "file"))
    bench.aof.flush()
    assert not bench.aof.has_synced(bench.aof.position)
    bench.host.syncs.pop()(problem)
    assert bench.aof.has_synced(bench.aof.position) == (not problem)
    bench.finish_rewrite()
    assert bench.aof.has_synced(bench.aof.position)
