"""The keys that servers with persistence erase during a deployment, and the files that tell the operator of them."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Final

from checks.routines.outcome import Write
from cluster.store.recovery.lost_writes_file import INFO_FIELD, PREFIX
from cluster.store.recovery.safety_snapshots import State, listed_in
from tests.support.servers import parse_info

_KEY: Final = re.compile(rb"\{\d+\}\d+")
"""A client's key. It is too short to be compressed, so it appears like this in every kind of data file."""


class Discards:
    """The keys that a process has loaded, acknowledged or shown, and later lacks. Servers are indexes.

    ``writes`` is the clients' growing list. Keys that die with a killed process are not discarded.
    """

    def __init__(self, writes: Sequence[Write]) -> None:
        self.keys: set[bytes] = set()
        self._writes = writes
        self._held: dict[int, set[bytes]] = {}
        """For each watched server, the keys that it was last known to have."""
        self._seen_writes: dict[int, int] = {}
        """The number of acknowledged writes at that time."""

    @property
    def watched(self) -> list[int]:
        return list(self._held)

    def watch(self, server: int, loaded: set[bytes]) -> None:
        """Begin to watch a process that is about to load these keys."""
        self._held[server], self._seen_writes[server] = loaded, len(self._writes)

    def look(self, server: int, read_keys: Callable[[], set[bytes]]) -> None:
        """Compare a running server's keys with those that it had."""
        writes = self._writes[self._seen_writes[server] :]  # Later ones may be missing from the answer.
        keys = read_keys()
        self.keys |= (self._held[server] | {write.key for write in writes if write.server == server}) - keys
        self._held[server] = keys
        self._seen_writes[server] += len(writes)

    def look_after_exit(self, server: int, before: set[bytes], after: set[bytes], *, is_orderly: bool) -> None:
        """Compare the keys in a server's files, before its SIGTERM and after its exit. An orderly exit saves all."""
        if is_orderly:
            self.look(server, lambda: after)
        else:
            self.keys |= (before & self._held[server]) - after
        self.forget(server)

    def forget(self, server: int) -> None:
        self._held.pop(server, None)


def keys_in(paths: Iterable[Path]) -> set[bytes]:
    """Return the clients' keys in files and directories."""
    keys: set[bytes] = set()
    for file in (file for path in paths for file in (path, *path.glob("*"))):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            keys.update(_KEY.findall(file.read_bytes()))
    return keys


def reported_keys(lost: frozenset[bytes], directories: Iterable[Path], report: Callable[[], str]) -> frozenset[bytes]:
    """Return the lost keys in the safety snapshots and lost-writes files that the report names."""
    paths = {path for directory in directories for path in directory.glob(f"{PREFIX}*")}
    relevant = [path for path in paths if not lost.isdisjoint(keys_in([path]))]
    text = report() if relevant else ""
    return lost & keys_in(path for path in relevant if path.name in text)


def report_of_info(info: str) -> str:
    """Return the names of the files of which INFO warns, as ``doctor`` would in a cluster."""
    alarms = [file.name for file in listed_in(info) if file.state in (State.MISSING, State.UNVERIFIED)]
    return " ".join([*alarms, parse_info(info).get(INFO_FIELD, "")])
