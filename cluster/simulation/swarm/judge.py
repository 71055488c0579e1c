"""The judge. It raises AssertionError as soon as one of its rules is broken.

Rules       1. A read shows the last acknowledged write, or a later one without a reply, on whichever master.
            2. Otherwise a window of windows.py is open, and the read shows what that window says must remain.
            3. After a restore, a read shows a value that the item had during the backup.
            4. As many replicas have a write as WAIT says.
            5. The same replication id and offset mean the same data.
"""

from __future__ import annotations

import reprlib
from collections import Counter
from collections.abc import Callable
from typing import Final

from cluster.simulation.swarm.model import Item, Loss, Value, Version, as_seen
from cluster.simulation.swarm.node import Content, Node
from cluster.simulation.swarm.windows import WINDOWS, window_of_crash
from cluster.simulation.system.host import UNIX_OFFSET_MS
from cluster.simulation.system.scheduler import Scheduler

_SHORT: Final = reprlib.Repr()
_SHORT.maxother = 80


class Judge:
    """The judge of one simulation. Clients report their replies, nodes their starts, and faults their victims."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self.items: list[Item] = []
        self.writes = 0
        self.lost: Counter[str] = Counter()
        """The number of items that have lost writes in each window."""
        self.failed: dict[Node, str] = {}
        """The nodes that have crashed or were cut off, each with the window that its replacement opens."""
        self.without_power: set[Node] = set()
        self.with_older_folder: set[Node] = set()
        self._contents: dict[tuple[str, int], tuple[Node, Content]] = {}
        self._places: dict[Node, tuple[str, int] | None] = {}

    # -- replies ----------------------------------------------------------------------------------------

    def read(self, item: Item, node: Node, value: Value, sent_ms: int) -> None:
        """Check the value that a master has shown."""
        if value not in self._as_seen(item.possible, sent_ms):
            loss = next((loss for loss in item.losses if value in self._as_seen(loss.values, sent_ms)), None)
            if loss is None:
                windows = "".join(f", or after {each.window!r} {_SHORT.repr(each.values)}" for each in item.losses)
                raise AssertionError(
                    f"{node} shows {item.keys[0].decode()} as {_SHORT.repr(value)}, "
                    f"but it must be one of {_SHORT.repr(item.possible)}{windows}"
                )
            self.lost[loss.window] += 1
        item.losses = [loss for loss in item.losses if loss.heir is not node]
        self._confirm(item, node, value)

    def sent(self, item: Item, value: Value) -> None:
        """Note a write, which may take effect from now on."""
        item.possible.append(value)

    def refused(self, item: Item) -> None:
        """Note that the last write has had no effect."""
        item.possible.pop()

    def answered(self, item: Item, node: Node, on_nothing: Value, sent_ms: int, *, is_acknowledged: bool) -> None:
        """Note the end of the last write. ``on_nothing`` is its result if the item has expired before it."""
        before, after = item.possible[0], item.possible[-1]
        if is_acknowledged:
            self.writes += 1
            self._confirm(item, node, after)
        if before is not None and None in self._as_seen([before], sent_ms):
            item.possible.append(on_nothing)
            item.versions.append(Version(on_nothing, self._scheduler.now_ms, node.content(item.keys)))

    def replicated(self, item: Item, node: Node, replicas: int) -> None:
        """Check the reply of WAIT."""
        content = item.versions[-1].content
        holders = [peer for peer in node.shard.nodes if peer.content(item.keys) == content]
        if node in holders and len(holders) <= replicas:  # Otherwise the item has moved since the write.
            raise AssertionError(f"WAIT on {node} counts {replicas} replicas, but only {holders} have the write")

    def synced(self, item: Item, node: Node) -> None:
        """Note that WAITAOF has confirmed the last write."""
        item.versions[-1].synced_on = node

    def _confirm(self, item: Item, node: Node, value: Value) -> None:
        item.possible, item.keeper = [value], node
        if value != item.versions[-1].value:
            content = {} if value is None else node.content(item.keys)
            item.versions.append(Version(value, self._scheduler.now_ms, content))

    def _as_seen(self, values: list[Value], sent_ms: int) -> list[Value]:
        return as_seen(values, sent_ms + UNIX_OFFSET_MS, self._scheduler.now_ms + UNIX_OFFSET_MS)

    # -- windows ----------------------------------------------------------------------------------------

    def promoted(self, node: Node) -> None:
        """Open a window for the items of a failed master that ``node`` replaces."""
        for item in self._items_of(node):
            if item.keeper is not node and item.keeper in self.failed:
                item.losses = [loss for loss in item.losses if loss.heir is not item.keeper]
                self._open(self.failed[item.keeper], item, node)
            item.keeper = node

    def started(self, node: Node) -> None:
        """Open a window for the items of a master that has loaded its files."""
        window = window_of_crash(node, has_lost_power=node in self.without_power) if node in self.failed else None
        for item in self._items_of(node):
            if self.failed.get(item.keeper or node) == "takeover":
                self._open("takeover", item, node)  # A survivor can start as master, and then needs no promotion.
            elif node in self.with_older_folder:
                self._open("older folder", item, node)
            elif window is not None and item.keeper is node:
                self._open(window, item, node)

    def close_windows(self) -> None:
        """End all windows. The cluster is calm, and every item has been read."""
        self.failed.clear()
        self.without_power.clear()
        self.with_older_folder.clear()
        for item in self.items:
            item.losses.clear()

    def _items_of(self, node: Node) -> list[Item]:
        return [item for item in self.items if item.keeper in node.shard.nodes]

    def _open(self, name: str, item: Item, heir: Node) -> None:
        mode, window = heir.shard.durable_writes, WINDOWS[name]
        is_durable = mode == "yes" or (mode == "on-request" and item.asks_for_durability)
        if window.in_durable_shards or not is_durable:
            item.losses.append(Loss(name, heir, window.remains(item, heir)))

    # -- backups ----------------------------------------------------------------------------------------

    def begin_backup(self) -> Callable[[], dict[Item, list[Value]]]:
        """Return a function for the end of the backup, which returns the values that each item has had meanwhile."""
        begin_ms, first = self._scheduler.now_ms, {item: list(item.possible) for item in self.items}
        return lambda: {item: first[item] + item.values_since(begin_ms) + item.possible for item in self.items}

    def restored(self, backup: dict[Item, list[Value]]) -> None:
        """Expect the content of a backup, and nothing else."""
        for item, values in backup.items():
            item.possible = list(values)

    # -- copies -----------------------------------------------------------------------------------------

    def look(self, node: Node) -> None:
        """Compare a node between two passes with the first node that was at its replication id and offset."""
        place = node.place
        if place is not None and place != self._places.get(node):
            content = node.content()
            first, expected = self._contents.setdefault(place, (node, content))
            if content != expected:
                keys = sorted({key.decode() for key, _ in content.items() ^ expected.items()})
                raise AssertionError(f"{first} and {node} differ at the offset {place[1]} in {keys}")
        self._places[node] = place
