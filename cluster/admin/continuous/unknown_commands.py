"""Notices, while a stream is recorded, a command that Hashslot lacks and on which a replay would therefore fail.

Parsing the stream would cost more than all other work, so a regular expression finds what looks like a command's name.
A value can look the same, so a name counts only if the server has run such a command. A temporary server then tells
whether it knows the command.
"""

from __future__ import annotations

import contextlib
import re
from collections import deque
from collections.abc import Mapping
from typing import Final, NamedTuple

from cluster import __version__
from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import read_info
from cluster.admin.continuous.catalog import Position
from cluster.admin.continuous.links import open_connection
from cluster.admin.continuous.replay import can_replay
from cluster.admin.continuous.sampling import compat_mode_for
from cluster.admin.continuous.steering import Node
from cluster.admin.errors import AdminError
from cluster.admin.nodes.versions import hashslot_release, is_hashslot
from cluster.base.machine import MACHINE
from cluster.store.sessions.records import own_records

_NAMES_MAX: Final = 1000
"""More names than these come from values. They would slow down the search, so they are forgotten."""
_HEAD_BYTES_MAX: Final = 96


class NameScanner:
    """Finds the distinct command names of one stream."""

    def __init__(self) -> None:
        self._names: dict[bytes, None] = {b"PING": None}
        self._tail = b""

    def new_names(self, data: bytes) -> list[bytes]:
        """Return the names that these next bytes have for the first time."""
        found: list[bytes] = []
        for text in (self._tail + data[:_HEAD_BYTES_MAX], data):
            position = 0
            while len(found) < _NAMES_MAX and (match := self._pattern().search(text, position)):
                found.append(match[1])
                self._names[match[1]], position = None, match.end()
        if len(self._names) > _NAMES_MAX:
            self._names = {b"PING": None}
        self._tail = (self._tail + data[-_HEAD_BYTES_MAX:])[-_HEAD_BYTES_MAX:]
        return found

    def _pattern(self) -> re.Pattern[bytes]:
        seen = b"|".join(map(re.escape, self._names))
        return re.compile(rb"\*\d+\r\n\$\d+\r\n(?!(?:%b)\r)([A-Za-z_][\w.-]{0,63})\r" % seen)


def may_send_unknown(info: Mapping[str, str]) -> bool:
    return not is_hashslot(info) or hashslot_release(info) > hashslot_release({"hashslot_version": __version__})


class Unknown(NamedTuple):
    name: str
    source: Address
    position: Position


class Checker:
    """Examines names in the background, because a temporary server needs a second to start."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._queue: deque[tuple[str, Node, Position]] = deque()
        self._unknown: deque[Unknown] = deque()
        self._verdicts: dict[tuple[str, str], bool] = {}
        self._is_working = False

    def check(self, name: str, source: Node, position: Position) -> None:
        if not any(record[0] == name.lower() for record in own_records(compat_mode_for(source.info))):
            self._queue.append((name.lower(), source, position))

    def take_unknown(self) -> list[Unknown]:
        """Return the new results, and begin to examine the names that wait."""
        if self._queue and not self._is_working:
            self._is_working = True
            MACHINE.process.start_thread(self._work)
        return [self._unknown.popleft() for _ in range(len(self._unknown))]

    def _work(self) -> None:
        names = [self._queue.popleft() for _ in range(len(self._queue))]
        try:
            used = {address: self._used_commands(address) for address in {source.address for _, source, _ in names}}
            for name, source, position in names:
                if name in used[source.address] and not self._can_replay(name, compat_mode_for(source.info)):
                    self._unknown.append(Unknown(name, source.address, position))
        except (AdminError, OSError):
            pass  # The recorder of a failed node is replaced, and the new one reports all names again.
        finally:
            self._is_working = False

    def _used_commands(self, address: Address) -> set[str]:
        with contextlib.closing(open_connection(self._context, address)) as link:
            return {name.lower().removeprefix("cmdstat_").partition("|")[0] for name in read_info(link, "commandstats")}

    def _can_replay(self, name: str, compat_mode: str) -> bool:
        if (name, compat_mode) not in self._verdicts:
            self._verdicts[name, compat_mode] = can_replay(name, compat_mode)
        return self._verdicts[name, compat_mode]
