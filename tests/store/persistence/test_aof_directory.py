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
