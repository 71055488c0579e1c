"""Records the commands and the changes of files by which an operator accepts a loss, until the world is at rest."""

from __future__ import annotations

import re
from typing import Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.clients.items import Item
from cluster.simulation.machines.node import DIR, NODES_CONF, Node
from cluster.simulation.system.network import Endpoint

RESTORE: Final = b"restore\n"
"""The content of the record of a node's files that declares a restore."""
_FORCES: Final = re.compile(r"CLUSTER FAILOVER (FORCE|TAKEOVER)|(REPLICAOF|SLAVEOF) NO ONE|CLUSTER ADDSLOTS")
_FORCES_ANY: Final = re.compile(r"SENTINEL FAILOVER \S+$|^FAILOVER .*FORCE")
"""The commands that force the promotion of a node other than their receiver."""
_GIVES_UP_DURABILITY: Final = re.compile(r"CLUSTER FAILOVER TAKEOVER|DURABLE-WRITES NO")
_RECONFIGURES: Final = re.compile(r"CLUSTER (DELSLOTS|FLUSHSLOTS|RESET|FORGET|FAILOVER TAKEOVER)|SET DURABLE-WRITES")
_LENGTHS: Final = re.compile(rb"(?:\r\n|^)(?:[*$]\d+\r\n)*")
_COMMAND_BYTES_MAX: Final = 512


class OperatorActs(Rule):
    def _init_state(self) -> None:
        self.forced: set[Node] = set()
        """The nodes that were told to become masters without their master's consent."""
        self.restored: set[Node] = set()
        """The nodes whose older files an operator wants, until they acknowledge a write."""
        self.changed_files: set[Node] = set()
        """The nodes that have restarted with replaced, truncated or deleted files."""
        self.erased: set[Node] = set()
        """Those of them that have had no file left."""
        self.taken_over: set[Node] = set()
        """The nodes that have got CLUSTER FAILOVER TAKEOVER. Both sides of a partition can have a majority then."""
        self.gave_up_durability: set[Node] = set()
        self.has_reconfigured = False

    def requested(self, node: Node, command: str) -> None:
        command = command.upper()
        if _RECONFIGURES.search(command) and self.world.checker.health.served_ms:  # Not the commands of the setup.
            self.has_reconfigured = True
        if _FORCES.search(command):
            self.forced.add(node)
        if _FORCES_ANY.search(command):
            self.forced.update(self.world.nodes)
        if "CLUSTER FAILOVER TAKEOVER" in command:
            self.taken_over.add(node)
        if _GIVES_UP_DURABILITY.search(command):
            self.gave_up_durability.add(node)
        if "SHUTDOWN" in command and "NOSAVE" in command:
            self.restored.add(node)

    def on_data(self, end: Endpoint, data: bytes) -> None:
        """Note the commands of the CLI, which is the only sender that is no server."""
        if not isinstance(end.host, Node) and len(data) <= _COMMAND_BYTES_MAX and end.peer is not None:
            if isinstance(end.peer.host, Node):
                self.requested(end.peer.host, _LENGTHS.sub(b" ", data).decode("latin-1").strip())

    def before_start(self, node: Node) -> None:
        edited = [path for path in node.disk.edited if path.startswith(DIR)] if node.incarnation else []
        if edited:
            self.changed_files.add(node)
            if not node.disk.files(DIR):
                self.erased.add(node)
        if data := [path for path in edited if not path.startswith(NODES_CONF)]:  # To delete files asks for nothing.
            (self.restored.add if any(map(node.disk.read, data)) else self.restored.discard)(node)
        if node.disk.read(node.record_path) == RESTORE:
            self.restored.add(node)
        elif not any(owner.node is node for owner in self.world.checker.owners.of.values()):
            self.restored.discard(node)

    def acknowledged(self, item: Item, node: Node, sent_ms: int) -> None:
        if self.world.checker.owners.is_master_of(item.slot, node) and not node.is_stopping:
            self.restored.discard(node)

    def at_rest(self) -> None:
        self.has_reconfigured = False
        changes = self.restored, self.changed_files, self.erased
        for nodes in (self.forced, self.taken_over, self.gave_up_durability, *changes):
            nodes.intersection_update(self.world.away)
