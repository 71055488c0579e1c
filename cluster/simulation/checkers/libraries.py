"""Checks that function libraries are as durable as keys.

A library, or its absence, is settled once all servers agree on it after convergence. From then on a server may have
only that code, or code that a client loads later. Libraries share the replication stream and the files with keys, so a
settled library may be lost only together with all later writes, which files.py and replies.py check. A library that is
shared cluster-wide is independent of the data, and stays settled while any node still has its record.

After convergence, each replica has its master's libraries.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.state_history import has_later_write
from cluster.simulation.checkers.texts import short
from cluster.simulation.clients.items import Item
from cluster.simulation.machines.cli import Cli
from cluster.simulation.machines.node import NODES_CONF, Node
from cluster.simulation.system.network import Endpoint

FUNCTIONS_FILE: Final = f"{NODES_CONF}.functions"
_CHANGE: Final = re.compile(rb"FUNCTION\r\n\$\d+\r\n(LOAD|RESTORE|DELETE|FLUSH)", re.IGNORECASE)


class Settled(NamedTuple):
    """The guaranteed state of one library."""

    codes: list[bytes | None]
    """The settled code, and those that clients have sent since. None: the library is deleted."""
    holders: set[Node]
    """The servers that have had it, and have not lost it for a good reason."""
    versions: dict[Item, int]
    """The number of versions that each item had then."""


def _code_on(node: Node, name: bytes) -> bytes | None:
    library = node.server.scripting.functions.current.libraries.get(name)
    return None if library is None else library.code


class Libraries(Rule):
    def _init_state(self) -> None:
        self._names: dict[bytes, None] = {}
        self._settled: dict[bytes, Settled] = {}

    def sent(self, name: bytes, code: bytes | None) -> None:
        """Note that a client loads a library, or with None deletes it."""
        self._names[name] = None
        if name in self._settled:
            self._settled[name].codes.append(code)

    def on_data(self, end: Endpoint, data: bytes) -> None:
        if self._settled and isinstance(end.host, Cli) and _CHANGE.search(data):
            self._settled.clear()  # The operator brings the libraries of a backup, or of another server.

    def before_start(self, node: Node) -> None:
        if FUNCTIONS_FILE in node.disk.edited:
            for settled in self._settled.values():
                settled.holders.discard(node)

    def started(self, node: Node) -> None:
        self.after_iteration(node)

    def after_iteration(self, node: Node) -> None:
        for name, settled in list(self._settled.items()):
            if _code_on(node, name) not in settled.codes and not node.settings.shares_functions:
                if node in settled.holders and self._has_later_write(node, settled):
                    self._fail(node, name, "although it has later writes")
                settled.holders.discard(node)
                if node.is_master:  # Its replicas will sync from it.
                    del self._settled[name]

    def _has_later_write(self, node: Node, settled: Settled) -> bool:
        if node.is_loading or self.world.checker.files[node].is_replacing:
            return False
        return has_later_write(node, settled.versions)

    def at_rest(self) -> None:
        servers = [node for node in self.world.servers if node not in self.world.away]
        for name in self._names:
            for node in servers:
                self._check(node, name)
            codes = {_code_on(node, name) for node in servers}
            if len(codes) == 1 and not self.world.away:
                versions = {item: len(item.history) for item in self.world.clients.items}
                self._settled[name] = Settled(list(codes), set(servers), versions)

    def _check(self, node: Node, name: bytes) -> None:
        if node.master not in self.world.away and _code_on(node, name) != _code_on(node.master, name):
            self._fail(node, name, f"unlike its master {node.master}")
        if (settled := self._settled.get(name)) and node.is_master and node.settings.shares_functions:
            keepers = [other for other in self.world.present if other in settled.holders]
            if any(other.settings.shares_functions for other in keepers) and _code_on(node, name) not in settled.codes:
                self._fail(node, name, f"although {keepers} have kept their records")

    def _fail(self, node: Node, name: bytes, reason: str) -> None:
        self.world.fail(f"{node} has {name.decode()} as {short(_code_on(node, name))}, {reason}")
