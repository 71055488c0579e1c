"""Naming, metadata and retention of the safety snapshots and lost-writes files in a node's ``dir``.

The node's verdict on a snapshot (``State``) makes it an *alarm* if it has writes that the cluster has lost, a *warning*
if the node cannot tell, and *quiet* if it is only a precaution. The node never deletes a lost-writes file.

A snapshot is named ``<name>.part`` until it is complete. Its *note*, the file ``<name>.note``, stores its INFO line, so
the verdict survives a restart. Without a note, the snapshot counts as unchecked. The note of an alarm stays when the
node deletes the snapshot, because only an operator may end an alarm.

The regular data files have priority for disk space. :func:`next_to_delete` enforces that and the other limits. Limits
of age and number apply only to quiet files, because any other may be the only copy of acknowledged writes.
"""

from __future__ import annotations

import contextlib
import os
import stat
import time
from collections.abc import Iterable
from typing import Final, NamedTuple

import attrs

from cluster.base.files.atomic_files import Replacement, remove_quietly
from cluster.base.machine import MACHINE
from cluster.store.recovery.lost_writes_file import PREFIX, SUFFIX
from cluster.store.recovery.safety_snapshots import (
    NOTE_SUFFIX,
    SafetySnapshot,
    State,
    from_description,
    of_lost_writes,
    port_of,
)

NOTES_MAX: Final = 10
"""The number of alarms without a file that a node remembers."""
QUIET_FILES_MAX: Final = 2
QUIET_AGE_S_MAX: Final = 7 * 86_400
"""The age limit for quiet safety snapshots. They can still have newer values than the cluster."""
MARGIN_BYTES: Final = 4 << 20
"""The disk space that stays free after a snapshot: for the log, nodes.conf and the next writes."""
PART: Final = ".part"
_TIME: Final = "%Y%m%d-%H%M%S"
_NOTE_BYTES_MAX: Final = 1024


def new_name(unix_ms: int, port: int, suffix: str) -> str:
    """Return the name of a safety snapshot taken at this time."""
    seconds, milliseconds = divmod(unix_ms, 1000)
    return f"{PREFIX}{time.strftime(_TIME, time.gmtime(seconds))}.{milliseconds:03}-{port}{suffix}"


def in_deletion_order(files: Iterable[SafetySnapshot]) -> list[SafetySnapshot]:
    """Return the files in deletion order: quiet ones by age, then warnings by size, then alarms by size.

    So the small files of a master that restarts empty again and again never displace the first, full one.
    """

    def importance(file: SafetySnapshot) -> tuple[int, int, str]:
        if _is_quiet(file):
            return 0, 0, file.name  # Names sort by time.
        return 1 + file.needs_acknowledgement, file.size_bytes, file.name

    return sorted(files, key=importance)


def _is_quiet(file: SafetySnapshot) -> bool:
    return file.state is State.QUIET


class Room(NamedTuple):
    """The disk space of a node (disk_reserve.py)."""

    free_bytes: int
    needed_bytes: int = 0
    """What the running save still needs, or else the next one."""
    is_saving: bool = False
    """True while a data file exists in two versions, so that the free space is about to grow."""


def next_to_delete(files: Iterable[SafetySnapshot], unix_s: int, room: Room) -> tuple[SafetySnapshot, str] | None:
    """Return the file to delete next, with the cause; None within all limits."""
    files = in_deletion_order(files)
    if files and room.free_bytes < MARGIN_BYTES:
        return files[0], "the disk is low on space"
    # An alarm does not give way to an estimate. A save that really lacks its space deletes it (``make_room``).
    files = [file for file in files if not file.needs_acknowledgement]
    if not files:
        return None
    quiet = [file for file in files if _is_quiet(file)]
    if quiet and quiet[0].name < new_name((unix_s - QUIET_AGE_S_MAX) * 1000, 0, ""):
        return quiet[0], "it has reached its maximum age"
    if len(quiet) > QUIET_FILES_MAX:
        return quiet[0], "there are too many such files"
    if room.free_bytes < room.needed_bytes + MARGIN_BYTES:
        return files[0], "the disk is low on space"
    all_but_most_important = files[:-1]
    if not room.is_saving and sum(file.size_bytes for file in all_but_most_important) > room.free_bytes:
        return files[0], "these files take more space than is free"
    return None


