"""The model of the data: the values that each item has had, and those that it may have now.

Invariants  One client writes each item, and reads it before each write. So the model needs no search for an order.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

import attrs

if TYPE_CHECKING:
    from cluster.simulation.swarm.node import Content, Node

Value: TypeAlias = Any
"""The value of an item, in the terms of its workload. None: its keys do not exist."""


class Expiring(NamedTuple):
    """A value with an expiry time."""

    value: Value
    unix_ms: int


@attrs.define
class Version:
    """A value that a reply has confirmed."""

    value: Value
    at_ms: int
    content: Content
    """The same value in the memory of the node that has replied."""
    synced_on: Node | None = None
    """The node whose WAITAOF has confirmed it."""


class Loss(NamedTuple):
    """An open window of loss."""

    window: str
    heir: Node
    """The node whose first reply closes the window."""
    values: list[Value]


@attrs.define(eq=False)
class Item:
    """One key, or several keys of a slot that change together."""

    keys: tuple[bytes, ...]
    asks_for_durability: bool = False
    versions: list[Version] = attrs.field(factory=lambda: [Version(None, 0, {})])
    possible: list[Value] = attrs.field(factory=lambda: [None])
    """The latest confirmed value, and the result of a write without a reply."""
    keeper: Node | None = None
    """The master that has replied last, or its successor."""
    losses: list[Loss] = attrs.field(factory=list)

    def held_by(self, node: Node) -> list[Value]:
        """Return the confirmed value that a node has in memory. The list is empty if it has another one."""
        content = node.content(self.keys)
        return [version.value for version in self.versions if version.content == content][:1]

    def values_since(self, at_ms: int, node: Node | None = None) -> list[Value]:
        """Return the value at that time, or a later one that ``node`` has synced, and all values after it."""
        values: list[Value] = []
        for version in reversed(self.versions):
            values.append(version.value)
            if version.at_ms < at_ms or (node is not None and version.synced_on is node):
                break
        return values


def as_seen(values: list[Value], sent_unix_ms: int, now_unix_ms: int) -> list[Value]:
    """Return what a request between these two times can find of the values, which may expire."""
    seen = [value for value in values if not isinstance(value, Expiring) or value.unix_ms >= sent_unix_ms]
    has_expired = any(isinstance(value, Expiring) and value.unix_ms <= now_unix_ms for value in values)
    return [*seen, None] if has_expired else seen
