"""Records the successive states of one server's data, across restarts.

The checker samples after each event-loop iteration, which can run several writes. The server may therefore also have
had intermediate states between two recorded ones, except before a state that it has loaded.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import NamedTuple, TypeAlias

from cluster.simulation.clients.items import Expiring, Item, Value, with_absence
from cluster.simulation.machines.node import Node

Versions: TypeAlias = dict[Item, int]
"""A version of each item. A missing item has the version 0."""


class State(NamedTuple):
    """The data of a server at one moment. A missing item has the value None."""

    values: dict[Item, Value]
    versions: Versions
    libraries: frozenset[bytes] = frozenset()
    sent: Versions | None = None
    """The latest version of each item that its client had sent by then. None for a state that a load has made."""
    at_ms: int = 0

    @property
    def is_loaded(self) -> bool:
        """True if a start or a full sync has made this state. It does not follow from the one before."""
        return self.sent is None


def libraries_of(node: Node) -> frozenset[bytes]:
    """Return the sources of the function libraries that come with the data. Shared ones also come over the bus."""
    return frozenset(node.server.scripting.functions.sources() if node.server.sharing is None else ())


class StateHistory:
    def __init__(self, node: Node) -> None:
        self._node = node
        self.states = [State({}, {})]
        self.versions: Versions = {}
        self.is_refilled = False
        """True if the latest process has started with a state that only a replica has had."""
        self.is_replacing = False
        """True while the server drops its data and loads that of its master."""
        self._changes: object = None

    @property
    def last_index(self) -> int:
        return len(self.states) - 1

    @property
    def values(self) -> dict[Item, Value]:
        """The values in memory when they were last read."""
        return self.states[-1].values

    # -- writing ----------------------------------------------------------------------------------------

    def read_memory(self, *, is_loaded: bool = False) -> None:
        """Note the present state, if the data may have changed."""
        node, server = self._node, self._node.server
        count = server.keyspace.dirty + server.saving.saver.saved_changes
        # To read all items after each event-loop iteration would be slow. No write leaves these three numbers as they
        # are.
        changes = count, node.key_count, node.replication.state.master_repl_offset
        if changes == self._changes and not is_loaded:
            return
        self._changes, before, items = changes, self.states[-1], node.world.clients.items
        values = {item: value for item in items if (value := item.value_on(node)) is not None}
        for item in items:
            if (value := values.get(item)) != before.values.get(item):
                version = item.version_of(value, self.versions.get(item, 0))
                self.versions = self.versions | {item: version}
        sent = None if is_loaded else {item: len(item.history) - 1 for item in items}
        state = State(values, self.versions, libraries_of(node), sent, node.world.now_ms)
        if is_loaded or (values, state.libraries, sent) != (before.values, before.libraries, before.sent):
            self.states.append(state)

    def loaded(self, like: State) -> None:
        """Note that the server has another data set. A value that has come twice gets its version in ``like``."""
        self.read_memory(is_loaded=True)
        items = self._node.world.clients.items
        self.versions = {item: item.version_of(self.values.get(item), like.versions.get(item, 0)) for item in items}
        self.states[-1] = self.states[-1]._replace(versions=self.versions)
        self.is_replacing = False

    def take_over(self, items: list[Item]) -> None:
        """Forget the earlier values of items whose slot comes from another shard, and may have been here before."""
        self.read_memory()
        latest = {item: item.version_of(self.values.get(item), len(item.history) - 1) for item in items}
        self.versions = self.versions | latest

    # -- reading ----------------------------------------------------------------------------------------

    def has_had(self, item: Item, values: list[Value], since_ms: int = 0) -> bool:
        """Return whether the server has stored one of these values of an item at any moment from a time on."""
        first = max(bisect_left(self.states, since_ms, key=lambda state: state.at_ms) - 1, 0)
        return any(item in state.values and state.values[item] in values for state in reversed(self.states[first:]))

    def index_of_arrival(self, versions: Versions) -> int:
        """Return the index of the state since which the current data set has had these versions, or later ones."""
        self.read_memory()
        index = self.last_index
        while not self.states[index].is_loaded:
            if not all(item.has_had(self.states[index - 1].values.get(item), versions[item]) for item in versions):
                break
            index -= 1
        return index

    def find_loaded(self, indexes: range, node: Node | None = None) -> int | None:
        """Return the first of these indexes whose state, or the transition to it, matches the loaded data.

        ``node`` is another server that has loaded it. At startup a node deletes the items of other shards, and may
        drop expired ones.
        """
        node = node or self._node
        libraries = libraries_of(node)
        values = {item: item.value_on(node) for item in node.world.clients.items if _is_own(node, item.slot)}
        unix_ms = node.unix_ns() // 1_000_000

        def is_among(value: Value, known: list[Value]) -> bool:
            has_expired = any(type(each) is Expiring and each.unix_ms <= unix_ms for each in known)
            return value in known or (value is None and has_expired)

        for index in indexes:
            after = self.states[index]
            before = after if index == indexes[0] or after.is_loaded else self.states[index - 1]
            has_libraries = node.server.sharing is not None or libraries in (before.libraries, after.libraries)
            if has_libraries and all(is_among(values[item], _on_the_way(item, before, after)) for item in values):
                return index
        return None


def _is_own(node: Node, slot: int) -> bool:
    return not node.in_cluster or node.state.owners[slot] is node.state.myself.shard_master


def _on_the_way(item: Item, before: State, after: State) -> list[Value]:
    """Return the values that an item can have had from one state to the next."""
    if before is after or after.sent is None:
        return [after.values.get(item)]
    first = min(before.versions.get(item, 0), after.versions.get(item, 0))
    written = item.history[first + 1 : after.sent.get(item, 0) + 1]
    return with_absence([before.values.get(item), *written, after.values.get(item)])
