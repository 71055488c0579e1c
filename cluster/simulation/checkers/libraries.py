"""Checks that function libraries which are shared cluster-wide are not lost.

A library, or its absence, is settled once all servers agree on it after convergence. While any node still has its
record, the masters must have that code, or code that a client loads later. Other libraries are a part of the data set,
so files.py and replica_consistency.py check them.

After convergence, each replica has its master's libraries.
"""

from __future__ import annotations

import re
from collections import defaultdict
from typing import Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.texts import short
from cluster.simulation.machines.cli import Cli
from cluster.simulation.machines.node import NODES_CONF, Node
from cluster.simulation.system.network import Endpoint

FUNCTIONS_FILE: Final = f"{NODES_CONF}.functions"
_CHANGE: Final = re.compile(rb"FUNCTION\r\n\$\d+\r\n(LOAD|RESTORE|DELETE|FLUSH)", re.IGNORECASE)


def codes_on(node: Node) -> dict[bytes, bytes]:
    return {name: library.code for name, library in node.server.scripting.functions.current.libraries.items()}


class Libraries(Rule):
    def _init_state(self) -> None:
        self._codes: dict[bytes, list[bytes | None]] = defaultdict(list)
        """The settled code of each library, and those that clients have sent since. None: it is deleted."""
        self._keepers: dict[bytes, set[Node]] = defaultdict(set)
        """The nodes whose files have the record of the settled code."""

    def sent(self, name: bytes, code: bytes | None) -> None:
        """Note that a client loads a library, or with None deletes it."""
        self._codes[name].append(code)

    def on_data(self, end: Endpoint, data: bytes) -> None:
        if self._keepers and isinstance(end.host, Cli) and _CHANGE.search(data):
            self._keepers.clear()  # The operator brings the libraries of a backup, or of another server.

    def before_start(self, node: Node) -> None:
        for keepers in self._keepers.values() if FUNCTIONS_FILE in node.disk.edited else ():
            keepers.discard(node)

    def at_rest(self) -> None:
        servers = [node for node in self.world.servers if node not in self.world.away]
        for name in self._codes:
            for node in servers:
                self._check(node, name)
            if len(codes := {codes_on(node).get(name) for node in servers}) == 1 and not self.world.away:
                self._codes[name] = list(codes)
                self._keepers[name] = {node for node in servers if node.settings.shares_functions}

    def _check(self, node: Node, name: bytes) -> None:
        code = codes_on(node).get(name)
        keepers = [other for other in self.world.present if other in self._keepers[name]]
        if node.master not in self.world.away and code != codes_on(node.master).get(name):
            self.world.fail(f"{node} has {name.decode()} as {short(code)}, unlike its master {node.master}")
        if keepers and node.is_master and node.settings.shares_functions and code not in self._codes[name]:
            self.world.fail(f"{node} has {name.decode()} as {short(code)}, although {keepers} have kept their records")
