"""Safety snapshots as the node and ``redis-cluster-cli`` know them: their names, and their lines in INFO persistence.

A node keeps keys in such a file before it erases them, unless another node is known to have them
(cluster/node/erase_guard/).

``lost-writes-<time>-<port>.rdb`` is an ordinary snapshot. ``lost-writes-<time>-<port>.aof`` is a directory with an
append-only file and its manifest. Servers can share a directory, so the names have the port.

INFO lists them as ``kept_file<number>:name=…,reason=…,state=…,keys=…,missing=…,bytes=…``, oldest first. A node without
safety snapshots has no such line.
"""

from __future__ import annotations

import enum
import re
from typing import Final

import attrs

from cluster.recovery.lost_writes_file import PREFIX

SNAPSHOT_SUFFIX: Final = ".rdb"
AOF_SUFFIX: Final = ".aof"
INFO_FIELD: Final = "kept_file"
NAME: Final = re.compile(rf"{PREFIX}(?P<time>\d{{8}}-\d{{6}}\.\d{{3}})-(?P<port>\d+)\.(?:rdb|aof)")
_INFO_LINE: Final = re.compile(rf"^{INFO_FIELD}\d+:(.*?)\r?$", re.MULTILINE)


class Reason(enum.Enum):
    """The occasions on which a node erases keys."""

    LOST_SLOTS = "lost-slots"
    FULL_SYNC = "full-sync"
    RESET = "reset"
    IGNORED_FILE = "ignored-file"
    NOSAVE = "shutdown-nosave"
    UNKNOWN = "unknown"

    @property
    def words(self) -> str:
        """The occasion as the end of a sentence that begins with "kept"."""
        return _REASONS[self]


_REASONS: Final = {
    Reason.LOST_SLOTS: "when the node lost slots that had keys",
    Reason.FULL_SYNC: "before a full synchronisation replaced them",
    Reason.RESET: "before CLUSTER RESET erased them",
    Reason.IGNORED_FILE: "because the start did not load their file",
    Reason.NOSAVE: "from its last snapshot before SHUTDOWN NOSAVE",
    Reason.UNKNOWN: "before the node erased them",
}


class State(enum.Enum):
    """The node's verdict on a safety snapshot."""

    UNCHECKED = "unchecked"
    """The node has not compared the file with the cluster yet."""
    MISSING = "missing"
    """The file has keys that the cluster lacks. Only this state is an alarm."""
    QUIET = "quiet"
    """The cluster had every key when the node compared them, or it has the history from which the file comes."""


@attrs.frozen
class SafetySnapshot:
    """A safety snapshot in the directory of a node."""

    name: str
    reason: Reason = Reason.UNKNOWN
    state: State = State.UNCHECKED
    keys: int = 0
    """The number of its keys; 0 if the node has not counted them."""
    missing: int = 0
    """The number of its keys that the cluster lacked; 0 in the state MISSING if the node cannot count them."""
    size_bytes: int = 0

    def describe(self) -> str:
        """Return the value of the file's line in INFO."""
        return (
            f"name={self.name},reason={self.reason.value},state={self.state.value},"
            f"keys={self.keys},missing={self.missing},bytes={self.size_bytes}"
        )


def from_description(text: str) -> SafetySnapshot | None:
    """Return the file of a line in INFO, or None if the text names no safety snapshot. Unknown fields are ignored."""
    fields = {name: value for name, _, value in (part.partition("=") for part in text.strip().split(","))}
    if not NAME.fullmatch(fields.get("name", "")):
        return None
    reason = next((each for each in Reason if each.value == fields.get("reason")), Reason.UNKNOWN)
    state = next((each for each in State if each.value == fields.get("state")), State.UNCHECKED)
    keys, missing, size_bytes = (_number(fields.get(name, "")) for name in ("keys", "missing", "bytes"))
    return SafetySnapshot(fields["name"], reason, state, keys, missing, size_bytes)


def listed_in(info: str) -> list[SafetySnapshot]:
    """Return the safety snapshots that a reply to INFO names."""
    return [file for text in _INFO_LINE.findall(info) if (file := from_description(text)) is not None]


def _number(text: str) -> int:
    return int(text) if text.isascii() and text.isdecimal() and len(text) < 20 else 0
