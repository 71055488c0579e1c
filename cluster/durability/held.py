"""The messages of PUBLISH that wait for a majority of a durable shard before they go to other nodes.

Reason      A message often announces a write. No subscriber may hear of a write that can still be lost.
Invariants  Messages keep their order. A message gets its ticket when its unit of execution is in the stream.
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from cluster.durability.commits import SEND, WAIT, Commits, Ticket


class Publication(NamedTuple):
    """The arguments of PUBLISH or SPUBLISH."""

    channel: bytes
    payload: bytes
    is_sharded: bool


class HeldMessages:
    """The held messages of one server."""

    def __init__(self, commits: Commits) -> None:
        self._commits = commits
        self.new: list[tuple[Publication, bool]] = []
        """The messages of this pass, and whether each needs a majority. The others wait only for their turn."""
        self.waiting: deque[tuple[Publication, Ticket | None]] = deque()

    def issue_tickets(self, now_ms: int) -> None:
        """Let the new messages wait for all that is in the stream now."""
        ticket = self._commits.ticket(now_ms)
        self.waiting += [(message, ticket if needs_majority else None) for message, needs_majority in self.new]
        self.new.clear()

    def release(self, now_ms: int) -> list[Publication]:
        """Return the messages whose wait is over. Drop those whose writes may be lost."""
        released = []
        while self.waiting:
            message, ticket = self.waiting[0]
            verdict = SEND if ticket is None else self._commits.verdict(ticket, now_ms)
            if verdict == WAIT:
                break
            self.waiting.popleft()
            if verdict == SEND:
                released.append(message)
        return released

    def drop_all(self) -> list[Publication]:
        """Drop the messages that need a majority, because the shard is no longer durable. Return the others."""
        others = [message for message, ticket in self.waiting if ticket is None]
        others += [message for message, needs_majority in self.new if not needs_majority]
        self.waiting.clear()
        self.new.clear()
        return others
