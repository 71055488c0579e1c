"""The directory of the append-only file."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from typing import NoReturn

import pytest

from cluster.base.errors import ConfigError
from cluster.base.machine import MACHINE
from cluster.base.settings import Settings
from cluster.store.persistence.aof_directory import AofDirectory
from tests.store.persistence.aof_harness import make, opened


def test_aof_in_the_directory_of_another_user_does_not_count_as_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def deny(*_arguments: object, **_options: object) -> NoReturn:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))

    settings = Settings(dir=str(tmp_path))
    directory = AofDirectory(settings, print, print)
    monkeypatch.setattr(MACHINE.files, "isdir", lambda _path: True)
    for name in ("stat", "open_file"):  # No mode keeps root out.
        monkeypatch.setattr(MACHINE.files, name, deny)
    directory.load()
    settings.appendonly = True
    with pytest.raises(ConfigError, match="Permission denied"):
        directory.load()


def _lose_manifest(directory: Path) -> dict[Path, bytes]:
    bench = opened(directory)
    bench.feed(("SET", "key", "x"))
    bench.aof.stop()
    (directory / "appendonlydir" / "appendonly.aof.manifest").unlink()
    return {path: path.read_bytes() for path in (directory / "appendonlydir").iterdir()}


def test_start_is_refused_beside_aof_files_without_a_manifest(tmp_path: Path) -> None:
    files = _lose_manifest(tmp_path)

    with pytest.raises(ConfigError, match=r"manifest is missing, but the directory has data in appendonly.aof.1.incr"):
        opened(tmp_path)

    assert {path: path.read_bytes() for path in (tmp_path / "appendonlydir").iterdir()} == files


def test_aof_that_is_turned_on_later_overwrites_no_file_without_a_manifest(tmp_path: Path) -> None:
    files, directory = _lose_manifest(tmp_path), make(tmp_path).aof.directory
    directory.load()

    manifest = directory.manifest.with_base("appendonly.aof", as_rdb=True).with_incr("appendonly.aof")

    assert not {file.name for file in manifest.files} & {path.name for path in files}


@pytest.mark.parametrize("failure", [KeyboardInterrupt, OSError])
def test_first_aof_that_never_got_its_manifest_does_not_prevent_the_next_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failure: type[BaseException]
) -> None:
    bench, open_file = make(tmp_path, appendonly=True), MACHINE.files.open
    bench.keyspace.databases[0].put(b"key", b"x")

    def fail_at_the_manifest(path: str, flags: int, mode: int = 0o777) -> int:
        if path.endswith(".manifest") and flags & os.O_TRUNC:
            raise failure
        return open_file(path, flags, mode)

    with monkeypatch.context() as patch, pytest.raises((KeyboardInterrupt, ConfigError)):
        patch.setattr(MACHINE.files, "open", fail_at_the_manifest)
        bench.aof.open_at_start(is_from_snapshot=True)

    assert opened(tmp_path).manifest()
