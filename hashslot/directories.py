"""Manages server and certificate directories, changing only those that this package created or found empty.

It recognises them by a marker file or, failing that, by a redis.conf that this package wrote.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from hashslot.errors import StartError

_MARK: Final = ".hashslot"
_MARK_TEXT: Final = "Hashslot's test servers use this directory. A reset deletes all that it contains.\n"
_FIRST_DIRECTIVES: Final = ([b"dir", b"bind", b"port"], [b"port", b"bind", b"dir"])
_FURTHER_DIRECTIVES: Final = {b"enable-debug-command", b"repl-diskless-sync-delay", b"unixsocket"}
"""These two describe the redis.conf of our unmarked directories, even after a server has rewritten it."""


def is_own(directory: Path) -> bool:
    """Return whether this package has made a directory."""
    if (directory / _MARK).is_file():
        return True
    try:
        names = [line.partition(b" ")[0] for line in (directory / "redis.conf").read_bytes().splitlines()]
    except OSError:
        return False
    return names[:3] in _FIRST_DIRECTIVES and _FURTHER_DIRECTIVES.issubset(names)


def keep_own(directory: Path) -> None:
    """Mark a directory of an early version, which a change of its redis.conf would otherwise make foreign."""
    if is_own(directory):
        (directory / _MARK).write_text(_MARK_TEXT)


def contents(directory: Path) -> list[Path]:
    """Return the entries of a directory, without the marker. A missing directory has none."""
    return [path for path in directory.iterdir() if path.name != _MARK] if directory.is_dir() else []


def refuse_foreign(directories: Iterable[Path]) -> None:
    """Raise StartError if a path is taken by the user's files."""
    for directory in directories:
        is_no_directory = not directory.is_dir() and (directory.exists() or directory.is_symlink())
        if is_no_directory or (contents(directory) and not is_own(directory)):
            raise StartError(f"{directory} was not created by Hashslot and is left untouched: choose another directory")


def make_empty(directory: Path, mode: int = 0o777) -> None:
    """Make a directory, or delete the contents of one that this package has made. Raises StartError for any other."""
    refuse_foreign([directory])
    directory.mkdir(mode=mode, parents=True, exist_ok=True)
    (directory / _MARK).write_text(_MARK_TEXT)
    for path in contents(directory):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink(missing_ok=True)


def remove(directory: Path) -> None:
    """Delete a directory if this package has made it."""
    with contextlib.suppress(OSError):
        if is_own(directory):
            shutil.rmtree(directory)
