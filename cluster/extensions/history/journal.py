"""The last events of one node. Each group of kinds has its own limit, so no other event displaces a failover."""

from __future__ import annotations

from collections.abc import Sized
from typing import Final

from cluster.extensions.history.events import Event, EventKind, encode

KEPT: Final = 100
"""The number of events kept for each group."""
_GROUPS: Final = {EventKind.LEFT: EventKind.JOINED, EventKind.STOPPED: EventKind.STARTED}
_FOR_EACH_NODE: Final = frozenset({EventKind.FAILED, EventKind.FAILOVER, EventKind.BACK})
"""One outage can cause these events for every node, so a larger cluster keeps as many of each as it has nodes."""


class Journal:
    """The events with their lines, in the order in which they began."""

    def __init__(self, nodes: Sized = ()) -> None:
        """``nodes`` is the cluster's node table, which may grow later."""
        self._nodes = nodes
        self._groups: dict[EventKind, dict[tuple[object, ...], None]] = {}
        self._entries: dict[tuple[object, ...], tuple[Event, bytes]] = {}
        self.revision = 0
        """A number that grows with every change."""

    def put(self, event: Event) -> None:
        """Add an event, or replace its earlier version."""
        self._entries[event.identity] = event, encode(event)
        group = self._groups.setdefault(_GROUPS.get(event.kind, event.kind), {})
        group[event.identity] = None
        limit = max(KEPT, len(self._nodes)) if event.kind in _FOR_EACH_NODE else KEPT
        while len(group) > limit:
            oldest = next(iter(group))
            del group[oldest], self._entries[oldest]
        self.revision += 1

    def clear(self) -> None:
        """Forget all events."""
        self._entries.clear()
        self._groups.clear()
        self.revision += 1

    def events(self) -> list[Event]:
        return [event for event, _ in self._entries.values()]

    def lines(self) -> list[bytes]:
        return [line for _, line in self._entries.values()]
