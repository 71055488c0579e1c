"""The last events of one node. Each group of kinds has its own limit, so no other event displaces a failover."""

from __future__ import annotations

from typing import Final

from cluster.history.events import Event, EventKind, encode

KEPT: Final = 100
"""The number of events kept for each group."""
_GROUPS: Final = {
    EventKind.LEFT: EventKind.JOINED,
    EventKind.BACK: EventKind.FAILED,
    EventKind.STOPPED: EventKind.STARTED,
}


class Journal:
    """The events with their lines, in the order in which they began."""

    def __init__(self) -> None:
        self._entries: dict[tuple[object, ...], tuple[Event, bytes]] = {}
        self.revision = 0
        """A number that grows with every change."""

    def put(self, event: Event) -> None:
        """Add an event, or replace its earlier version."""
        self._entries[event.identity] = event, encode(event)
        group = _GROUPS.get(event.kind, event.kind)
        same = [key for key, (other, _) in self._entries.items() if _GROUPS.get(other.kind, other.kind) is group]
        for key in same[:-KEPT]:
            del self._entries[key]
        self.revision += 1

    def clear(self) -> None:
        """Forget all events."""
        self._entries.clear()
        self.revision += 1

    def events(self) -> list[Event]:
        return [event for event, _ in self._entries.values()]

    def lines(self) -> list[bytes]:
        return [line for _, line in self._entries.values()]
