"""Detects state other than keys that a test has left in a server, using INFO and CLIENT LIST."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from hashslot.connection import Argument

INSPECT_COMMANDS: Final = (("INFO", "server", "commandstats"), ("CLIENT", "LIST"))
RESET_STATS_COMMANDS: Final = (
    ("SLOWLOG", "RESET"),
    ("ACL", "LOG", "RESET"),
    ("LATENCY", "RESET"),
    ("CONFIG", "RESETSTAT"),
    ("LATENCY", "HELP"),
)
"""The commands that clear the statistics. If the last one is missing there later, a test has cleared them again."""
_CHANGES: Final = re.compile(
    r"config\|(?:set|rewrite)|acl\|(?:setuser|deluser|load|save)|client\|pause|replicaof|slaveof|failover|bgrewriteaof"
    r"|module\|(?:load|loadex|unload)|cluster\|(?:addslots|addslotsrange|delslots|delslotsrange|failover|flushslots"
    r"|forget|meet|migrateslots|replicate|reset|setslot|bumpepoch|set-config-epoch)"
)
"""The commands whose effects only a restart undoes."""
_SCRIPTS: Final = re.compile(r"eval.*|script\|.*|function\|(?:load|restore)")
_SERVER_NAME: Final = re.compile(rb"sentinel-[0-9a-f]{8}-(?:cmd|pubsub)")
_BUSY_FLAGS: Final = frozenset(b"bPOtx")
"""Blocked, subscribed, monitoring, tracking, in a transaction."""
_SERVER_FLAGS: Final = frozenset(b"MS")


class Usage:
    """The commands that a server has run since its statistics were cleared."""

    def __init__(self, info: dict[str, str]) -> None:
        self._calls = {
            name.removeprefix("cmdstat_"): int(value.partition(",")[0].removeprefix("calls="))
            for name, value in info.items()
            if name.startswith("cmdstat_")
        }

    def needs_restart(self, own_debug_calls: int) -> bool:
        """Return whether a test may have changed more than data."""
        is_hidden = "config|resetstat" in self._calls and "latency|help" not in self._calls
        return is_hidden or self._calls.get("debug", 0) > own_debug_calls or any(map(_CHANGES.fullmatch, self._calls))

    @property
    def has_scripts(self) -> bool:
        """True if the server may have scripts or functions."""
        return any(map(_SCRIPTS.fullmatch, self._calls))


def busy_clients(listing: bytes) -> Iterator[tuple[int, tuple[Argument, ...]]]:
    """Iterate over the applications' clients that are not idle: the id, and the command that ends the activity.

    A blocked client gets its timeout. After a disconnection, its library would repeat the command.
    """
    for line in listing.splitlines():
        client = {name: value for name, _, value in (field.partition(b"=") for field in line.split())}
        number, flags = int(client[b"id"]), set(client[b"flags"])
        if flags & _BUSY_FLAGS and not flags & _SERVER_FLAGS and not _SERVER_NAME.fullmatch(client[b"name"]):
            only_waits = flags & _BUSY_FLAGS == set(b"b") and client[b"qbuf"] == b"0"
            yield number, ("CLIENT", "UNBLOCK", number) if only_waits else ("CLIENT", "KILL", "ID", number)
