"""The file nodes.conf: its lock, and saves that never leave half a file."""

from __future__ import annotations

import errno
import itertools
import multiprocessing
import os
import re
from pathlib import Path

import pytest

from cluster.base.errors import ConfigError
from cluster.gossip.nodes_conf.file import STEP_BYTES, NodesConfFile
from cluster.gossip.nodes_conf.parser import parse
from cluster.gossip.nodes_conf.serializer import format_nodes_conf
from tests.gossip.nodes_conf.test_format import NOW_MS, WRITTEN_BY_REDIS, A
from tests.support.disk_faults import fail


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "nodes.conf"


def text_of(path: Path) -> str:
    """Return the content without the spaces that round its length up."""
    return re.sub(" +\n", "\n", path.read_text())


def test_missing_or_empty_nodes_conf_loads_as_no_configuration(path: Path) -> None:
    file = NodesConfFile(path)
    assert file.load(NOW_MS) is None
    file.lock()  # Makes an empty one.
    assert path.exists()
    assert file.load(NOW_MS) is None
    file.close()


@pytest.mark.parametrize("fsync", [False, True])
def test_saved_nodes_conf_loads_again_and_leaves_no_temporary_file(path: Path, fsync: bool) -> None:
    file = NodesConfFile(path)
    file.lock()
    file.save("something much longer than what follows, to be replaced as a whole" * 1000, fsync=fsync)
    file.save(WRITTEN_BY_REDIS, fsync=fsync)

    assert text_of(path) == WRITTEN_BY_REDIS
    loaded = file.load(NOW_MS)
    assert loaded is not None
    assert loaded.state.myself.node_id == A
    assert [entry.name for entry in path.parent.iterdir()] == ["nodes.conf"]
    file.close()


def test_shortened_nodes_conf_is_padded_with_blank_lines_until_it_is_synced(path: Path) -> None:
    file = NodesConfFile(path)
    file.lock()
    file.save("y" * STEP_BYTES + "\n", fsync=True)

    file.save("x\n", fsync=False)
    assert text_of(path) == "x\n" + "\n" * STEP_BYTES

    file.sync()
    assert text_of(path) == "x\n"
    file.close()


@pytest.mark.ci
@pytest.mark.parametrize("fsync", [False, True])
def test_power_loss_while_nodes_conf_grows_leaves_either_the_old_or_the_new_epochs(
    path: Path, monkeypatch: pytest.MonkeyPatch, fsync: bool
) -> None:
    """The disk can have any content since the last fsync, with any length since then."""
    file = NodesConfFile(path)
    file.lock()
    file.save(WRITTEN_BY_REDIS, fsync=True)
    unsynced, votes = [path.read_bytes()], set()
    real_pwrite = os.pwrite

    def pwrite(fd: int, data: bytes, offset: int) -> int:
        written = real_pwrite(fd, data, offset)
        unsynced.append(path.read_bytes())
        for content, other in itertools.product(unsynced, repeat=2):
            after_cut = path.with_name("after-cut.conf")
            after_cut.write_bytes(content[: len(other)].ljust(len(other), b"\0"))
            loaded = NodesConfFile(after_cut).load(NOW_MS)
            assert loaded is not None
            votes.add((loaded.state.current_epoch, loaded.state.last_vote_epoch))
        return written

    def sync(_fd: int) -> None:
        del unsynced[:-1]

    monkeypatch.setattr(os, "pwrite", pwrite)
    monkeypatch.setattr(os, "fsync", sync)
    nodes = WRITTEN_BY_REDIS.partition("vars")[0]
    for more_bytes in (0, 20, STEP_BYTES, 3 * STEP_BYTES):
        file.save(nodes + "\n" * more_bytes + "vars currentEpoch 10 lastVoteEpoch 10\n", fsync=fsync)

    assert votes == {(9, 6), (10, 10)}
    file.close()


@pytest.mark.parametrize("fsync", [False, True])
def test_nodes_conf_save_that_fits_the_padded_length_needs_only_one_pwrite_and_its_fsync(
    path: Path, monkeypatch: pytest.MonkeyPatch, fsync: bool
) -> None:
    file = NodesConfFile(path)
    file.lock()
    file.save("x\n", fsync=True)
    calls: list[str] = []
    for name in ("pwrite", "fsync", "ftruncate", "rename"):
        real = getattr(os, name)
        monkeypatch.setattr(os, name, lambda *a, real=real, name=name: (calls.append(name), real(*a))[1])

    file.save("y" * (STEP_BYTES - 1) + "\n", fsync=fsync)

    assert calls == ["pwrite"] + ["fsync"] * fsync
    file.close()


def test_nodes_conf_with_trailing_zero_bytes_from_an_interrupted_save_loads(path: Path) -> None:
    path.write_text(WRITTEN_BY_REDIS + "\0" * 13)

    loaded = NodesConfFile(path).load(NOW_MS)

    assert loaded is not None
    assert loaded.state.myself.node_id == A