def find_files(directory: str, port: int) -> list[SafetySnapshot]:
    """Return the files and the remaining alarms of the node with this port, and remove other notes and parts.

    Raises OSError.
    """
    names = MACHINE.files.listdir(directory)
    own = [name for name in names if port_of(name.removesuffix(PART).removesuffix(NOTE_SUFFIX)) == str(port)]
    files = [
        _read(directory, name)
        for name in sorted(own)
        if _kind_of(os.path.join(directory, name)) in (stat.S_IFREG, stat.S_IFDIR) and port_of(name)
    ]
    on_disk = {file.name for file in files}
    for name in own:
        stem, suffix = os.path.splitext(name)
        if suffix not in (NOTE_SUFFIX, PART) or stem in on_disk:
            continue
        noted = read_note(os.path.join(directory, stem)) if suffix == NOTE_SUFFIX else None
        # The node clears is_on_disk when it deletes a snapshot itself. If that is still set, an operator has deleted
        # the snapshot, which acknowledges the alarm.
        if noted is not None and noted.name == stem and noted.needs_acknowledgement and not noted.is_on_disk:
            files.append(noted)
        else:
            remove_quietly(os.path.join(directory, name))
    return files


def _kind_of(path: str) -> int:
    """Return the type of a file, or 0. A link is not followed, because it leads to an operator's files."""
    try:
        return stat.S_IFMT(MACHINE.files.stat(path, follow_symlinks=False).st_mode)
    except OSError:
        return 0


def _read(directory: str, name: str) -> SafetySnapshot:
    path = os.path.join(directory, name)
    file = of_lost_writes(name) if name.endswith(SUFFIX) else read_note(path) or SafetySnapshot(name)
    return attrs.evolve(file, name=name, size_bytes=size_of(path), is_on_disk=True)


def read_note(path: str) -> SafetySnapshot | None:
    """Return what the note of a file says, or None."""
    if _kind_of(path + NOTE_SUFFIX) == stat.S_IFREG:
        with contextlib.suppress(OSError), MACHINE.files.open_file(path + NOTE_SUFFIX, "rb") as note:
            return from_description(note.read(_NOTE_BYTES_MAX).decode("latin-1"))
    return None


def size_of(path: str) -> int:
    """Return the size of a safety snapshot or directory; 0 if it cannot be read."""
    try:
        return sum(MACHINE.files.stat(each).st_size for each in _paths_in(path))
    except OSError:
        return 0


def _paths_in(path: str) -> list[str]:
    is_directory = _kind_of(path) == stat.S_IFDIR
    return [os.path.join(path, name) for name in MACHINE.files.listdir(path)] if is_directory else [path]


def write_note(path: str, file: SafetySnapshot) -> bool:
    """Write the note of a file, and return True on success. Only the note of an alarm is worth an fsync."""
    if file.is_lost_writes_file or read_note(path) == file:  # The name of the former says everything.
        return True
    path += NOTE_SUFFIX
    try:
        with (
            Replacement(path, path + PART)
            if file.needs_acknowledgement
            else MACHINE.files.open_file(path, "wb") as note
        ):
            note.write(f"{file.describe()},position={file.position}\n".encode("latin-1"))
    except OSError:
        return False
    return True


def remove(path: str) -> None:
    """Remove a safety snapshot or directory with its note, as far as the disk allows."""
    remove_data(path)
    remove_quietly(path + NOTE_SUFFIX)


def remove_data(path: str) -> None:
    """Remove a safety snapshot or directory, but not its note."""
    with contextlib.suppress(OSError):
        for each in _paths_in(path):
            remove_quietly(each)
        if MACHINE.files.isdir(path):
            MACHINE.files.rmdir(path)
    remove_quietly(path + PART)
