"""A durable shard for tests of single rules: real nodes on a network without faults, delays of chance, or clients.

    shard = ShardHarness(3)
    master, replica, other = shard.nodes
    shard.cut_all()                                     # From now on the test plays the peers.
    reply = shard.write(master, 1)
    shard.ack(master, replica)
    assert reply.has_left
    assert shard.votes(replica, other, term=replica.shard.term + 1)

The nodes are those of the simulator, so ``kill``, ``start``, ``cut_power``, ``command`` and ``disk`` are there.
The simulator's judge watches them, also while the test plays the peers.
A test may read and change a node's objects directly. Calls that reach sockets, files or clocks need ``node.inside``.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Any, cast
from unittest import mock

import attrs

from cluster.extensions.durability.identities import KEY_MESSAGE
from cluster.extensions.durability.records import MessageKind, ShardMessage, decode_shard_message, encode_shard_message
from cluster.extensions.durability.shard import MODULE_ID
from cluster.gossip import outgoing
from cluster.gossip.effects import Send
from cluster.gossip.transport.bus import ClusterBus
from cluster.gossip.wire.messages import Message, MessageType, Module
from cluster.node.cluster_mode import ClusterAdapter
from cluster.node.durable.adapter import DurableMode
from cluster.simulation.clients.connection import Word
from cluster.simulation.machines.node import DIR, PORT, Node
from cluster.simulation.steps.disks import erase
from cluster.simulation.system.network import Endpoint
from cluster.simulation.world import World
from tests.support.simulated import entry, log_key, numbers_on
from tests.support.wire import encode

TIMEOUT_MS = 1000
SLOT = 0
"""The slot of all writes."""
WITHOUT_FILES: dict[str, Any] = {"appendonly": False, "appendfsync": "no", "save": ""}
"""A configuration without persistence, which a durable shard overrides."""
_ACK = re.compile(rb"DURABLE\r\n\$\d+\r\n[0-9a-f]{40} (\d+) (\d+) ")


@attrs.define
class Reply:
    """The reply to a request."""

    has_left: bool = False


class _RecordedNode(Node):
    """A node that keeps each note and acknowledgement that it hands to a link, whether or not the link works."""

    def __init__(self, world: World, index: int) -> None:
        super().__init__(world, index)
        self.notes: list[ShardMessage] = []
        self.acks: list[tuple[int, int]] = []
        self._bus: ClusterBus | None = None

    def process_waits(self) -> None:
        if (bus := self.server.bus) is not None and bus is not self._bus:
            self._bus, send = bus, bus._send

            def send_and_keep(order: Send) -> None:
                self._keep(order)
                send(order)

            bus._send = send_and_keep  # type: ignore[method-assign]
        super().process_waits()

    def _keep(self, order: Send) -> None:
        body = order.message.body
        if self.is_running and isinstance(body, Module) and body.type != KEY_MESSAGE:
            self.notes.append(decode_shard_message(body.payload))
            if (peer := order.links[0].node) is not None:
                target = self.world.node_at(peer.ip)
                self.scheduler.guarded(self.world.checker.durable.on_message, self, target, order.message)


def adapter_of(node: Node) -> DurableMode:
    """Return the node's adapter for durable writes, also while they are off."""
    adapter = cast(ClusterAdapter, node.engine.context.local_node).durable
    assert adapter is not None
    return adapter


def finish_iteration(node: Node) -> None:
    """Let a node react now to what the test has changed in it."""
    node.inside(adapter_of(node).wake)


def set_mode(node: Node, mode: str) -> None:
    """Set ``durable-writes``, as a master does whose CONFIG SET has just passed all checks."""
    node.server.config.note("durable-writes", mode)
    finish_iteration(node)


def replicate_no_one(node: Node) -> None:
    """Give the order of CLUSTER REPLICATE NO ONE, a command that only Valkey's compatibility mode has.

    Raises CommandError.
    """
    bus = node.server.bus
    assert bus is not None
    node.inside(lambda: bus.perform(node.engine.operations.replicate_no_one(node.now_ms)))


