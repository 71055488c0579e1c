"""The windows of loss. Each row names an event, and the values that must remain of an item after it.

An acknowledged write that no row covers must remain. A file in which a node has kept erased keys counts for nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from cluster.simulation.swarm.model import Item, Value
from cluster.simulation.swarm.node import EVERYSEC_MS, Node


class Window(NamedTuple):
    """A row of the table."""

    text: str
    remains: Callable[[Item, Node], list[Value]]
    """Returns the values that an item may have on the node that goes on as master."""
    in_durable_shards: bool = False


def _synced(item: Item, node: Node) -> list[Value]:
    synced_ms = node.ended_ms - EVERYSEC_MS
    # A replica may have lagged, and a failed sync is repeated later. Only WAITAOF counts then.
    return item.values_since(synced_ms if node.promoted_ms < synced_ms and not node.may_exit else 0, node)


def _saved(item: Item, node: Node) -> list[Value]:
    return item.values_since(node.saved_ms)


WINDOWS: Final = {
    "failover": Window("A master fails, and all that its successor had remains.", Item.held_by),
    "takeover": Window("A majority is lost, and all that the survivor had remains.", Item.held_by, True),
    "unsynced": Window("A master with everysec loses its power, and all that it had synced remains.", _synced),
    "unsaved": Window("A master without an append-only file crashes, and its last snapshot remains.", _saved),
    "older folder": Window("A master returns at once with an older folder, whose content remains.", Item.held_by),
}


def window_of_crash(node: Node, *, has_lost_power: bool) -> str | None:
    """Return the window of a master that starts from its own files after a crash, or None if it must have all."""
    settings = node.server.settings
    if not node.content() and any(peer.is_ready and peer.content() for peer in node.shard.nodes):
        return None  # A replica with keys replaces a master without keys.
    if not settings.appendonly:
        return "unsaved"
    return "unsynced" if has_lost_power and settings.appendfsync != "always" else None
