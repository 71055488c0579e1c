"""The events of a recording. Times are milliseconds since the start of the run, and lanes are names."""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, TypeAlias

import attrs

if TYPE_CHECKING:
    from cluster.simulation.application.call_sites import CallSite
    from cluster.simulation.machines.node import Node
    from cluster.simulation.recording.conversations import Conversation
    from cluster.simulation.recording.versions import Version

Key: TypeAlias = tuple[int, bytes]
"""A database, and the name of a key in it."""


class TraceKind(enum.StrEnum):
    """The kinds of events. browser/data.js has a row for each."""

    STEP = "step"
    FAILURE = "failure"
    CHANGE = "change"
    ENDING = "ending"
    LOG = "log"
    MESSAGE = "message"
    STREAM = "stream"
    HEARTBEAT = "heartbeat"
    REQUEST = "request"
    PUSH = "push"


@attrs.define(eq=False)
class Event:
    """A line of the trace, a change of a role, or with a ``target`` a message."""

    kind: TraceKind
    at_ms: int
    lane: str
    text: str
    target: str = ""
    detail: str = ""
    arrived_ms: int | None = None
    """None for a message that has not reached the target's machine."""

    def arrive(self, now_ms: int) -> None:
        self.arrived_ms = now_ms


@attrs.define(eq=False)
class Request(Event):
    """A command or a transaction of a client, with its reply."""

    node: Node = attrs.field(kw_only=True)
    connection: Conversation = attrs.field(kw_only=True)
    call_sites: tuple[CallSite, ...] = ()
    """The source lines of the application that have sent it."""
    digest: int = 0
    """Equal for two requests with the same words."""
    written: list[Key] = attrs.field(factory=list)
    """The keys of its commands that may write."""
    read: list[Key] = attrs.field(factory=list)
    may_block: bool = False
    """True if it can wait in the server, itself or behind an earlier command."""
    flushes: bool = False
    reply: str = ""
    is_refused: bool = False
    """True if the reply is an error."""
    is_void: bool = False
    """True if the reply has only nil or 0, as that of most commands without an effect."""
    replied_ms: int | None = None
    answered_ms: int | None = None
    """The time at which the reply has reached the client's machine."""
    front: Request | None = None
    """The client's own request, if a replica has passed this one on from its plain port."""
    is_front: bool = False
    """True for such a request of a client."""
    made: dict[Key, Version] = attrs.field(factory=dict)
    """The versions that it has given to keys."""

    @property
    def outer(self) -> Request:
        """The request as its client has seen it."""
        return self.front or self

    @property
    def is_acknowledged(self) -> bool:
        return self.outer.answered_ms is not None and not self.outer.is_refused
