"""Checks Raft's election safety in durable shards.

- A term has one master. Once a successor is elected, the old master answers no new request.
- A member votes once per term, persists the vote before sending it, and requests no votes from other shards.
- A member acknowledges nothing from a term older than its own, and only data that is synced in its append-only file.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from cluster.extensions.durability.records import MessageKind, decode_shard_message
from cluster.extensions.durability.shard import MODULE_ID
from cluster.gossip.wire.codec import decode
from cluster.gossip.wire.messages import Message, MessageType, Module
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.clients.items import Item, Value
from cluster.simulation.machines.node import NODES_CONF, Node
from cluster.simulation.system.files import OpenFile
from cluster.simulation.system.network import Endpoint
from cluster.store.persistence.aof_adapter import AofState

_ACKNOWLEDGED_TERM: Final = re.compile(rb"DURABLE\r\n\$\d+\r\n[0-9a-f]{40} (\d+) ")
_SAVED_VOTE: Final = re.compile(r"durableShard \d;(?P<term>\d+);\d;(?P<chosen>\w*);")


class Term(NamedTuple):
    shard_id: str
    number: int


class DurableElections(Rule):
    def _init_state(self) -> None:
        self._masters: dict[Term, tuple[Node, int]] = {}
        """The master of each term, and the time of its election."""
        self._votes: dict[tuple[Term, str], str] = {}
        """The id for which the node with each id has voted."""

    def before_start(self, node: Node) -> None:
        """Forget the past terms if an operator has replaced a nodes.conf, and with it the record of a vote."""
        if NODES_CONF in node.disk.edited:
            self._masters.clear()
            self._votes.clear()

    # -- masters ----------------------------------------------------------------------------------------

    def after_iteration(self, node: Node) -> None:
        if node.leads:
            term = Term(node.shard.shard_config.shard_id, node.shard.term)
            if self._masters.setdefault(term, (node, self.world.now_ms))[0] is not node:
                self.world.fail(f"{node} is the second master of term {term.number}")

    def committed(self, item: Item, node: Node, value: Value, sent_ms: int) -> None:
        if node.leads:
            for term, (master, elected_ms) in self._masters.items():
                is_later = term.shard_id == node.shard.shard_config.shard_id and term.number > node.shard.term
                if is_later and elected_ms < sent_ms:
                    self.world.fail(f"{node} answers a request for {item} that is later than the election of {master}")

    # -- votes ------------------------------------------------------------------------------------------

    def on_log(self, node: Node, text: str) -> None:
        if text.startswith("Starting a failover election") and node.is_durable:
            self.world.fail(f"{node} asks the masters of other shards for votes")

    def on_packet(self, sender: Node, receiver: Node, kind: int, packet: bytes) -> None:
        if kind == MessageType.MODULE and isinstance(message := decode(packet), Message):
            self.on_message(sender, receiver, message)

    def on_message(self, node: Node, target: Node, message: Message) -> None:
        """Check a decoded bus message that leaves ``node``. A request for votes is the candidate's own vote."""
        body, voter = message.body, message.header.sender
        if not isinstance(body, Module) or (body.module_id, body.type) != (MODULE_ID, 0):
            return
        shard_message = decode_shard_message(body.payload)
        if shard_message.kind not in (MessageKind.VOTE, MessageKind.REQUEST_VOTE):
            return
        chosen = _id_of(target, known_to=node) if shard_message.kind is MessageKind.VOTE else voter
        term = Term(shard_message.shard_config.shard_id, shard_message.term)
        if self._votes.setdefault((term, voter), chosen) != chosen:
            self.world.fail(f"{node} votes twice in term {term.number}")
        if not _has_saved_vote(node, term.number, chosen):
            self.world.fail(f"{node} votes in term {term.number} before that is on disk")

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


def _has_synced_file(node: Node) -> bool:
    aof = node.server.aof
    if aof.state is not AofState.ON or not aof.last_write_ok or aof.buffer_bytes:
        return False
    file = node.process.descriptors[aof.descriptor]
    assert isinstance(file, OpenFile)
    return len(file.inode.synced_data) == len(file.inode.data)
