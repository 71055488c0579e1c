"""What a node records about its data files, so that its next start can tell them from files that were put there.

The :class:`FileRecord` is in the sidecar ``.files``, and the :class:`Note` in ``.snapshots``. The node keeps these
invariants, on which the rules in start_plan.py rest:

* The record names the snapshot on the disk, or an earlier save of the same process. Each snapshot names its process and
  its number, so if the record names save 7, then save 8 is the node's own, and save 6 is a backup.
* A record that cannot be updated is removed, because a stale one would make the node's own files look like a backup.
* ``ending`` and ``aof`` are set only from a shutdown to the next start, and ``synced_aof_end`` never exceeds what a
  power cut leaves.
* The note names a digest only if the data of that file is safe to discard.
"""

from __future__ import annotations

import enum
import hashlib
from collections.abc import Mapping
from typing import Final, NamedTuple

NONE: Final = "-"
DIGEST_BYTES: Final = 8
NO_CONTENT: Final = hashlib.blake2b(digest_size=DIGEST_BYTES).hexdigest()
"""The digest of files that are missing or have no bytes."""
AFTER: Final = "after"
"""The state in a stamp if the AOF gets no more writes, and the data continues or has replaced its data."""
UNCONFIGURED: Final = "unconfigured"
"""The note's ``aof_digest`` while a node writes the AOF although it has started with ``appendonly no``."""


class Ending(enum.StrEnum):
    """What the last shutdown has done with the snapshot."""

    NONE = "running"
    STOPPED = "stopped"
    """It has left it as it was."""
    FINAL = "final"
    """It has saved it."""
    ROLLBACK = "rollback"
    """It was SHUTDOWN NOSAVE, the node was a master to the end, and the snapshot lacks writes."""


class FileRecord(NamedTuple):
    """The latest snapshot of a node, and how its shutdown has left the files."""

    run_id: str = NONE
    save_number: int = 0
    snapshot: str = NO_CONTENT
    ending: str = Ending.NONE
    branch: str = NONE
    """The position that HistoryTracker.branch has given to the data of this snapshot."""
    aof: str = NONE
    synced_aof_end: str = NONE
    """A lower bound, as ``<base number>.<incr number>.<size of that incr file>``."""
    inodes: str = NONE
    """Checksums that a copy of the files changes, as ``<name>=<checksum>,…``."""
    data_source: str = NONE
    """The master from which this snapshot has come. A received file cannot say that itself."""

    def with_snapshot(self, digest: str, run_id: str = NONE, save_number: int = 0) -> FileRecord:
        """Return the record for another snapshot, without what it says about the former one."""
        return FileRecord(
            run_id, save_number, digest, aof=self.aof, synced_aof_end=self.synced_aof_end, inodes=self.inodes
        )

    def has_other_inodes(self, checksums: Mapping[str, str]) -> bool:
        """Return whether a file that this record names has another checksum now."""
        left = dict(word.split("=")[:2] for word in self.inodes.split(",") if "=" in word)
        return any(left.get(name, checksum) != checksum for name, checksum in checksums.items())

    def saves_until(self, save: tuple[str, int] | None) -> int:
        """Return by how many saves a snapshot is ahead of this record, or 0 if another process has saved it."""
        return save[1] - self.save_number if save is not None and save[0] == self.run_id else 0


def parse_record(words: list[str]) -> FileRecord | None:
    try:
        run_id, number, snapshot, ending, branch, aof, synced_aof_end, inodes, data_source, *_rest = *words, NONE
        return FileRecord(run_id, int(number), snapshot, ending, branch, aof, synced_aof_end, inodes, data_source)
    except ValueError:
        return None


class Note(NamedTuple):
    """A name for the AOF, and the digests of the snapshot and of the AOF that a start may ignore."""

    aof_name: str
    snapshot_digest: str = NONE
    aof_digest: str = NONE


def parse_note(words: list[str]) -> Note | None:
    return Note(*words) if len(words) == len(Note._fields) else None


class Stamp(NamedTuple):
    """The name, state and end of the AOF, which a snapshot records when its save begins. So a save changes no note."""

    aof_name: str = ""
    state: str = ""
    end: str = ""
