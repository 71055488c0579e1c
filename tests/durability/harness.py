"""A durable shard for tests of single rules: real engines on a network without faults, delays of chance, or clients.

    shard = ShardHarness(3)
    master, replica, other = shard.nodes
    shard.cut_all()                                     # From now on the test plays the peers.
    reply = shard.write(master, 1)
    shard.ack(master, replica)
    assert reply.has_left
    assert shard.votes(replica, other, term=replica.shard.term + 1)

The nodes are those of the simulator, so ``kill``, ``start``, ``cut_power``, ``fail_over`` and ``disk`` are there.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import attrs

from cluster.durability.identities import KEY_MESSAGE
from cluster.durability.records import Kind, Note, decode_note, encode_note
from cluster.durability.shard import MODULE_ID
from cluster.gossip import outgoing
from cluster.gossip.messages import Message, MessageType, Module
from cluster.gossip.nodes import Link
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.world import DurableChecker, DurableWorld
from cluster.simulation.machines.network import Data, Host
from cluster.simulation.machines.node import SimulatedNode
from tests.support.wire import encode

TIMEOUT_MS = 1000
SLOT = 0
"""The slot of all writes."""


@attrs.define
class Reply:
    """The reply to a request."""

    has_left: bool = False

    def leave(self) -> None:
        self.has_left = True


class _Recorder(DurableChecker):
    """A checker that also keeps each note that leaves a node."""

    def __init__(self, world: DurableWorld) -> None:
        super().__init__(world)
        self.notes: list[tuple[SimulatedNode, Note]] = []

    def on_send(self, node: SimulatedNode, links: Sequence[Link], message: Message) -> None:
        super().on_send(node, links, message)
        if isinstance(message.body, Module) and message.body.type != KEY_MESSAGE:
            self.notes.append((node, decode_note(message.body.payload)))


class ShardHarness:
    """Shards of ``members`` nodes that serve, and have committed their whole stream. The masters are first."""

    def __init__(self, members: int = 3, *, shards: int = 1, **settings: int | bool | str) -> None:
        self.world = world = DurableWorld(1, 0, **{"cluster_node_timeout": TIMEOUT_MS} | settings)
        world.checker = self._recorder = _Recorder(world)
        self._acks: list[tuple[Host, list[bytes]]] = []
        world.network.delay_ms = (1, 1)
        world.network.on_send = self._note_ack
        world.start_cluster(shards, members - 1)
        self.nodes = world.durable_nodes
        self.settle()

    # -- time and network -----------------------------------------------------------------------------

    def run(self, duration_ms: int) -> None:
        """Advance the clocks. The nodes tick, and exchange what the network lets pass."""
        self.world.run(duration_ms)

    def until(self, condition: Callable[[], object], limit_ms: int = 10 * TIMEOUT_MS) -> None:
        """Advance the clocks by single milliseconds until ``condition`` is true. Fails after ``limit_ms``."""
        for _ in range(limit_ms):
            if condition():
                return
            self.run(1)
        raise AssertionError(f"not within {limit_ms} ms:\n" + "\n".join(self.logs()))

    def settle(self) -> None:
        """Advance the clocks until all nodes serve, and know that all of their stream is committed."""
        self.world.run_until(self.world.is_serving, 30 * TIMEOUT_MS)
        commits = [node.durability.commits for node in self.nodes]
        self.until(lambda: all(one.committed == one.needed_index() for one in commits))

    def elected(self, among: Sequence[DurableNode]) -> DurableNode:
        """Advance the clocks until one of these nodes leads, and return it."""
        self.until(lambda: any(node.is_running and node.shard.leads for node in among))
        return next(node for node in among if node.is_running and node.shard.leads)

    def cut(self, *side: DurableNode) -> None:
        """Hold back all data between these nodes and the others. The nodes close silent links after a while."""
        self.world.partition(side)

    def cut_between(self, one: DurableNode, other: DurableNode) -> None:
        """Hold back all data between two nodes."""
        self.world.network.cut |= {(one.ip, other.ip), (other.ip, one.ip)}

    def cut_all(self) -> None:
        """Hold back all data between any two nodes."""
        for node in self.nodes:
            self.cut(node)

    def mend(self) -> None:
        """Let all data pass again."""
        self.world.network.cut.clear()

    # -- clients --------------------------------------------------------------------------------------

    def write(self, node: DurableNode, value: int) -> Reply:
        """Append a value to the list of SLOT, whether or not the node admits clients."""
        return self._request(node, (b"ADD", b"%d" % SLOT, b"%d" % value))

    def read(self, node: DurableNode) -> Reply:
        """Read on a master or a replica, whether or not the node admits clients."""
        return self._request(node)

    def _request(self, node: DurableNode, *writes: tuple[bytes, ...]) -> Reply:
        reply = Reply()
        node.answer(reply.leave, *writes)
        self.run(0)
        return reply

    def values(self, node: DurableNode) -> list[int]:
        """Return the list of SLOT in the node's data set."""
        return node.data.writes.get(SLOT, [])

    # -- inputs that the test sends in the name of a peer, also through a cut ---------------------------

    def hear(self, node: DurableNode, sender: DurableNode, kind: Kind, **changes: Any) -> list[Note]:
        """Give ``node`` a note with the sender's state, in which ``changes`` replace fields. Return its answers."""
        theirs = sender.shard
        note = Note(kind, theirs.term, theirs.charter, theirs.position, theirs.memory)
        note = note._replace(**{"replid": sender.replication.state.replid} | changes)
        header = outgoing.build_header(sender.engine.context, MessageType.MODULE)
        link = node.state.nodes[theirs.my_id].inbound_link or node.accepted(sender.ip, node.bus_port)
        assert link is not None
        before = len(self.notes_of(node))
        node.on_message(link, Message(header, Module(MODULE_ID, 0, encode_note(note))))
        return self.notes_of(node)[before:]

    def votes(self, node: DurableNode, candidate: DurableNode, **changes: Any) -> bool:
        """Ask ``node`` for its vote, as :meth:`hear` does. Return whether the vote leaves."""
        return any(note.kind is Kind.VOTE for note in self.hear(node, candidate, Kind.REQUEST, **changes))

    def mark(self, replica: DurableNode, term: int, index: int, committed: int) -> list[tuple[int, int]]:
        """Add a mark to the stream of a replica that stays cut off. Return the positions that it acknowledges."""
        before = len(self.acks_of(replica))
        link = replica.replication_adapter.link
        assert link is not None
        replica.on_message(link.socket, encode("REPLCONF", "GETACK", f"{term} {index} {committed} {replica.now_ms}"))
        self.run(0)
        return self.acks_of(replica)[before:]

    def ack(self, master: DurableNode, replica: DurableNode, position: tuple[int, int] | None = None) -> None:
        """Let a replica acknowledge a position; by default that of the master's last mark, which is sent first."""
        commits = master.durability.commits
        if commits.is_mark_due:
            commits.mark(master.now_ms)
            master.sleep()
        term, index = position or master.shard.position
        text = f"{replica.shard.my_id} {term} {index} {commits.marked_ms} 0"
        connection = next(one for one in master.replica_connections() if one.address.startswith(f"{replica.ip}:"))
        master.on_message(connection.socket, encode("REPLCONF", "ACK", 0, "DURABLE", text))
        self.run(0)

    def forget(self, node: DurableNode, other: DurableNode) -> None:
        """Send CLUSTER FORGET to ``node``. Raises CommandError."""
        node.order(partial(node.engine.operations.forget, other.shard.my_id))

    # -- outputs --------------------------------------------------------------------------------------

    def notes_of(self, node: DurableNode) -> list[Note]:
        """Return all notes that a node has sent."""
        return [note for sender, note in self._recorder.notes if sender is node]

    def acks_of(self, node: DurableNode) -> list[tuple[int, int]]:
        """Return all positions that a node has acknowledged."""
        return [(int(words[1]), int(words[2])) for sender, words in self._acks if sender is node]

    def logs(self) -> list[str]:
        """Return the log lines of all nodes, in the order of time."""
        lines = [line.replace(" ", f" {node.name} ", 1) for node in self.nodes for line in node.log]
        return [self.world.with_names(line) for line in sorted(lines)]

    def _note_ack(self, source: Host, _target: Host, data: Data) -> None:
        if isinstance(data, bytes) and b"\r\nDURABLE\r\n" in data:
            words = data.split(b"\r\n")[-2].split(b" ")
            if len(words) > 2:  # A greeting is one word.
                self._acks.append((source, words))
