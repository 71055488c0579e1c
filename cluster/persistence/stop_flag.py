"""The flag that a shutdown without a save sets in the node's last snapshot.

An operator sends SAVE, copies the file, stops the master after an accident, and puts the copy back. If the shutdown
saves nothing, the copy equals the node's own file, and the restore would look like a plain restart. The flag makes the
two differ. It is an auxiliary field whose two values have the same CRC-64, so the file's checksum stays valid.

The flag lies within the first 512-byte sector, which a disk writes atomically, so a power cut leaves one of two valid
files. A file with another name, such as a hard-linked backup, is never edited: a flagged copy replaces it atomically.
"""

from __future__ import annotations

import os
import shutil
import stat
from typing import Final

from cluster.files.atomic_files import Replacement
from cluster.machine import MACHINE

STOP_FIELD: Final = b"hashslot-stop"
CLEAR: Final = b"aaaaaaaaaaaaaaaaa"
SET: Final = b"aiekfihldkeidoncn"
_HEAD_BYTES: Final = 512
_PREFIX: Final = STOP_FIELD + bytes([len(CLEAR)])


def without_flag(head: bytes) -> bytes:
    """Return the beginning of a snapshot as it was saved."""
    return head.replace(_PREFIX + SET, _PREFIX + CLEAR, 1)


def has_flag(path: str) -> bool:
    """Return whether the flag of a snapshot is set."""
    return _PREFIX + SET in _head(path)


def set_flag(path: str) -> bool:
    """Set the flag durably. Return False if the file has no such field, or cannot be written."""
    if (offset := without_flag(_head(path)).find(_PREFIX + CLEAR)) < 0:
        return False
    if has_flag(path):
        return True
    try:
        status = MACHINE.files.stat(path, follow_symlinks=False)
        is_only_name = stat.S_ISREG(status.st_mode) and status.st_nlink == 1
        (_set_in_place if is_only_name else _set_in_copy)(path, offset + len(_PREFIX))
    except OSError:
        return False
    return True


def _set_in_place(path: str, offset: int) -> None:
    descriptor = MACHINE.files.open(path, os.O_WRONLY | os.O_CLOEXEC, 0)
    try:
        MACHINE.files.pwrite(descriptor, SET, offset)
        MACHINE.files.fsync(descriptor)
    finally:
        MACHINE.files.close(descriptor)


def _set_in_copy(path: str, offset: int) -> None:
    mode = stat.S_IMODE(MACHINE.files.stat(path).st_mode)
    with MACHINE.files.open_file(path, "rb") as source, Replacement(path, path + ".tmp", mode=mode) as target:
        target.write(source.read(offset + len(SET))[:offset] + SET)
        shutil.copyfileobj(source, target)


def _head(path: str) -> bytes:
    try:
        with MACHINE.files.open_file(path, "rb") as file:
            return file.read(_HEAD_BYTES)
    except OSError:
        return b""
