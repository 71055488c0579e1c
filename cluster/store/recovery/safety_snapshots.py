"""Safety snapshots as the node and ``redis-cluster-cli`` know them: their names, and their lines in INFO persistence.

A node keeps keys in such a file before it erases them, unless another node is known to have them
(cluster/node/data_set/safety/).

``lost-writes-<time>-<port>.rdb`` is an ordinary snapshot. ``lost-writes-<time>-<port>.aof`` is a directory with an
append-only file and its manifest. Servers can share a directory, so the names have the port.

INFO lists them as ``kept_file<number>:name=…,reason=…,state=…,keys=…,missing=…,bytes=…,proven=…,on_disk=…``, oldest
first. A lost-writes file (lost_writes_file.py) counts as an alarm, and gets such a line only if the node has had to
delete it.
"""

from __future__ import annotations

import enum
import re
from typing import Final

import attrs

from cluster.base.shell_commands import cli_command, shell_command
from cluster.store.recovery.lost_writes_file import PREFIX, port_in

SNAPSHOT_SUFFIX: Final = ".rdb"
AOF_SUFFIX: Final = ".aof"
NOTE_SUFFIX: Final = ".note"
INFO_FIELD: Final = "kept_file"
NAME: Final = re.compile(rf"{PREFIX}(?P<time>\d{{8}}-\d{{6}}\.\d{{3}})-(?P<port>\d+)\.(?:rdb|aof)")
_INFO_LINE: Final = re.compile(rf"(?:^|\r\n){INFO_FIELD}\d+:([^\r\n]*)")


class Reason(enum.Enum):
    """The occasions on which a node erases keys."""

    LOST_SLOTS = "lost-slots"
    FULL_SYNC = "full-sync"
    RESET = "reset"
    IGNORED_FILE = "ignored-file"
    NOSAVE = "shutdown-nosave"
    YIELDED = "yielded"
    BACKUP = "backup"
    DELETED = "deleted-files"
    REPAIRED = "repaired"
    LOST_WRITES = "lost-writes"
    UNKNOWN = "unknown"

    @property
    def words(self) -> str:
        """The occasion as the end of a sentence that begins with "kept"."""
        return _REASONS[self]


_REASONS: Final = {
    Reason.LOST_SLOTS: "when the node lost slots that had keys",
    Reason.FULL_SYNC: "before a full sync replaced them",
    Reason.RESET: "before CLUSTER RESET erased them",
    Reason.IGNORED_FILE: "because their file was not loaded at startup",
    Reason.NOSAVE: "from its last snapshot before SHUTDOWN NOSAVE",
    Reason.YIELDED: "as loaded at startup, before newer data replaced them",
    Reason.BACKUP: "as loaded at startup, before another node's data replaced them",
    Reason.DELETED: "in place of its deleted files, before a replica refilled it",
    Reason.REPAIRED: "as loaded at startup, with corrupt values or skipped search indexes",
    Reason.LOST_WRITES: "because the new master lacks their writes",
    Reason.UNKNOWN: "before the node erased them",
}


class State(enum.Enum):
    """The node's verdict on a safety snapshot."""

    UNCHECKED = "unchecked"
    """The node has no verdict yet, for example because its full sync is still running."""
    MISSING = "missing"
    """An alarm: the cluster has dropped writes that the file has. It lasts until an operator acknowledges it."""
    UNVERIFIED = "unverified"
    """A warning: the node cannot tell whether writes were dropped."""
    QUIET = "quiet"
    """The file is only a precaution."""


