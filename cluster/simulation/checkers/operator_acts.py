"""Records the commands and the changes of files by which an operator accepts a loss, until the world is at rest.

A command counts from the moment at which it is sent, because its effect can precede its reply. A refusal withdraws it.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.clients.items import Item
from cluster.simulation.convergence import storing_members
from cluster.simulation.machines.node import DIR, NODES_CONF, Node
from cluster.simulation.system.network import Endpoint

RESTORE: Final = b"restore\n"
"""The content of the record of a node's files that declares a restore."""
_FORCES: Final = "CLUSTER FAILOVER (FORCE|TAKEOVER)|(REPLICAOF|SLAVEOF) NO ONE|CLUSTER ADDSLOTS"
_FORCES_ANY: Final = r"SENTINEL FAILOVER \S+$|^FAILOVER .*FORCE"
"""The commands that force the promotion of a node other than their receiver."""
_REMOVES: Final = r"CLUSTER (DELSLOTS|FLUSHSLOTS|RESET|FORGET (?P<id>\w+))"
_RECONFIGURES: Final = f"{_REMOVES}|CLUSTER FAILOVER TAKEOVER|SET DURABLE-WRITES"
_ACT: Final = re.compile(f"{_RECONFIGURES}|{_FORCES}|{_FORCES_ANY}|CLUSTER REPLICATE")
_LENGTHS: Final = re.compile(rb"(?:\r\n|^)(?:[*$]\d+\r\n)*")
_COMMAND_BYTES_MAX: Final = 512
_DATA_FILE: Final = re.compile(rf"{DIR}/(dump\.rdb|appendonlydir/.*)")


class Act(NamedTuple):
    receiver: Node
    command: str
    subject: Node
    """The node that the command forgets, or else its receiver."""
    shard: list[Node]
    """The subject's shard, and whether it had slots, at the time of the command."""
    had_slots: bool
    at_ms: int


class OperatorActs(Rule):
    def _init_state(self) -> None:
        self.restored: set[Node] = set()
        """The nodes whose older files an operator wants, until they acknowledge a write or resync."""
        self.must_win: set[Node] = set()
        """Those whose next start may not refill: after a declared restore, or SHUTDOWN NOSAVE with a sound disk."""
        self.changed_files: set[Node] = set()
        """The nodes that have restarted with replaced, truncated or deleted data files or nodes.conf."""
        self.erased: set[Node] = set()
        """The nodes that have restarted after all their files were deleted."""
        self._storing: set[Node] = set()
        """The members whose changed files were still on disk at the last rest, until their process replaces them."""
        self._acts: list[Act] = []
        self._promoted: set[Node] = set()
        """The nodes that have restarted while they served, since the last command. No promotion explains their data."""
        self._unanswered: dict[Endpoint, str] = {}
        self._files: dict[Node, dict[str, bytes]] = {}
        """The files that each process has left."""

    # -- commands ---------------------------------------------------------------------------------------

    def requested(self, node: Node, command: str) -> None:
        if (found := _ACT.search(command.upper())) and self.world.checker.health.served_ms:  # Not those of the setup.
            record = node.state.nodes.get((found["id"] or node.node_id).lower()) if node.in_cluster else None
            subject = (self.world.node_at(record.ip) if record and found["id"] else None) or node
            has_slots = record is not None and record.slot_count > 0
            self._acts.append(
                Act(node, command.upper(), subject, self.world.shard_of(subject), has_slots, self.world.now_ms)
            )
            if found[0] != "CLUSTER REPLICATE":
                self._promoted.clear()

    def request_refused(self, node: Node, command: str) -> None:
        for act in [act for act in self._acts if (act.receiver, act.command) == (node, command.upper())][-1:]:
            self._acts.remove(act)

    def on_data(self, end: Endpoint, data: bytes) -> None:
        """Note the commands of the CLI, which is the only sender that is no server, and the replies to single ones."""
        if isinstance(end.host, Node):
            if (command := self._unanswered.pop(end, "")) and data.startswith(b"-"):
                self.request_refused(end.host, command)
        elif len(data) <= _COMMAND_BYTES_MAX and end.peer is not None and isinstance(end.peer.host, Node):
            self.requested(end.peer.host, command := _LENGTHS.sub(b" ", data).decode("latin-1").strip())
            self._unanswered[end.peer] = "" if b"\r\n*" in data else command

    def _matching(self, pattern: str) -> list[Act]:
        return [act for act in self._acts if re.search(pattern, act.command)]

    def forced_ms(self, node: Node) -> int:
        """Return when a node was first told to become a master without its master's consent, or 0."""
        acts = self._matching(_FORCES_ANY) or [act for act in self._matching(_FORCES) if act.receiver is node]
        return acts[0].at_ms if acts and node not in self._promoted else 0

    def has_got(self, pattern: str, nodes: list[Node]) -> bool:
        return any(act.receiver in nodes for act in self._matching(pattern))

    def has_reconfigured(self, shard: list[Node]) -> bool:
        """Return whether a command concerns a shard. The removal of a master concerns all, because it has a vote."""
        masters = [owner.node for owner in self.world.checker.owners.of.values()]
        removes_master = any(act.had_slots or act.subject in masters for act in self._matching(_REMOVES))
        return removes_master or any(set(shard) & {*act.shard} for act in self._matching(_RECONFIGURES))

    # -- files ------------------------------------------------------------------------------------------

    def ended(self, node: Node) -> None:
        self._files[node] = node.disk.files(DIR)
        self.must_win.discard(node)
        self._storing.discard(node)
        if node.has_started and (shutdown := node.server.stopping.options) is not None and shutdown.save is False:
            self.restored.add(node)
            if node.process.exit_code == 0 and node.master is node and not node.bad_disk_ms:
                self.must_win.add(node)

    def lost_power(self, node: Node) -> None:
        self._files[node] = node.disk.files(DIR)

    def before_start(self, node: Node) -> None:
        checker, left = self.world.checker, self._files.pop(node, None)
        edited = [path for path in node.disk.edited if path.startswith(DIR)]
        changed = [path for path in edited if left is not None and node.disk.read(path) != left.get(path)]
        if changed and not node.disk.files(DIR):
            self.erased.add(node)
        if (data := list(filter(_DATA_FILE.fullmatch, changed))) or NODES_CONF in changed:
            self.changed_files.add(node)
        if data:  # To delete all of them asks for nothing.
            is_restored = any(map(_DATA_FILE.fullmatch, node.disk.files(DIR)))
            (self.restored.add if is_restored else self.restored.discard)(node)
        if changed:
            self.must_win.discard(node)
        if node.disk.read(node.record_path) == RESTORE:
            self.restored.add(node)
            self.must_win.add(node)
        elif not any(owner.node is node for owner in checker.owners.of.values()):
            self.restored.discard(node)
        if checker.promises.served[node]:
            self._promoted.add(node)

    def after_iteration(self, node: Node) -> None:
        if node in self.restored and node.replication.state.link_up:
            self.restored.discard(node)
        if node in self._storing and node not in storing_members(self.world):
            self._storing.remove(node)
            self.changed_files.discard(node)

    def acknowledged(self, item: Item, node: Node, sent_ms: int) -> None:
        if self.world.checker.owners.is_master_of(item.slot, node) and not node.is_stopping:
            self.restored.discard(node)

    def at_rest(self) -> None:
        self._acts = [act for act in self._matching(_FORCES) if act.receiver in self.world.away]
        self._storing = self.changed_files.intersection(storing_members(self.world))
        for nodes in (self.restored, self.changed_files, self.erased):
            nodes.intersection_update(self.world.away)
        self.changed_files |= self._storing
