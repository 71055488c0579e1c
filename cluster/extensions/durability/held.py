"""FIFO queues that hold replies and Pub/Sub messages until the writes before them are committed.

No client may see a write that can still be lost. PUBLISH often announces a write, so its message also waits before it
goes to other nodes. An item gets its ticket (commits.py) once its whole command, transaction or script is in the
replication stream.
"""

from __future__ import annotations

from collections import deque
from typing import Generic, NamedTuple, TypeVar

from cluster.extensions.durability.commits import DROP, SEND, WAIT, Commits, Ticket

Item = TypeVar("Item")


class HeldQueue(Generic[Item]):
    """A queue of items that wait for the writes before them. The caller decides what an item is."""

    def __init__(self, commits: Commits) -> None:
        self._commits = commits
        self._batches: deque[tuple[Ticket | None, list[Item]]] = deque()

    def is_empty(self) -> bool:
        return not self._batches

    def is_safe(self, now_ms: int) -> bool:
        """Return whether a reply may show the present data set at once."""
        return self._commits.verdict(self._commits.ticket(now_ms), now_ms) == SEND

    def hold(self, items: list[Item], now_ms: int) -> None:
        """Let items wait until a majority has all that is in the stream now."""
        self._batches.append((self._commits.ticket(now_ms), items))

    def enqueue(self, item: Item) -> None:
        """Let an item wait only for the items before it."""
        self._batches.append((None, [item]))

    def release(self, now_ms: int) -> tuple[list[Item], list[Item]]:
        """End the waits that are over. Return the items to send, and the items whose writes may be lost."""
        released: list[Item] = []
        dropped: list[Item] = []
        while self._batches:
            ticket, items = self._batches[0]
            verdict = SEND if ticket is None else self._commits.verdict(ticket, now_ms)
            if verdict == WAIT:
                break
            self._batches.popleft()
            (dropped if verdict == DROP else released).extend(items)
        return released, dropped

    def end(self) -> tuple[list[Item], list[Item]]:
        """End all waits, because the shard is no longer durable. Return the same as :meth:`release`."""
        released: list[Item] = []
        dropped: list[Item] = []
        for ticket, items in self._batches:
            (released if ticket is None else dropped).extend(items)
        self._batches.clear()
        return released, dropped


class Publication(NamedTuple):
    """The arguments of PUBLISH or SPUBLISH."""

    channel: bytes
    payload: bytes
    is_sharded: bool


class HeldMessages:
    """The messages for other nodes that one node holds."""

    def __init__(self, commits: Commits) -> None:
        self._queue: HeldQueue[Publication] = HeldQueue(commits)
        self.new: list[tuple[Publication, bool]] = []
        """The messages of this event-loop iteration, and whether each needs a majority.

        The others wait only for their turn.
        """

    def is_empty(self) -> bool:
        return not self.new and self._queue.is_empty()

    def take(self, message: Publication, *, needs_majority: bool) -> bool:
        """Keep a message if it must wait for a majority, or for earlier messages. Otherwise return False."""
        if not needs_majority and self.is_empty():
            return False
        self.new.append((message, needs_majority))
        return True

    def release(self, now_ms: int, *, is_in_unit: bool) -> list[Publication]:
        """Return the messages whose wait is over. ``is_in_unit``: a script has writes that are not in the stream."""
        if not is_in_unit:
            self._issue_tickets(now_ms)
        return self._queue.release(now_ms)[0]

    def end(self, now_ms: int) -> list[Publication]:
        """Drop the messages that need a majority, because the shard is no longer durable. Return the others."""
        self._issue_tickets(now_ms)
        return self._queue.end()[0]

    def _issue_tickets(self, now_ms: int) -> None:
        for message, needs_majority in self.new:
            if needs_majority:
                self._queue.hold([message], now_ms)
            else:
                self._queue.enqueue(message)
        self.new.clear()
