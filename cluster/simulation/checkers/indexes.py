"""Checks search indexes. Each is named after the workload that it covers, and has one numeric field ``n``.

After convergence, a query returns exactly the documents that a scan finds, all nodes have the same indexes, and each
index holds the keys of its own node. Such an index is settled: it must remain until FT.DROPINDEX or a flush.

A cluster may lose a settled index only if every node loses its definitions file. Without cluster mode the definition is
in the replication stream, so it may be lost only together with all later writes.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Final, NamedTuple

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.state_history import Versions
from cluster.simulation.clients.connection import Connection, Reply
from cluster.simulation.clients.items import Expiring, Value
from cluster.simulation.machines.node import NODES_CONF, PORT, Node

DEFINITIONS_FILE: Final = f"{NODES_CONF}.indexes"
_DROPS: Final = (b"ft.dropindex", b"flushall", b"flushdb")


class Schema(NamedTuple):
    on: str
    path: str
    number_of: Callable[[Value], int | None]
    """The value of the field in an item."""


SCHEMAS: Final = {
    "indexed-hashes": Schema("HASH", "a", lambda fields: next((int(row[1]) for row in fields if row[0] == b"a"), None)),
    "indexed-json": Schema("JSON", "$.count", lambda text: int(json.loads(text)["count"])),
}


def _indexes_of(node: Node) -> list[str]:
    catalog = node.server.search
    return [name for name in SCHEMAS if catalog is not None and name.encode() in catalog.followers]


def _drops_on(node: Node) -> int:
    """Return the number of commands that drop indexes, and that the process has run."""
    return sum(row.calls for name in _DROPS if (row := node.server.commands.find(name)) is not None)


class Indexes(Rule):
    """The checker of the indexes in SCHEMAS. It is the only rule that sends requests."""

    def _init_state(self) -> None:
        self._settled: set[str] = set()
        self._keepers: set[Node] = set()
        """The nodes of a cluster whose files have the settled definitions."""
        self._counts: Versions = {}
        """The number of versions that each item had when the indexes were settled."""
        self._drops: dict[Node, int] = {}
        """The number of drops that each process had run by then, or by the end of its load."""

    # -- definitions ------------------------------------------------------------------------------------

    def before_start(self, node: Node) -> None:
        self._drops.pop(node, None)
        if DEFINITIONS_FILE in node.disk.edited:
            self._keepers.discard(node)

    def started(self, node: Node) -> None:
        self._drops[node] = _drops_on(node)  # The commands of a loaded file are no new requests.
        self.after_iteration(node)

    def after_iteration(self, node: Node) -> None:
        if not self._settled or node not in self.world.nodes:
            return
        self._note_drops(node)
        if node.in_cluster:
            if len(node.state.nodes) == 1 < len(self.world.nodes):  # CLUSTER RESET drops the indexes of this node.
                self._keepers.discard(node)
        elif self.world.checker.files.shows_data(node) and (lost := self._settled.difference(_indexes_of(node))):
            items = self.world.clients.items
            if any(item.value_on(node) not in item.history[: self._counts.get(item, 1)] for item in items):
                self.world.fail(f"{node} has lost the index {min(lost)}, although it has later writes")
            if node.is_master:  # Its replicas will sync from it.
                self._settled -= lost

    def ended(self, node: Node) -> None:
        self._note_drops(node)

    def _note_drops(self, node: Node) -> None:
        if node in self._drops and _drops_on(node) > self._drops[node]:
            self._settled.clear()

    def _settle(self, names: list[str]) -> None:
        """Fail if the cluster has lost an index. Then settle those that all nodes have."""
        world = self.world
        keepers = [node for node in world.present if node in self._keepers]
        if keepers and (lost := self._settled.difference(names)):
            world.fail(f"the cluster has lost the index {min(lost)}, although {keepers} have kept their files")
        if not world.away:
            self._settled, self._keepers = set(names), {node for node in world.nodes if node.in_cluster}
            self._counts = {item: len(item.history) for item in world.clients.items}
            self._drops = {node: _drops_on(node) for node in world.nodes}

    # -- queries ----------------------------------------------------------------------------------------

    def why_not_converged(self) -> str:
        lists = {tuple(_indexes_of(node)) for node in self.world.present}
        return f"the nodes have different indexes: {sorted(lists)}" if len(lists) > 1 else ""

    def at_rest(self) -> None:
        nodes = self.world.present
        self._settle(_indexes_of(nodes[0]))
        has_shards = sum(node.is_master for node in nodes) > 1
        # A new replica refuses queries for a moment when it learns that its shard is durable.
        ready = [node for node in nodes if node.is_durable or not node.master.is_durable]
        for name in _indexes_of(nodes[0]):
            for node in ready[-1:] if has_shards else ready:  # With several shards, any node asks all masters.
                self._check_queries(node, name)
            for node in nodes:
                self._check_keys(node, name)

    def _check_queries(self, node: Node, name: str) -> None:
        numbers, may_expire = self._scan(name)
        with_number = {key for key, number in numbers.items() if number is not None}
        queries = {"*": set(numbers), "@n:[-inf +inf]": with_number}
        if with_number:
            queries["|".join(f"(@n:[{numbers[key]} {numbers[key]}])" for key in sorted(with_number))] = with_number
        for (query, expected), reply in zip(queries.items(), self._ask(node, name, list(queries)), strict=True):
            if isinstance(reply, Exception) and not node.is_master and not node.replication.state.link_up:
                return  # The replica has just migrated to another master.
            if isinstance(reply, Exception):
                self.world.fail(f"{node} answers a query of {name} with {reply}")
            if sorted(reply[1:]) != sorted(expected - may_expire.difference(reply[1:])):
                self.world.fail(f"{node} finds {reply[1:]} for {query} in {name}, but a scan finds {sorted(expected)}")

    def _scan(self, name: str) -> tuple[dict[bytes, int | None], set[bytes]]:
        """Return the field of each document on its master, and the documents that can expire before the query."""
        numbers, may_expire = {}, set()
        for item in self.world.clients.items:
            master = self.world.checker.owners.of[item.slot].node
            if str(item).endswith(name) and (value := item.value_on(master)) is not None:
                if type(value) is Expiring:
                    value = value.value
                    may_expire.add(item.keys[0])
                numbers[item.keys[0]] = SCHEMAS[name].number_of(value)
        return numbers, may_expire

    def _ask(self, node: Node, name: str, queries: list[str]) -> list[Reply]:
        replies: list[Reply] = []
        connection = Connection(node, PORT)
        connection.send([["READONLY"]], lambda _replies: None)
        connection.send([["FT.SEARCH", name, query, "NOCONTENT", "LIMIT", 0, 100] for query in queries], replies.extend)
        self.world.run_while(lambda: not replies, f"{node} answers no query of {name}")
        connection.close()
        return replies

    def _check_keys(self, node: Node, name: str) -> None:
        """Compare the index with the node's own keys. No query shows the index of a replica beside other shards."""
        assert node.server.search is not None
        follower = node.server.search.followers[name.encode()]
        items = [item for item in self.world.clients.items if str(item).endswith(name)]
        stored = {item.keys[0]: value for item in items if (value := item.value_on(node)) is not None}
        lasting = {key for key, value in stored.items() if type(value) is not Expiring}
        if not follower.is_building and not lasting <= set(follower.index.keys()) <= set(stored):
            self.world.fail(f"{node} has {sorted(follower.index.keys())} in {name}, and the keys {sorted(stored)}")
