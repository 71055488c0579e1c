"""Tests of the append only file: failed writes and fsyncs, and the recovery from them."""

from __future__ import annotations

import errno
import itertools
import os
import stat
from pathlib import Path

import pytest

from cluster.base import system
from cluster.store.persistence.aof_rewrite import FAILURES_BEFORE_LIMIT
from tests.store.persistence.aof_harness import SELECT_0, Died, Harness, Host, make, opened
from tests.support.wire import encode

pytestmark = pytest.mark.usefixtures("now")


@pytest.mark.ci
def test_after_a_failed_sync_only_a_rewrite_is_trusted(tmp_path: Path, now: list[int]) -> None:
    """A second fsync of the same file would succeed, although the kernel may have dropped the pages."""
    bench = opened(tmp_path)
    now[0] += 1
    bench.feed(("INCR", "a"))
    bench.aof.flush()
    bench.host.syncs.pop()(errno.EIO)
    assert bench.aof.write_error == errno.EIO and not bench.aof.last_write_ok
    assert bench.host.said("Fail to fsync the AOF file: Input/output error")
    now[0] += 1
    bench.feed(("INCR", "a"))  # The server may write without a client, for example after an expiry.
    bench.aof.flush()
    bench.host.syncs.pop()(0)
    assert bench.aof.write_error == errno.EIO

    bench.aof.cron()
    assert bench.aof.write_error == errno.EIO
    bench.finish_rewrite()
    assert not bench.aof.write_error and bench.aof.last_write_ok
    assert bench.manifest() == ["appendonly.aof.2.base.rdb b", "appendonly.aof.2.incr.aof i"]
    assert bench.host.refusals_changed == 2


@pytest.mark.ci
def test_a_failed_sync_of_what_a_rewrite_left_open_needs_another_rewrite(tmp_path: Path, now: list[int]) -> None:
    bench = opened(tmp_path)
    assert bench.aof.rewrites.start()
    now[0] += 1
    bench.feed(("INCR", "a"))
    bench.aof.flush()
    bench.host.syncs.pop()(errno.EIO)
    bench.finish_rewrite()
    assert bench.aof.write_error == errno.EIO  # The new base does not include the data of that file.
    bench.aof.cron()
    bench.finish_rewrite()
    assert not bench.aof.write_error


@pytest.mark.ci
def test_a_rewrite_that_is_to_repair_the_file_is_tried_again(tmp_path: Path, now: list[int]) -> None:
    bench = opened(tmp_path)
    bench.slow_down(10_000_000)
    now[0] += 1
    bench.feed(("INCR", "a"))
    bench.aof.flush()
    bench.host.syncs.pop()(errno.EIO)
    attempts = []
    for _second in range(200):
        now[0] += 1
        bench.aof.cron()
        if bench.saver.child is not None:
            attempts.append(now[0])
            bench.kill_rewrite_from_outside()
    assert bench.aof.write_error == errno.EIO
    waits = [later - sooner for sooner, later in itertools.pairwise(attempts)]
    assert waits == [1, 2, 4, 8, 16, 32, 60, 60]


def given_a_full_disk(monkeypatch: pytest.MonkeyPatch, room: int) -> list[int]:
    """Make writes fail after ``room`` bytes. The test can change this number."""
    left = [room]
    write = os.write

    def limited(fd: int, data: bytes) -> int:
        if left[0] <= 0:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        taken = write(fd, bytes(data)[: left[0]])
        left[0] -= taken
        return taken

    monkeypatch.setattr(os, "write", limited)
    return left


@pytest.mark.parametrize("room", [0, 10])
def test_a_full_disk_refuses_writes_and_recovers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, now: list[int], room: int
) -> None:
    bench = opened(tmp_path, appendfsync="no")
    bench.feed(("SET", "a", "1"))
    bench.aof.flush()
    before = bench.text()
    left = given_a_full_disk(monkeypatch, room)
    bench.feed(("SET", "b", "2"))
    bench.aof.flush()

    assert bench.text() == before  # No partly written data remains.
    assert bench.aof.write_error == errno.ENOSPC
    assert bench.host.said("Short write while writing to the AOF file: (nwritten=10" if room else "Error writing to")
    bench.aof.retry_write()
    assert bench.aof.write_error
    left[0] = 1 << 20
    bench.feed(("SET", "c", "3"))
    bench.aof.retry_write()
    assert not bench.aof.write_error
    assert bench.text() == before + encode("SET", "b", 2) + encode("SET", "c", 3)
    assert bench.host.said("AOF write error looks solved, Redis can write again.")


