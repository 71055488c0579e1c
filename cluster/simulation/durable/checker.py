"""The conditions that the nodes of durable shards must meet at any time.

Always      A term of a shard has one master. A node votes once in a term, and the vote is on disk before it is sent. A
            node acknowledges no earlier term than its own, and asks no other shard for votes. No
            master gives up a slot of which it has keys. No disk ends a running member.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from cluster.durability.lineage import is_unused
from cluster.durability.records import Kind, decode_note
from cluster.durability.shard import MODULE_ID
from cluster.gossip.messages import Message, MessageType, Module
from cluster.simulation.durable.clients import BUSY_SLOTS
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.judges.checker import Checker
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import SimulatedServer

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation

_FAILED_COMMAND: Final = "== CRITICAL == This replica is sending an error"
_MISSPELLED: Final = "unknown command 'APPEN_'"
_ACKNOWLEDGED_TERM: Final = re.compile(rb"DURABLE\r\n\$\d+\r\n[0-9a-f]{40} (\d+) ")


class DurableChecker(Checker):
    """The checker of elections inside shards."""

    watched_types = frozenset({MessageType.MODULE})

    def __init__(self, world: AnySimulation) -> None:
        super().__init__(world)
        self._masters: dict[tuple[str, int], SimulatedNode] = {}
        self._misled: set[DurableNode] = set()
        """The replicas that have got a misspelled command."""
        self._ballots: dict[tuple[str, int, str], str] = {}

    def on_exit(self, server: SimulatedServer, output: str) -> None:
        assert isinstance(server, DurableNode)
        if server.has_started and server.shard.is_active:
            self.fail(f"{server} has exited as a member: {output[-300:]}")
        super().on_exit(server, output)

    def on_log(self, node: SimulatedServer, text: str) -> None:
        assert isinstance(node, DurableNode)
        if text.startswith("Starting a failover election") and node.state.durable_members:
            self.fail(f"{node} asks the masters of other shards for votes")
        if text.startswith(_FAILED_COMMAND) and _MISSPELLED in text:
            node.expected_errors += 1
            self._misled.add(node)
        elif text.startswith(_FAILED_COMMAND) and "EXECABORT" in text and node in self._misled:
            node.expected_errors += not node.shard.is_active  # An ordinary replica goes on to the transaction's end.
            self._misled.remove(node)

    def on_send(self, node: SimulatedNode, target: SimulatedNode, message: Message) -> None:
        if not isinstance(message.body, Module) or (message.body.module_id, message.body.type) != (MODULE_ID, 0):
            return
        note, voter = decode_note(message.body.payload), message.header.sender
        if note.kind in (Kind.VOTE, Kind.REQUEST):
            chosen = self._id_at(node, target) if note.kind is Kind.VOTE else voter
            if self._ballots.setdefault((note.charter.shard_id, note.term, voter), chosen) != chosen:
                self.fail(f"{node} votes twice in term {note.term}")
            saved = re.search(r"durableShard \d;(\d+);\d;(\w*);", node.synced_nodes_conf())
            if saved is None or (int(saved[1]) <= note.term and saved.groups() != (str(note.term), chosen)):
                self.fail(f"{node} votes in term {note.term} before that is on disk")

    @staticmethod
    def _id_at(node: SimulatedNode, target: SimulatedNode) -> str:
        """Return the id by which ``node`` knows ``target``, which may have another one by now."""
        ids = [peer.node_id for peer in node.state.nodes.values() if peer.ip == target.ip and peer.link is not None]
        return target.node_id if target.node_id in ids or not ids else ids[0]

    def on_stream_data(self, node: DurableNode, data: bytes) -> None:
        """Check what a replica sends to its master."""
        for term in map(int, _ACKNOWLEDGED_TERM.findall(data)):
            if term < node.shard.term:
                self.fail(f"{node} acknowledges term {term} in term {node.shard.term}")

    def after_input(self, node: SimulatedServer) -> None:
        assert isinstance(node, DurableNode)
        if node.is_starting or not (shard := node.shard).leads:
            return
        if self._masters.setdefault((shard.charter.shard_id, shard.term), node) is not node:
            self.fail(f"{node} is the second master of term {shard.term}")
        if node.server.kept.is_writing and is_unused(shard.charter):
            return  # A taker waits for that child before it deletes the keys of slots that have left.
        owners, myself = node.state.owners, node.state.myself
        for slot in BUSY_SLOTS:
            if owners[slot] is not myself and node.numbers(slot) and not self._may_have_keys(node, slot):
                self.fail(f"{node} has given up slot {slot}, of which it has the keys")

    def _may_have_keys(self, node: DurableNode, slot: int) -> bool:
        return bool(node.moves.engine.ledger.slots_in() >> slot & 1)
