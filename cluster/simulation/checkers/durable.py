"""Checks Raft's election safety in durable shards.

- A term has one master. Once a successor is elected, the old master answers no new request.
- A member votes once per term, persists the vote before sending it, and requests no votes from other shards.
- A member acknowledges nothing from a term older than its own, and only data that is synced in its append-only file.
- A member that restarts with an intact log has each committed write that it had synced, unless it has got other files,
  or an operator has truncated them after a power cut.
- The initiator of a takeover begins no new shard while it reaches a master and a majority, or a member with a committed
  write that it lacks. No full sync erases such a write afterwards.

The last two apply the promise *Durable* before a further fault turns the mistake into a loss.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.extensions.durability.records import LogIntegrity, MessageKind, ShardConfig, decode_shard_message
from cluster.extensions.durability.shard import MODULE_ID
from cluster.gossip.wire.codec import decode
from cluster.gossip.wire.messages import Message, MessageType, Module
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.syncs import MANIFEST, log_paths
from cluster.simulation.clients.items import Item, Value
from cluster.simulation.machines.node import NODES_CONF, Node
from cluster.simulation.system.files import OpenFile
from cluster.simulation.system.network import Endpoint
from cluster.store.persistence.aof_adapter import AofState

_ACKNOWLEDGED_TERM: Final = re.compile(rb"DURABLE\r\n\$\d+\r\n[0-9a-f]{40} (\d+) ")
_SAVED_VOTE: Final = re.compile(r"durableShard \d;(?P<term>\d+);\d;(?P<chosen>\w*);")


class DurableElections(Rule):
    def _init_state(self) -> None:
        self._masters: dict[tuple[str, int], tuple[Node, int]] = {}
        """The master of each shard id and term, and the time of its election."""
        self._votes: dict[tuple[str, int, str], str] = {}
        """The id for which the node with each id has voted."""
        self._configs: dict[Node, ShardConfig] = {}
        self._stored: dict[Node, tuple[int, dict[Item, Value]]] = {}
        """The number of power cuts and the values that each member had when its log was last intact and on disk."""

    def before_start(self, node: Node) -> None:
        """Forget the past terms if an operator has replaced a nodes.conf, and with it the record of a vote."""
        if NODES_CONF in node.disk.edited:
            self._masters.clear()
            self._votes.clear()
        has_lost_power = node in self._stored and self._stored[node][0] != node.power_cuts
        if node.disk.edited.intersection([MANIFEST, *log_paths(node)] if has_lost_power else [MANIFEST]):
            self._stored.pop(node, None)

    def started(self, node: Node) -> None:
        if node in self._stored and _has_intact_log(node):
            self.world.checker.promises.require_commits(node, node, self._stored[node][1], "trusts its log")

    def synced(self, node: Node, is_full: bool) -> None:
        if is_full and node.is_durable and node.master.leads:
            erased = self.world.checker.files[node].states[-2].values
            self.world.checker.promises.require_commits(node.master, node, erased, f"replaces the data of {node}")

    # -- masters ----------------------------------------------------------------------------------------

    def after_iteration(self, node: Node) -> None:
        if node.leads:
            shard_id, term = node.shard.shard_config.shard_id, node.shard.term
            if self._masters.setdefault((shard_id, term), (node, self.world.now_ms))[0] is not node:
                self.world.fail(f"{node} is the second master of term {term}")
        if not node.is_durable:
            self._configs.pop(node, None)
            self._stored.pop(node, None)
            return
        former, self._configs[node] = self._configs.get(node), node.shard.shard_config
        if node.leads and former is not None and former.shard_id != node.shard.shard_config.shard_id:
            self._check_takeover(node, former)
        if node.process.loop.is_idle and _has_intact_log(node) and _has_synced_file(node):
            self._stored[node] = node.power_cuts, self.world.checker.files[node].values

    def _check_takeover(self, node: Node, former: ShardConfig) -> None:
        checker, since_ms = self.world.checker, self.world.checker.operator_acts.forced_ms(node)
        peers = [other for other, config in self._configs.items() if config.shard_id == former.shard_id]
        members = [other for other in peers if other.in_cluster and other.node_id in former.members]
        reached = [other for other in members if checker.health.has_reached(other, node, since_ms)]
        if len(reached) + 1 >= former.quorum and any(other.leads for other in reached):
            self.world.fail(f"{node} takes over alone, although it reaches a master and a majority")
        for other in reached:
            checker.promises.require_commits(node, other, checker.files[other].values, f"takes over beside {other}")

    def committed(self, item: Item, node: Node, value: Value, sent_ms: int) -> None:
        if node.leads:
            for (shard_id, term), (master, elected_ms) in self._masters.items():
                is_later = shard_id == node.shard.shard_config.shard_id and term > node.shard.term
                if is_later and elected_ms < sent_ms:
                    self.world.fail(f"{node} answers a request for {item} that is later than the election of {master}")

    # -- votes ------------------------------------------------------------------------------------------

    def on_log(self, node: Node, text: str) -> None:
        if text.startswith("Starting a failover election") and node.is_durable:
            self.world.fail(f"{node} asks the masters of other shards for votes")

    def on_packet(self, sender: Node, receiver: Node, kind: int, packet: bytes) -> None:
        if kind == MessageType.MODULE and isinstance(message := decode(packet), Message):
            self.on_message(sender, receiver, message)

    def on_message(self, sender: Node, receiver: Node, message: Message) -> None:
        """Check a decoded message, which tests also pass directly. A request for votes is the candidate's own vote."""
        body, voter = message.body, message.header.sender
        if not isinstance(body, Module) or (body.module_id, body.type) != (MODULE_ID, 0):
            return
        shard_message = decode_shard_message(body.payload)
        if shard_message.kind not in (MessageKind.VOTE, MessageKind.REQUEST_VOTE):
            return
        chosen = _id_of(receiver, known_to=sender) if shard_message.kind is MessageKind.VOTE else voter
        shard_id, term = shard_message.shard_config.shard_id, shard_message.term
        if self._votes.setdefault((shard_id, term, voter), chosen) != chosen:
            self.world.fail(f"{sender} votes twice in term {term}")
        if not _has_saved_vote(sender, term, chosen):
            self.world.fail(f"{sender} votes in term {term} before that is on disk")

    # -- streams ----------------------------------------------------------------------------------------

    def on_data(self, end: Endpoint, data: bytes) -> None:
        node = end.host
        if not end.is_outbound or not isinstance(node, Node):
            return
        for term in map(int, _ACKNOWLEDGED_TERM.findall(data)):
            if term < node.shard.term:
                self.world.fail(f"{node} acknowledges term {term} in term {node.shard.term}")
            if not _has_synced_file(node):
                self.world.fail(f"{node} acknowledges writes that its append-only file lacks")


def _id_of(target: Node, known_to: Node) -> str:
    """Return the id by which a node knows ``target``, whose present process may have another one."""
    ids = [peer.node_id for peer in known_to.state.nodes.values() if peer.ip == target.ip and peer.link is not None]
    is_present = target.in_cluster and target.node_id in ids
    return target.node_id if is_present or not ids else ids[0]


def _has_saved_vote(node: Node, term: int, chosen: str) -> bool:
    """Return whether the disk has this vote, or a later term."""
    saved = _SAVED_VOTE.search(node.synced_nodes_conf())
    return saved is not None and (int(saved["term"]) > term or (int(saved["term"]), saved["chosen"]) == (term, chosen))


def _has_intact_log(node: Node) -> bool:
    """Return whether a member's vote says that it has all that it has ever acknowledged."""
    return node.is_durable and node.shard.has_data and node.shard.integrity is LogIntegrity.INTACT


def _has_synced_file(node: Node) -> bool:
    aof = node.server.aof
    if aof.state is not AofState.ON or not aof.last_write_ok or aof.buffer_bytes:
        return False
    file = node.process.descriptors[aof.descriptor]
    assert isinstance(file, OpenFile)
    return len(file.inode.synced_data) == len(file.inode.data)
