"""The record of a routine on one set of servers. Times are monotonic seconds, and servers and steps are indexes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import attrs


class Write(NamedTuple):
    """An acknowledged write. No other write has its key, so none can hide its loss."""

    key: bytes
    shard: int
    step: int
    """The step during which it was sent."""
    server: int
    """The server that has acknowledged it."""
    sent: float
    is_synced: bool = False
    """True if WAITAOF has confirmed that it is on the disks of all servers of the shard."""
    is_deleted: bool = False
    """True if the operator has deleted its key since. It then counts as lost if the key is back."""


class Start(NamedTuple):
    """A restart of a server, with the times of its launch and of its first reply."""

    step: int
    server: int
    launched: float
    ready: float


class MasterStop(NamedTuple):
    """A stop or crash of a server that was a master at that moment."""

    step: int
    shard: int
    server: int


@attrs.frozen
class Outcome:
    """What has happened to one set."""

    writes: Sequence[Write]
    lost: Sequence[Write]
    """The writes that are missing at the end, or are back although the operator has deleted them."""
    problem: str = ""
    """A step that has failed, or the state of a set that has not become healthy at the end."""
    refusals: Sequence[tuple[int, int]] = ()
    """The shard and step of each write that no server has accepted."""
    starts: Sequence[Start] = ()
    master_stops: Sequence[MasterStop] = ()
    durations: Sequence[float] = ()
    """The duration of each step."""
    logs: str = ""
    discarded: frozenset[bytes] = frozenset()
    """The lost keys that a running server with persistence has erased. Only deployments record this and the next."""
    reported: frozenset[bytes] = frozenset()
    """The lost keys that are in a safety snapshot or lost-writes file of which the operator is told."""