def force_copies(master: Node) -> None:
    """Let all replicas of a master synchronise in full."""
    master.request([["DEBUG", "CHANGE-REPL-ID"], ["CLIENT", "KILL", "TYPE", "replica"]], lambda _replies: None)
    master.world.run(0)


def deliver(node: Node, sender: Node, message: Message) -> None:
    """Give ``node`` a bus message of ``sender``, also through a cut."""

    def receive() -> None:
        engine, bus = node.engine, node.server.bus
        assert bus is not None
        link = node.state.nodes[sender.node_id].inbound_link or engine.link_accepted(sender.ip, node.ip, node.now_ms)
        bus.perform(engine.on_message(link, message, node.now_ms))
        bus.before_sleep()

    node.inside(receive)


def stream_end(node: Node, peer: Node | None = None) -> Endpoint:
    """Return a replica's end of its replication link, or with ``peer`` a master's end of the link of that replica."""
    ends = [end for end in node.endpoints if end.port == PORT and end.is_outbound == (peer is None)]
    return [end for end in ends if peer is None or (end.peer is not None and end.peer.host is peer)][-1]


def edit_log(node: Node, change: Callable[[bytes], bytes]) -> None:
    """Change the last part of the append-only file of a node that does not run."""
    files = node.disk.files(DIR)
    path = max(path for path in files if path.endswith(".incr.aof"))
    node.disk.write(path, change(files[path]))


def restart_empty(*nodes: Node) -> None:
    """Kill nodes, and start them with nothing but their nodes.conf."""
    for node in nodes:
        node.kill()
        erase(node, "data")
    for node in nodes:
        node.start()


def _arrive(end: Endpoint, data: bytes) -> None:
    end.received += data
    end.notify()
    end.host.scheduler.run_until(end.host.scheduler.now_ms)