def test_nodes_conf_lock_excludes_a_second_node_even_after_saves(path: Path) -> None:
    first, second = NodesConfFile(path), NodesConfFile(path)
    first.lock()
    for _ in range(3):
        with pytest.raises(ConfigError, match=r"^Sorry, the cluster configuration file .* is already used by"):
            second.lock()
        first.save(WRITTEN_BY_REDIS, fsync=False)
    first.close()
    second.lock()
    second.close()


def test_nodes_conf_lock_is_taken_on_the_new_file_if_the_file_is_replaced_between_open_and_flock(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other node replaces the file and exits between open and flock. The lock must be on the new file."""
    other, ours = NodesConfFile(path), NodesConfFile(path)
    other.lock()
    real_open = os.open
    opened: list[str] = []

    def open_then_lose_the_race(name: str, *arguments: int) -> int:
        fd = real_open(name, *arguments)
        if name == ours.path and not opened:
            opened.append(name)
            other.save(WRITTEN_BY_REDIS, fsync=False)
            other.close()
        return fd

    monkeypatch.setattr(os, "open", open_then_lose_the_race)
    ours.lock()
    monkeypatch.undo()

    with pytest.raises(ConfigError, match="already used"):
        NodesConfFile(path).lock()
    ours.close()


def test_failed_nodes_conf_save_keeps_the_old_file_and_its_lock(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = NodesConfFile(path)
    file.lock()
    file.save(WRITTEN_BY_REDIS, fsync=True)

    def no_space(fd: int, data: bytes) -> int:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "write", no_space)
    monkeypatch.setattr(os, "pwrite", lambda fd, data, offset: 0)
    for fsync in (True, False):
        with pytest.raises(OSError, match="No space left"):
            file.save("new" * 1000, fsync=fsync)
    monkeypatch.undo()

    assert text_of(path) == WRITTEN_BY_REDIS
    assert [entry.name for entry in path.parent.iterdir()] == ["nodes.conf"]
    with pytest.raises(ConfigError, match="already used"):
        NodesConfFile(path).lock()
    file.close()


@pytest.mark.parametrize("fsync", [False, True])
def test_small_nodes_conf_is_overwritten_in_place_without_remains_of_longer_content(
    path: Path, monkeypatch: pytest.MonkeyPatch, fsync: bool
) -> None:
    file = NodesConfFile(path)
    file.lock()
    file.save(WRITTEN_BY_REDIS * 2, fsync=True)
    inode = path.stat().st_ino
    for text in ("short\n", WRITTEN_BY_REDIS, "", "x\n"):
        file.save(text, fsync=fsync)
        if not fsync:
            file.sync()
        assert text_of(path) == text
        assert path.stat().st_ino == inode

    # Killed before the rest is cut off: blank lines, which mean nothing.
    file.save(WRITTEN_BY_REDIS + "x" * STEP_BYTES + "\n", fsync=fsync)
    monkeypatch.setattr(os, "ftruncate", lambda *_: None)
    file.save(WRITTEN_BY_REDIS, fsync=fsync)
    monkeypatch.undo()
    assert text_of(path) == WRITTEN_BY_REDIS + "\n" * STEP_BYTES
    assert format_nodes_conf(parse(path.read_text(), NOW_MS).state) == format_nodes_conf(
        parse(WRITTEN_BY_REDIS, NOW_MS).state
    )
    file.close()


@pytest.mark.parametrize("error", [errno.EBUSY, errno.EACCES, errno.ENOSPC])
@pytest.mark.parametrize("sizes", [(9000, 5000), (5000, 9000), (10, 9000), (9000, 10)])
def test_nodes_conf_is_written_in_place_if_rename_fails(
    path: Path, monkeypatch: pytest.MonkeyPatch, error: int, sizes: tuple[int, int]
) -> None:
    """The file is a mount of its own, its directory is read-only, or the disk has no room for a second file."""
    file = NodesConfFile(path)
    file.lock()
    file.save("a" * sizes[0], fsync=True)
    inode = path.stat().st_ino
    fail(monkeypatch, "rename", error)
    file.save("b" * sizes[1], fsync=True)
    assert text_of(path) == "b" * sizes[1] and path.stat().st_ino == inode
    file.save("c" * sizes[0], fsync=False)
    file.sync()
    assert text_of(path) == "c" * sizes[0]
    assert os.listdir(path.parent) == ["nodes.conf"]
    with pytest.raises(ConfigError, match="already used"):
        NodesConfFile(path).lock()
    file.close()


def test_nodes_conf_keeps_its_old_content_if_the_new_content_does_not_fit_on_the_disk(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = NodesConfFile(path)
    file.lock()
    file.save("a" * 5000, fsync=True)
    fail(monkeypatch, "write", errno.ENOSPC)
    pwrite = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda fd, data, offset: pwrite(fd, data[: 8192 - offset], offset))
    with pytest.raises(OSError, match="No space left"):
        file.save("b" * 9000, fsync=True)
    assert text_of(path) == "a" * 5000
    file.save("b" * 8000, fsync=True)
    assert text_of(path) == "b" * 8000
    file.close()


def test_nodes_conf_is_replaced_by_a_new_file_after_a_failed_fsync(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a failed fsync the next one can succeed although pages are lost."""
    file = NodesConfFile(path)
    file.lock()
    file.save("old", fsync=True)
    inode = path.stat().st_ino
    fail(monkeypatch, "fsync", errno.EIO)
    with pytest.raises(OSError):
        file.sync()
    monkeypatch.undo()
    file.save("new", fsync=True)
    assert text_of(path) == "new" and path.stat().st_ino != inode
    file.close()


def test_nodes_conf_larger_than_a_disk_block_is_replaced_instead_of_overwritten(path: Path) -> None:
    file = NodesConfFile(path)
    file.lock()
    inodes = []
    for text, fsync in (("x", False), ("y" * 4097, False), ("z", False), ("z", True), ("z", False), ("z", True)):
        file.save(text, fsync=fsync)
        assert text_of(path) == text
        inodes.append(path.stat().st_ino)
    replaced = [after != before for before, after in itertools.pairwise(inodes)]
    # From a long file to a short one is a new file too: its first block would be neither. The first save that must be
    # durable makes a new file as well, since nothing says that the old one's name is on disk.
    assert replaced == [True, True, True, False, False]
    file.close()


@pytest.mark.linux
def test_nodes_conf_sync_fsyncs_the_file_each_time_and_its_directory_once(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = NodesConfFile(path)
    file.sync()  # Nothing is open: nothing to do.
    file.lock()
    file.save("one\n", fsync=False)
    synced: list[bool] = []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append(os.path.isdir(f"/proc/self/fd/{fd}")))
    file.sync()
    file.save("two\n", fsync=False)
    file.sync()
    assert synced == [False, True, False]
    file.close()


@pytest.mark.parametrize("fsync", [False, True])
def test_nodes_conf_that_was_deleted_or_replaced_is_recreated_and_locked_by_the_next_save(
    path: Path, fsync: bool
) -> None:
    file = NodesConfFile(path)
    file.lock()
    file.save("one\n", fsync=True)
    path.unlink()
    file.save("two\n", fsync=fsync)
    assert text_of(path) == "two\n"

    other = path.with_name("other")
    other.write_text("restored from a backup\n")
    other.rename(path)
    file.save("three\n", fsync=fsync)
    assert text_of(path) == "three\n"
    with pytest.raises(ConfigError, match="already used"):
        NodesConfFile(path).lock()
    file.close()


def test_nodes_conf_is_fsynced_before_truncation_and_replaced_by_rename_if_overwriting_stalls(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = NodesConfFile(path)
    file.lock()
    file.save("y" * STEP_BYTES + "\n", fsync=True)
    calls: list[str] = []
    for name in ("pwrite", "fsync", "ftruncate", "rename"):
        real = getattr(os, name)
        monkeypatch.setattr(os, name, lambda *a, real=real, name=name: (calls.append(name), real(*a))[1])
    file.save("x\n", fsync=True)
    assert calls == ["pwrite", "fsync", "ftruncate"]
    calls.clear()

    monkeypatch.setattr(os, "pwrite", lambda *_: 0)  # The kernel writes nothing into the old file, so it is replaced.
    file.save("y\n", fsync=True)
    assert calls == ["fsync", "rename", "fsync"]
    assert text_of(path) == "y\n"
    file.close()


def test_new_nodes_conf_is_fsynced_before_it_is_renamed_into_place(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[str] = []
    for name in ("write", "fsync", "rename"):
        real = getattr(os, name)
        monkeypatch.setattr(os, name, lambda *a, real=real, name=name: (calls.append(name), real(*a))[1])

    NodesConfFile(path).save("x\n", fsync=True)
    assert calls == ["write", "fsync", "rename", "fsync"]  # The last one is the directory's.
    calls.clear()
    NodesConfFile(path).save("x\n", fsync=False)
    assert calls == ["write", "fsync", "rename"]  # A power cut may keep the old file, but never an empty one.


def test_nodes_conf_that_is_a_symlink_is_saved_to_its_target_and_stays_a_symlink(path: Path, tmp_path: Path) -> None:
    target = tmp_path / "elsewhere" / "real.conf"
    target.parent.mkdir()
    path.symlink_to(target)
    file = NodesConfFile(path)
    file.lock()
    file.save("x\n", fsync=False)
    file.close()

    assert path.is_symlink()
    assert text_of(target) == "x\n"


def test_nodes_conf_in_a_missing_directory_is_a_config_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"Can't open .*nodes.conf in order to acquire a lock: No such file"):
        NodesConfFile(tmp_path / "nowhere" / "nodes.conf").lock()


@pytest.mark.slow
def test_nodes_conf_lock_is_not_inherited_by_a_forked_child(path: Path) -> None:
    """The child of BGSAVE can outlive a killed node, and must not keep the lock."""
    file = NodesConfFile(path)
    file.lock()
    context = multiprocessing.get_context("fork")
    running, release = context.Event(), context.Event()
    child = context.Process(target=lambda: (running.set(), release.wait()))
    child.start()
    try:
        assert running.wait(10)
        file.close()  # As the death of this process would.
        again = NodesConfFile(path)
        again.lock()
        again.close()
    finally:
        release.set()
        child.join()