def test_a_short_write_that_cannot_be_undone_is_completed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, now: list[int]
) -> None:
    bench = opened(tmp_path, appendfsync="no")
    left = given_a_full_disk(monkeypatch, 10)

    def refuse(_fd: int, _size: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "ftruncate", refuse)
    bench.feed(("SET", "b", "2"))
    bench.aof.flush()
    assert len(bench.text()) == bench.aof.incr_size == 10
    left[0] = 1 << 20
    bench.aof.retry_write()
    assert bench.text() == SELECT_0 + encode("SET", "b", 2)
    assert bench.aof.incr_size == len(bench.text())


def test_a_large_value_between_small_ones_is_written_whole_after_a_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, now: list[int]
) -> None:
    bench = opened(tmp_path, appendfsync="no")
    commands = [("SET", "a", "1"), ("SET", "b", "x" * (2 << 20)), ("SET", "c", "3")]
    left = given_a_full_disk(monkeypatch, 1 << 20)
    for words in commands:
        bench.feed(words)
    bench.aof.flush()
    assert bench.text() == b""
    left[0] = 1 << 30
    bench.feed(commands[0])
    bench.aof.retry_write()
    assert bench.text() == SELECT_0 + b"".join(encode(*words) for words in (*commands, commands[0]))
    assert bench.aof.incr_size == len(bench.text())