@attrs.frozen
class SafetySnapshot:
    """A safety snapshot in the directory of a node."""

    name: str
    reason: Reason = Reason.UNKNOWN
    state: State = State.UNCHECKED
    keys: int = 0
    """The number of its keys; 0 if the node has not counted them."""
    missing: int = 0
    """The number of its keys that the cluster lacked; 0 if the node has not counted them."""
    size_bytes: int = 0
    is_proven: bool = False
    """True if discarding these keys provably drops writes. Alarms raised by Hashslot 0.3 have no such proof."""
    is_on_disk: bool = True
    """False if the node has deleted the file or could not write it, so that only the alarm remains."""
    position: str = ""
    """The data's position in its replication history. Only the sidecar file has it."""

    @property
    def needs_acknowledgement(self) -> bool:
        """True for an alarm, and for a file that is about to raise one."""
        return self.state is State.MISSING or (self.state is State.UNCHECKED and self.is_proven)

    @property
    def is_lost_writes_file(self) -> bool:
        """True for a file of commands."""
        return self.reason is Reason.LOST_WRITES

    @property
    def verdict(self) -> str:
        """The state as a clause for the log and the CLI."""
        if self.state is State.QUIET:
            return "the file is only a precaution"
        if self.state is State.UNCHECKED:
            return "the node has not checked them yet"
        if self.reason is Reason.DELETED:
            return "the files may have been deleted to empty the shard, but its keys are back"
        if self.reason is Reason.BACKUP:
            return "they may be a backup, which was not applied at startup"
        if self.is_proven:
            lack = f", and lacks {self.missing} of these keys" if self.missing else ""
            return f"the cluster has dropped writes{lack}"
        lack = f"; the cluster lacks {self.missing} of these keys, but clients may have deleted them"
        return f"it is unknown whether writes were dropped{lack if self.missing else ''}"

    def describe(self) -> str:
        """Return the value of the file's line in INFO."""
        return (
            f"name={self.name},reason={self.reason.value},state={self.state.value},"
            f"keys={self.keys},missing={self.missing},bytes={self.size_bytes},"
            f"proven={self.is_proven:d},on_disk={self.is_on_disk:d}"
        )


def of_lost_writes(name: str) -> SafetySnapshot:
    """Describe a lost-writes file. It needs no verdict, because it has only writes that the cluster has dropped."""
    return SafetySnapshot(name, Reason.LOST_WRITES, State.MISSING, is_proven=True)


def port_of(name: str) -> str | None:
    """Return the port in the name of a safety snapshot or a lost-writes file, or None for any other name."""
    return match["port"] if (match := NAME.fullmatch(name)) else port_in(name)


def from_description(text: str) -> SafetySnapshot | None:
    """Return the file of a line in INFO, or None if the text names no safety snapshot. Unknown fields are ignored."""
    fields = {name: value for name, _, value in (part.partition("=") for part in text.strip().split(","))}
    if not NAME.fullmatch(fields.get("name", "")):
        return None
    reason = next((each for each in Reason if each.value == fields.get("reason")), Reason.UNKNOWN)
    state = next((each for each in State if each.value == fields.get("state")), State.UNCHECKED)
    keys, missing, size_bytes = (_number(fields.get(name, "")) for name in ("keys", "missing", "bytes"))
    return SafetySnapshot(
        fields["name"],
        reason,
        state,
        keys,
        missing,
        size_bytes,
        is_proven=fields.get("proven") == "1",
        is_on_disk=fields.get("on_disk") != "0",
        position=fields.get("position", ""),
    )


def restore_command(address: str, path: str, slots: str) -> str:
    """Return the command that replaces the keys of some slots, or all keys, by those of a file."""
    selection = ["--slots", slots] if slots else []
    return cli_command("restore", address, path, *selection, "--replace")


def flush_command(host: str, port: int) -> str:
    """Return the command that applies the empty snapshot of Reason.DELETED, which ``restore`` would refuse."""
    return shell_command("redis-cli", "-h", host, "-p", port, "FLUSHALL")


def listed_in(info: str) -> list[SafetySnapshot]:
    """Return the safety snapshots that a reply to INFO names."""
    texts = _INFO_LINE.findall(info) if INFO_FIELD in info else []
    return [file for text in texts if (file := from_description(text)) is not None]


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdecimal() and len(text) < 20 else 0