class ShardHarness:
    """Shards of ``members`` nodes that serve, and have committed their whole stream. The masters are first."""

    def __init__(self, members: int = 3, *, shards: int = 1, **settings: int | bool | str) -> None:
        self.world = world = World(1, **{"durable_writes": "yes", "cluster_node_timeout": TIMEOUT_MS} | settings)
        world.node_class = _RecordedNode
        world.network.delay_ms = (1, 1)
        self._show, world.network.on_send = world.network.on_send, self._note_acks
        self.nodes = world.nodes
        if shards == 1:  # A master that hears no other one would wait two seconds before it serves.
            world.scheduler.after(
                100, lambda: self.nodes[0].request([["DEBUG", "FAULT", "TRUST"]], lambda _replies: None)
            )
        world.start_cluster(shards, members - 1)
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
        """Advance the clocks until the world converges, and all nodes know that all of their stream is committed."""
        self.world.converge(30 * TIMEOUT_MS)
        commits = [node.durability.commits for node in self.nodes if node.shard.is_active]
        self.until(lambda: all(one.committed == one.needed_index() for one in commits))

    def elected(self, among: Sequence[Node]) -> Node:
        """Advance the clocks until one of these nodes leads, and return it."""
        self.until(lambda: any(node.leads for node in among))
        return next(node for node in among if node.leads)

    def cut(self, *side: Node) -> None:
        """Hold back all data between these nodes and the others. The nodes close silent links after a while."""
        self.world.partition(side)

    def cut_between(self, one: Node, other: Node) -> None:
        """Hold back all data between two nodes."""
        self.world.network.cut |= {(one.ip, other.ip), (other.ip, one.ip)}

    def cut_all(self) -> None:
        """Hold back all data between any two nodes."""
        for node in self.nodes:
            self.cut(node)

    def repair(self) -> None:
        """Let all data pass again."""
        self.world.network.cut.clear()

    def slow_down_loads(self, load_ms: int) -> None:
        """Let each node take this long to load one key. It answers on the bus meanwhile."""
        self.world.settings["key_load_delay"] = load_ms * 1000
        for node in self.nodes:
            node.command("CONFIG", "SET", "key-load-delay", load_ms * 1000)

    # -- clients --------------------------------------------------------------------------------------

    def write(self, node: Node, value: int) -> Reply:
        """Append a value to the log of SLOT, whether or not the shard admits clients."""
        return self._request(node, ["APPEND", log_key(SLOT), entry(value)])

    def read(self, node: Node) -> Reply:
        """Read on a master or a replica, whether or not the shard admits clients."""
        return self._request(node, ["READONLY"], ["GET", log_key(SLOT)])

    def _request(self, node: Node, *requests: list[Word]) -> Reply:
        """Send requests past the refusals of the shard, which only spare clients a wait. Any other error fails."""
        reply = Reply()

        def answered(replies: list[object]) -> None:
            if not isinstance(replies[-1], ConnectionError):
                assert not isinstance(replies[-1], Exception), replies[-1]
                reply.has_left = True

        with mock.patch.object(adapter_of(node), "admit", lambda _client: True):
            node.request(list(requests), answered)
            self.run(0)
        return reply

    def values(self, node: Node) -> list[int]:
        """Return the log of SLOT in the node's data set."""
        return numbers_on(node, SLOT)

    # -- inputs that the test sends in the name of a peer, also through a cut ---------------------------

    def hear(self, node: Node, sender: Node, kind: MessageKind, **changes: Any) -> list[ShardMessage]:
        """Give ``node`` a note with the sender's state, in which ``changes`` replace fields. Return its answers."""
        theirs = sender.shard
        note = ShardMessage(kind, theirs.term, theirs.shard_config, theirs.position, theirs.integrity)
        note = note._replace(**{"replid": sender.replication.state.replid} | changes)
        header = outgoing.build_header(sender.engine.context, MessageType.MODULE)
        before = len(self.notes_of(node))
        deliver(node, sender, Message(header, Module(MODULE_ID, 0, encode_shard_message(note))))
        return self.notes_of(node)[before:]

    def votes(self, node: Node, candidate: Node, **changes: Any) -> bool:
        """Ask ``node`` for its vote, as :meth:`hear` does. Return whether the vote leaves."""
        return any(
            note.kind is MessageKind.VOTE for note in self.hear(node, candidate, MessageKind.REQUEST_VOTE, **changes)
        )

    def marker(self, replica: Node, term: int, index: int, committed: int) -> list[tuple[int, int]]:
        """Add a log marker to the stream of a replica that stays cut off. Return the positions that it acknowledges."""
        before = len(self.acks_of(replica))
        _arrive(stream_end(replica), encode("REPLCONF", "GETACK", f"{term} {index} {committed} {replica.now_ms}"))
        return self.acks_of(replica)[before:]

    def ack(self, master: Node, replica: Node, position: tuple[int, int] | None = None) -> None:
        """Let a replica acknowledge a position; by default that of the master's last log marker, which is sent
        first.
        """
        commits = master.durability.commits
        if commits.is_marker_due:
            master.inside(lambda: commits.append_marker(master.now_ms))
        term, index = position or master.shard.position
        text = f"{replica.shard.my_id} {term} {index} {commits.marked_ms} 0"
        _arrive(stream_end(master, replica), encode("REPLCONF", "ACK", 0, "DURABLE", text))

    def forget(self, node: Node, other: Node) -> None:
        """Send CLUSTER FORGET to ``node``. Raises CommandError."""
        node.command("CLUSTER", "FORGET", other.node_id)

    # -- outputs --------------------------------------------------------------------------------------

    def notes_of(self, node: Node) -> list[ShardMessage]:
        """Return all notes that a node has sent."""
        return list(cast(_RecordedNode, node).notes)

    def acks_of(self, node: Node) -> list[tuple[int, int]]:
        """Return all positions that a node has acknowledged."""
        return list(cast(_RecordedNode, node).acks)

    def logs(self) -> list[str]:
        """Return the log lines of all nodes, in the order of time."""
        lines = [line.replace(" ", f" {node.name} ", 1) for node in self.nodes for line in node.log]
        return [self.world.with_names(line) for line in sorted(lines)]

    def _note_acks(self, end: Endpoint, data: bytes) -> None:
        self._show(end, data)
        if end.port == PORT and isinstance(end.host, _RecordedNode):
            end.host.acks += [(int(term), int(index)) for term, index in _ACK.findall(data)]