def test_always_ends_the_process_rather_than_break_its_word(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bench = opened(tmp_path, appendfsync="always")
    given_a_full_disk(monkeypatch, 0)
    bench.feed(("SET", "b", "2"))
    with pytest.raises(Died):
        bench.aof.flush()
    assert bench.host.said("Can't recover from AOF write error when the AOF fsync policy is 'always'. Exiting...")


def test_always_ends_the_process_when_it_cannot_sync(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bench = opened(tmp_path, appendfsync="always")

    def refuse(_fd: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(system, "sync_data", refuse)
    bench.feed(("SET", "b", "2"))
    with pytest.raises(Died):
        bench.aof.flush()
    assert bench.host.said("Can't persist AOF for fsync error")


def given_a_file_that_is_too_large(monkeypatch: pytest.MonkeyPatch, bench: Harness, room: int = 0) -> None:
    """Let the present file take only ``room`` more bytes. Other files take all."""
    present, write = os.fstat(bench.aof.descriptor), os.write
    limit = present.st_size + room

    def limited(fd: int, data: bytes) -> int:
        if not os.path.samestat(file := os.fstat(fd), present):
            return write(fd, data)
        if file.st_size >= limit:
            raise OSError(errno.EFBIG, os.strerror(errno.EFBIG))
        return write(fd, bytes(data)[: limit - file.st_size])

    monkeypatch.setattr(os, "write", limited)


@pytest.mark.ci
@pytest.mark.parametrize("room", [0, 10])
@pytest.mark.parametrize("succeeds", [False, True])
def test_a_rewrite_gives_the_writes_that_the_old_file_refuses_a_file_of_their_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, room: int, succeeds: bool
) -> None:
    """A start finds each write once: during the rewrite, after its failure and after its success."""
    bench, select = opened(tmp_path), encode("SELECT", 3)
    bench.slow_down(0 if succeeds else 10_000_000)
    bench.feed(("INCR", "written"), database=3)
    bench.aof.flush()
    given_a_file_that_is_too_large(monkeypatch, bench, room)
    bench.feed(("INCR", "waiting"), database=3)
    bench.aof.flush()
    assert bench.aof.write_error

    assert bench.aof.rewrites.start()

    assert not bench.aof.write_error
    bench.feed(("INCR", "later"), database=3)
    bench.aof.flush()
    files = [f"appendonly.aof.{number}.incr.aof i" for number in (1, 2, 3)]
    assert bench.manifest() == ["appendonly.aof.1.base.rdb b", *files]
    assert [bench.text(number) for number in (1, 2, 3)] == [
        select + encode("INCR", key) for key in ("written", "waiting", "later")
    ]
    if succeeds:
        bench.finish_rewrite()
        assert bench.manifest() == ["appendonly.aof.2.base.rdb b", files[2]]
    else:
        bench.kill_rewrite_from_outside()
        assert bench.manifest() == ["appendonly.aof.1.base.rdb b", *files]


def test_no_rewrite_begins_while_no_file_takes_the_waiting_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The new base and the next file would both have them, and a start would run them twice."""
    bench = opened(tmp_path, auto_aof_rewrite_min_size=1)
    bench.feed(("SET", "a", "1" * 1000))
    bench.aof.flush()
    left = given_a_full_disk(monkeypatch, 0)
    bench.feed(("INCR", "b"))

    for _tick in range(20):
        bench.aof.cron()

    assert (bench.aof.rewrites.failures, bench.aof.rewrites.count) == (FAILURES_BEFORE_LIMIT, 0)
    left[0] = 1 << 20
    bench.aof.retry_write()
    later_files = [bench.text(file.number) for file in bench.aof.directory.manifest.incrs[1:]]
    assert later_files == [b"", b"", SELECT_0 + encode("INCR", "b")]


def test_no_file_follows_one_that_ends_in_a_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_fd: int, _size: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    bench = opened(tmp_path)
    left = given_a_full_disk(monkeypatch, 10)
    monkeypatch.setattr(os, "ftruncate", refuse)
    bench.feed(("INCR", "a"))

    assert not bench.aof.rewrites.start()
    assert len(bench.manifest()) == 2

    left[0] = 1 << 20
    bench.aof.retry_write()
    assert not bench.aof.ends_in_a_command


@pytest.mark.ci
@pytest.mark.parametrize("is_member", [False, True])
def test_only_a_repair_begins_a_file_behind_a_failed_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_member: bool
) -> None:
    """A power cut could keep the next file, and lose the end of the old one."""

    def refuse(_fd: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    bench = opened(tmp_path)
    monkeypatch.setattr(Host, "outlives_disk_errors", lambda _host: is_member)
    monkeypatch.setattr(system, "sync_data", refuse)
    bench.feed(("INCR", "a"))

    assert not bench.aof.rewrites.start()
    assert len(bench.manifest()) == 2

    bench.aof.cron()
    assert bench.aof.rewrites.is_running is not is_member
    bench.aof.rewrites.kill()


def given_directories_that_fail_to_sync(monkeypatch: pytest.MonkeyPatch) -> None:
    fsync = os.fsync

    def refuse_directories(fd: int) -> None:
        if stat.S_ISDIR(os.fstat(fd).st_mode):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        fsync(fd)

    monkeypatch.setattr(os, "fsync", refuse_directories)


@pytest.mark.ci
def test_a_manifest_whose_name_is_not_synced_promises_nothing(tmp_path: Path) -> None:
    """After a power cut, the former manifest would not name the file with the later writes."""
    bench = opened(tmp_path, appendfsync="always")
    with pytest.MonkeyPatch.context() as patch:
        given_directories_that_fail_to_sync(patch)
        bench.aof.directory.save(bench.aof.directory.manifest.with_incr("appendonly.aof"))

    assert bench.aof.write_error == errno.EIO
    assert not bench.aof.has_synced(bench.aof.position)

    bench.aof.cron()
    bench.finish_rewrite()
    assert not bench.aof.write_error


def test_a_start_syncs_the_manifest_that_it_has_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The former process may have ended between the rename and the sync."""
    opened(tmp_path)
    given_directories_that_fail_to_sync(monkeypatch)

    assert opened(tmp_path).aof.write_error == errno.EIO


def test_an_aof_directory_without_a_manifest_gets_its_name_synced(tmp_path: Path, monkeypatch) -> None:
    """A failed or killed start has left it. A power cut could remove it, with all files that were synced in it."""
    directory, synced = make(tmp_path).aof.directory, []
    os.mkdir(directory.path(""))
    monkeypatch.setattr("cluster.store.persistence.aof_directory.sync_directory", synced.append)

    directory.create()

    assert directory.parent in synced
