"""Tests of replacing whole files, with simulated disk errors."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from cluster.base.files.atomic_files import Replacement, Step, _may_give, reason_with_owner, sync_directory
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.persistence.snapshot import SnapshotOptions, save_file
from tests.support.disk_faults import fail, is_directory


@pytest.fixture
def path(tmp_path: Path) -> Path:
    path = tmp_path / "file"
    path.write_bytes(b"old")
    return path


def _replace(path: Path, *, has_secrets: bool = False) -> Replacement:
    replacement = Replacement(str(path), f"{path}.tmp", has_secrets=has_secrets)
    with replacement as file:
        file.write(b"new")
    return replacement


def test_content_then_name_then_directory_reach_the_disk(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    order: list[str] = []
    fsync, rename = os.fsync, os.rename

    def noted_fsync(descriptor: int) -> None:
        order.append("fsync directory" if is_directory(descriptor) else f"fsync {os.fstat(descriptor).st_size}")
        fsync(descriptor)

    def noted_rename(source: str, target: str) -> None:
        order.append("rename")
        rename(source, target)

    monkeypatch.setattr(os, "fsync", noted_fsync)
    monkeypatch.setattr(os, "rename", noted_rename)
    _replace(path)
    assert order == ["fsync 3", "rename", "fsync directory"]
    assert path.read_bytes() == b"new"


@pytest.mark.parametrize("error", [errno.EINVAL, errno.EBADF, errno.ENOTSUP, errno.ENOSYS])
def test_a_directory_without_fsync_is_no_error(path: Path, monkeypatch: pytest.MonkeyPatch, error: int) -> None:
    fail(monkeypatch, "fsync", error, is_directory)
    _replace(path)
    assert path.read_bytes() == b"new"


def test_a_directory_that_cannot_be_read_is_no_error(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fail(monkeypatch, "open", errno.EACCES, is_directory)
    sync_directory(str(path.parent))


def test_a_disk_that_fails_under_a_directory_is_an_error(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fail(monkeypatch, "fsync", errno.EIO, is_directory)
    with pytest.raises(OSError):
        sync_directory(str(path.parent))


@pytest.mark.parametrize(("call", "step"), [("open", "open"), ("fsync", "fsync"), ("rename", "rename")])
def test_what_fails_leaves_the_old_file_and_nothing_else(
    path: Path, monkeypatch: pytest.MonkeyPatch, call: str, step: Step
) -> None:
    fail(monkeypatch, call, errno.ENOSPC)
    replacement = Replacement(str(path), f"{path}.tmp")
    with pytest.raises(OSError), replacement as file:
        file.write(b"new")
    assert replacement.step == step
    monkeypatch.undo()
    assert path.read_bytes() == b"old" and os.listdir(path.parent) == ["file"]


def test_an_error_of_the_writer_leaves_the_old_file(path: Path) -> None:
    with pytest.raises(RuntimeError), Replacement(str(path), f"{path}.tmp") as file:
        file.write(b"new")
        raise RuntimeError
    assert path.read_bytes() == b"old" and os.listdir(path.parent) == ["file"]


@pytest.mark.parametrize(("before", "after"), [(None, 0o600), (0o644, 0o600), (0o640, 0o640), (0o400, 0o400)])
def test_only_the_owner_reads_secrets_unless_the_operator_chose_a_group(
    path: Path, before: int | None, after: int
) -> None:
    if before is None:
        path.unlink()
    else:
        path.chmod(before)
    _replace(path, has_secrets=True)
    assert path.stat().st_mode & 0o777 == after


def test_a_file_system_without_modes_is_no_error(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fail(monkeypatch, "fchown", errno.EPERM)
    fail(monkeypatch, "fchmod", errno.EPERM)
    _replace(path, has_secrets=True)
    assert path.read_bytes() == b"new" and path.stat().st_mode & 0o777 == 0o600


def test_an_owner_that_stays_is_not_set(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """systemd's filter of system calls kills a process at its first fchown."""
    calls: list[object] = []
    monkeypatch.setattr(os, "fchown", lambda *arguments: calls.append(arguments))
    _replace(path, has_secrets=True)
    assert calls == []


@pytest.mark.parametrize(
    ("owner", "euid", "is_allowed"),
    [((0, 1000), 1000, False), ((1000, 50), 1000, True), ((1000, 51), 1000, False), ((0, 1000), 0, True)],
)
def test_only_root_gives_files_away_and_others_choose_among_their_groups(
    owner: tuple[int, int], euid: int, is_allowed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: euid)
    monkeypatch.setattr(os, "getgroups", lambda: [1000, 50])
    assert _may_give(*owner) is is_allowed


@pytest.mark.parametrize(("umask", "mode"), [(0o000, 0o660), (0o022, 0o640), (0o077, 0o600)])
def test_snapshot_is_closed_to_other_users_and_the_umask_decides_for_the_group(
    umask: int, mode: int, tmp_path: Path
) -> None:
    before = os.umask(umask)
    try:
        assert save_file(Keyspace(1), str(tmp_path), "dump.rdb", SnapshotOptions(), 0, lambda _level, _text: None)
    finally:
        os.umask(before)
    assert (tmp_path / "dump.rdb").stat().st_mode & 0o777 == mode


def test_permission_error_names_the_other_owner_and_chown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path, denied = tmp_path / "dump.rdb", PermissionError(errno.EACCES, "Permission denied")
    path.touch()
    assert reason_with_owner(denied, str(path)) == "Permission denied"

    monkeypatch.setattr(os, "geteuid", lambda: 4242)

    reason = reason_with_owner(denied, str(path))
    assert f"{path} is the user with id {path.stat().st_uid}" in reason and f"chown 4242 {path}" in reason
