"""The directory of a backup and its manifest."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from cluster.admin.backups.directory import NewDirectory
from cluster.admin.backups.file_names import MANIFEST_NAME
from cluster.admin.backups.manifest import Manifest, ShardFile, manifest_text, read_manifest, verify
from cluster.admin.errors import Refused


def write_backup(path: Path) -> Manifest:
    with NewDirectory(str(path)) as directory:
        shard = ShardFile(directory.write("shard-1.rdb", [b"ab", b"c"]), ((0, 16383),), (), (), {0: 3}, "", "", "", 0)
        manifest = Manifest(1, 5, (shard,), None, None)
        directory.write(MANIFEST_NAME, [manifest_text(manifest).encode()])
        assert not (path / MANIFEST_NAME).exists()
        directory.publish()
    return manifest


@pytest.mark.parametrize("exists", [False, True])
def test_a_new_or_empty_directory_gets_files_that_only_the_owner_can_read(tmp_path: Path, exists: bool) -> None:
    if exists:
        (tmp_path / "b").mkdir(0o755)

    manifest = write_backup(tmp_path / "b")

    assert read_manifest(tmp_path / "b") == manifest
    verify(tmp_path / "b", manifest)
    modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.rglob("*")}
    assert modes == {"b": 0o700, "shard-1.rdb": 0o600, MANIFEST_NAME: 0o600}


@pytest.mark.parametrize(
    ("name", "cause"), [(".", "is not empty"), ("file", "is not a directory"), ("no/b", "No such file or directory")]
)
def test_an_unfit_target_stays_as_it_is(tmp_path: Path, name: str, cause: str) -> None:
    (tmp_path / "file").touch()

    with pytest.raises(Refused, match=cause):
        write_backup(tmp_path / name)

    assert os.listdir(tmp_path) == ["file"]


def test_an_empty_name_is_refused() -> None:
    with pytest.raises(Refused, match="directory name is empty"), NewDirectory(""):
        pass


def test_an_empty_directory_in_an_unwritable_one_gets_advice(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "b").mkdir()
    monkeypatch.setattr(os, "access", lambda path, _mode: not tmp_path.samefile(path))  # Root can write everywhere.

    with pytest.raises(Refused, match="is not writable") as refusal:
        write_backup(tmp_path / "b")

    assert refusal.value.hint.endswith("b/backup-1")


@pytest.mark.parametrize("syncs", range(4))
def test_a_full_disk_leaves_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, syncs: int) -> None:
    left = iter(range(syncs))

    def sync(_descriptor: int) -> None:
        if next(left, None) is None:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "fsync", sync)

    with pytest.raises(Refused, match="No space left on device"):
        write_backup(tmp_path / "b")

    assert os.listdir(tmp_path) == []


@pytest.mark.parametrize(
    ("name", "old", "new", "cause"),
    [
        ("shard-1.rdb", "abc", "abd", "its checksum"),
        ("shard-1.rdb", "abc", "ab", "has 2 bytes, but the manifest says 3"),
        (MANIFEST_NAME, "16383", "16382", "every slot exactly once"),
        (MANIFEST_NAME, "shard-1", "../shard-1", "not a file name"),
        (MANIFEST_NAME, '"format_version": 1', '"format_version": 2', "has format 2"),
        (MANIFEST_NAME, '"size": 3', '"size": "3"', "Expected `int`, got `str` - at .*file.size"),
        (MANIFEST_NAME, '"size": 3', '"size": -3', "Expected `int` >= 0"),
        (MANIFEST_NAME, '"importing": []', '"importing": [16384]', "Expected `int` <= 16383"),
        (MANIFEST_NAME, '"importing"', '"imported"', "missing required field `importing`"),
        (MANIFEST_NAME, '"0": 3', '"first": 3', "shards.*keys"),
        (MANIFEST_NAME, '"users"', '"user"', "missing required field `users`"),
        (MANIFEST_NAME, "{", "", "is damaged"),
    ],
)
def test_damage_is_named(tmp_path: Path, name: str, old: str, new: str, cause: str) -> None:
    write_backup(tmp_path / "b")
    path = tmp_path / "b" / name
    path.write_text(path.read_text().replace(old, new))

    with pytest.raises(Refused, match=cause):
        verify(tmp_path / "b", read_manifest(tmp_path / "b"))


@pytest.mark.parametrize(
    ("existing", "suggested"),
    [(["b"], "b-2"), (["backup-1", "backup-2"], "backup-3"), (["2026-12-31"], "2026-12-31-2")],
)
def test_a_second_backup_is_sent_beside_the_first(tmp_path: Path, existing: list[str], suggested: str) -> None:
    for name in existing:
        write_backup(tmp_path / name)
    with pytest.raises(Refused) as refusal, NewDirectory(f"{tmp_path / existing[0]}/"):
        pass
    assert refusal.value.hint.endswith(f" {tmp_path / suggested}")
