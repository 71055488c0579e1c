"""The rule about search indexes: at rest, a query gives exactly the documents that a scan of the items gives.

All nodes have the same indexes then, and each index has the keys of its own node. An index has the name of the workload
that it covers, and the one numeric field ``n``.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Final, NamedTuple

from cluster.simulation.clients.connection import Connection, Reply
from cluster.simulation.clients.items import Expiring, Value
from cluster.simulation.judge.rule import Rule
from cluster.simulation.machines.node import PORT, Node


class Schema(NamedTuple):
    """The definition of an index."""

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


class Indexes(Rule):
    """The judge of the indexes in SCHEMAS. It is the only rule that sends requests."""

    def unrest(self) -> str:
        lists = {tuple(_indexes_of(node)) for node in self.world.present}
        return f"the nodes have different indexes: {sorted(lists)}" if len(lists) > 1 else ""

    def at_rest(self) -> None:
        nodes = self.world.present
        has_shards = sum(node.is_master for node in nodes) > 1
        for name in _indexes_of(nodes[0]):
            for node in nodes[-1:] if has_shards else nodes:  # With several shards, any node asks all masters.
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
            master = self.world.judge.owners.of[item.slot].node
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
