"""A harness for one cluster engine: the test sets the clock, sends messages of peers, and checks the effects."""

from __future__ import annotations

import random
from collections.abc import Iterable, Sequence
from typing import Any, TypeVar

import attrs

from cluster.base.settings import Settings
from cluster.failover.engine import ClusterEngine
from cluster.gossip.effects import CloseLink, Effect, Log, OpenLink, SaveConfig, Send
from cluster.gossip.nodes import ClusterHealth, Link, Node, NodeFlags
from cluster.gossip.nodes_conf.parser import parse
from cluster.gossip.nodes_conf.serializer import format_nodes_conf
from cluster.gossip.state import FOREVER_MS, ClusterState, new_state
from cluster.gossip.wire.messages import EMPTY, Body, Gossip, GossipEntry, Header, Message, MessageType
from cluster.simulation.checkers.records import inconsistency
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import slots_to_bitmap

TIMEOUT_MS = 1000
START_MS = 1_000_000
UNIX_OFFSET_MS = 1_700_000_000_000
MY_ID = "m" * 40

EffectT = TypeVar("EffectT")


def node_id(letter: str) -> str:
    """Return a node id that is easy to read in a failure message: forty times the same letter."""
    return letter * 40


@attrs.define(eq=False)
class FakeLocalNode:
    """The answers to the engine's questions about its node (LocalNode), which a test sets."""

    offset: int = 0
    slots_with_keys: set[int] = attrs.field(factory=set)
    master_address: tuple[str, int] | None = None
    master_seen_ms: int = 0
    link_lost_ms: int = 0
    whole_stream_of: int | None = None
    full_sync_ended_ms: int = 0
    acknowledgements_ms: tuple[int, ...] = ()
    migrating_slots: int = 0
    is_link_up: bool = False
    is_complete: bool = True
    is_synchronised: bool = False
    missed_command: bool = False
    needed_bytes: int = 0
    history: str = ""

    def replication_history(self) -> str:
        return self.history

    def replication_offset(self) -> int:
        return self.offset

    def is_replicating(self) -> bool:
        return self.master_address is not None

    def master_link_age_ms(self, now_ms: int) -> int:
        return now_ms - self.master_seen_ms if self.master_seen_ms else FOREVER_MS

    def master_link_lost_ms(self) -> int:
        return self.link_lost_ms

    def replicas_heard_since(self, since_ms: int) -> int:
        return sum(at_ms >= since_ms for at_ms in self.acknowledgements_ms)

    def slots_under_way(self) -> int:
        return self.migrating_slots

    def has_unreplicated_writes(self) -> bool:
        return bool(self.migrating_slots)

    def whole_stream_run_id(self) -> int | None:
        return self.whole_stream_of

    def is_in_sync(self) -> bool:
        return self.is_link_up

    def has_missed_command(self) -> bool:
        return self.missed_command

    def has_synchronised(self) -> bool:
        return self.is_synchronised or self.is_link_up

    def was_in_full_sync(self, at_ms: int) -> bool:
        return at_ms < self.full_sync_ended_ms

    def has_complete_data(self, now_ms: int) -> bool:
        return self.is_complete

    def needed_memory_bytes(self) -> int:
        return self.needed_bytes

    def keys_in_slot(self, slot: int) -> int:
        return int(slot in self.slots_with_keys)

    def is_database_empty(self) -> bool:
        return not self.slots_with_keys

    def populated_slots(self) -> list[int]:
        return sorted(self.slots_with_keys)


def _bits(slots: Iterable[int]) -> int:
    if isinstance(slots, range) and slots.step == 1 and 0 <= slots.start <= slots.stop <= SLOT_COUNT:
        # Most tests pass thousands of slots in this form.
        return ((1 << len(slots)) - 1) << slots.start
    return int.from_bytes(slots_to_bitmap(slots), "little")


class EngineHarness:
    """A ClusterEngine with its effects, collected in ``effects`` in the order in which a shell would perform them."""

    def __init__(self, *, slots: Iterable[int] = (), epoch: int = 0, **settings: Any) -> None:
        self.settings = Settings(failover_behavior="hashslot")  # It enables every rule.
        self.settings.cluster_node_timeout = TIMEOUT_MS
        for name, value in settings.items():
            setattr(self.settings, name, value)
        self.now_ms = START_MS
        self.data = FakeLocalNode()
        self.rng = random.Random(1)
        self.effects: list[Effect] = []
        self._checked_version = -1
        state = new_state(MY_ID, START_MS)
        state.myself.config_epoch = state.current_epoch = epoch
        state.assign_slots(_bits(slots), state.myself)
        self._start(state)

    def _start(self, state: ClusterState) -> None:
        self.state = state
        self.myself = state.myself
        unix_ms = self.now_ms + UNIX_OFFSET_MS
        self.engine = ClusterEngine(state, self.settings, self.data, self.rng, self.now_ms, unix_ms)

    def restart(self) -> None:
        """Restart the node from its nodes.conf. All Node objects are new; see :meth:`find`."""
        self._start(parse(format_nodes_conf(self.state), self.now_ms).state)

    def find(self, letter: str) -> Node:
        """Return the current Node object of a peer that :meth:`peer` created."""
        return self.state.nodes[node_id(letter)]

    # -- initial state --------------------------------------------------------------------------------

    def peer(
        self, letter: str, *, slots: Iterable[int] = (), epoch: int = 0, of: Node | None = None, linked: bool = True
    ) -> Node:
        """Add a known node: a master, or a replica ``of`` another node."""
        node = Node(node_id(letter), NodeFlags.MASTER if of is None else NodeFlags.SLAVE, created_ms=self.now_ms)
        node.ip, node.port, node.bus_port = f"10.0.0.{ord(letter)}", 6379, 16379
        node.config_epoch = epoch
        node.persistence_level = self.myself.persistence_level
        node.pong_received_ms = node.answered_ms = node.data_received_ms = self.now_ms
        self.state.add_node(node)
        if of is not None:
            self.state.set_replica_of(node, of)
        self.state.assign_slots(_bits(slots), node)
        self.state.current_epoch = max(self.state.current_epoch, epoch)
        self.state.size = max(1, sum(bool(node.slot_count) for node in self.state.nodes.values()))
        if linked:
            self.link_to(node)
        return node

    def replicate(self, master: Node) -> None:
        """Make this node a replica of ``master``, in sync."""
        self.state.turn_into_replica(self.myself)
        self.state.set_replica_of(self.myself, master)
        self.data.master_address = (master.ip, master.port)
        self.data.master_seen_ms = self.now_ms
        self.data.is_link_up = True

    def be_ok(self) -> None:
        """Set the cluster state to ok, as if it had been so for a minute."""
        self.state.health_clock.first_evaluated_ms = self.now_ms - 60_000
        self.state.set_health(ClusterHealth.OK)

    def link_to(self, node: Node) -> Link:
        """Add a connected link from this node to ``node``, with its first PING answered."""
        link = Link(900 + len(self.state.nodes), inbound=False, node=node, created_ms=self.now_ms, peer_ip=node.ip)
        node.link = link
        return link

    # -- inputs -------------------------------------------------------------------------------------------

    def do(self, effects: Sequence[Effect]) -> list[Effect]:
        """Add the effects of ``before_sleep`` to those of an input. Check and return the whole batch."""
        batch = [*effects, *self.engine.before_sleep(self.now_ms)]
        assert_order(batch)
        if self.state.routing_version != self._checked_version:
            self._checked_version = self.state.routing_version
            problem = inconsistency(self.state)
            assert problem is None, problem
        self.effects += batch
        return batch

    def tick(self, after_ms: int = 100) -> list[Effect]:
        """Advance the clock and tick once."""
        self.now_ms += after_ms
        return self.do(self.engine.tick(self.now_ms, self.now_ms + UNIX_OFFSET_MS))

    def ticks(self, duration_ms: int, answering: Iterable[Node] = ()) -> list[Effect]:
        """Tick every 100 ms. The nodes in ``answering`` accept each connection and answer each PING at once."""
        batch: list[Effect] = []
        friends = set(answering)
        for _ in range(duration_ms // 100):
            news = self.tick()
            while news:
                batch += news
                news = [effect for reply in self._replies(news, friends) for effect in self.do(reply)]
        return batch

    def _replies(self, effects: Sequence[Effect], friends: set[Node]) -> Iterable[Sequence[Effect]]:
        for effect in effects:
            if isinstance(effect, OpenLink) and effect.link.node in friends:
                yield self.engine.link_connected(effect.link, effect.host, "10.0.0.9", self.now_ms)
            elif isinstance(effect, Send) and effect.message.type is MessageType.PING:
                for link in effect.links:
                    if link.node in friends and link.is_open:
                        assert link.node is not None
                        yield self.engine.on_message(link, self.message(link.node, MessageType.PONG), self.now_ms)

    def header(self, sender: Node, kind: MessageType, /, **changes: Any) -> Header:
        """Return the header that ``sender`` sends according to this node's view of it. ``changes`` replace fields."""
        claims = sender.master if sender.master is not None else sender
        fields: dict[str, Any] = {
            "type": kind,
            "sender": sender.node_id,
            "current_epoch": self.state.current_epoch,
            "config_epoch": claims.config_epoch,
            "repl_offset": sender.repl_offset,
            "slots": bytes(claims.slots),
            "master_id": sender.master.node_id if sender.master is not None else None,
            "flags": sender.flags,
            "state": 0,
            "port": sender.port,
            "bus_port": sender.bus_port,
            "persistence_level": sender.persistence_level,
            "condition": sender.condition,
            "memory_limit_kb": sender.memory_limit_kb,
            "memory_needed_kb": sender.memory_needed_kb,
            "replica_priority": sender.replica_priority,
        }
        return Header(**(fields | changes))

    def message(self, sender: Node, kind: MessageType, /, body: Body | None = None, **changes: Any) -> Message:
        if "slots" in changes and not isinstance(changes["slots"], bytes):
            changes["slots"] = slots_to_bitmap(changes["slots"])
        if body is None:
            gossips = kind in {MessageType.PING, MessageType.PONG, MessageType.MEET}
            body = Gossip() if gossips else EMPTY
        return Message(self.header(sender, kind, **changes), body)

    def hear(self, sender: Node, kind: MessageType, /, body: Body | None = None, **changes: Any) -> list[Effect]:
        """Have ``sender`` send a message over its own link to this node."""
        link = sender.inbound_link
        if link is None:
            link = self.engine.link_accepted(sender.ip, "10.0.0.9", self.now_ms)
        return self.do(self.engine.on_message(link, self.message(sender, kind, body, **changes), self.now_ms))

    def answer(self, sender: Node, /, body: Body | None = None, **changes: Any) -> list[Effect]:
        """Have ``sender`` answer a PING over this node's link to it."""
        assert sender.link is not None
        message = self.message(sender, MessageType.PONG, body, **changes)
        return self.do(self.engine.on_message(sender.link, message, self.now_ms))

    def entry(self, node: Node, flags: NodeFlags | None = None, **changes: Any) -> GossipEntry:
        """Return a gossip entry about ``node``."""
        fields: dict[str, Any] = {
            "node_id": node.node_id,
            "ping_sent_s": 0,
            "pong_received_s": 0,
            "ip": node.ip,
            "port": node.port,
            "bus_port": node.bus_port,
            "flags": node.flags if flags is None else flags,
        }
        return GossipEntry(**(fields | changes))

    def report(self, sender: Node, about: Node, flags: NodeFlags) -> list[Effect]:
        """Have ``sender`` send a PING with a gossip entry that gives ``about`` these flags."""
        return self.hear(sender, MessageType.PING, Gossip((self.entry(about, flags),)))


def stranger(letter: str) -> Node:
    """Return a node that the engine does not know."""
    node = Node(node_id(letter), NodeFlags.MASTER)
    node.ip, node.port, node.bus_port = f"10.0.0.{ord(letter)}", 6379, 16379
    return node


def third(index: int) -> range:
    """Return the slots of one of three masters."""
    return range(index * SLOT_COUNT // 3, (index + 1) * SLOT_COUNT // 3)


def of_kind(effects: Iterable[Effect], kind: type[EffectT]) -> list[EffectT]:
    """Return the effects of one class."""
    return [effect for effect in effects if isinstance(effect, kind)]


def sent(effects: Iterable[Effect], kind: MessageType) -> list[Message]:
    """Return the sent messages of one type, once for each receiver."""
    return [send.message for send in of_kind(effects, Send) for _ in send.links if send.message.type is kind]


def receivers(effects: Iterable[Effect], kind: MessageType) -> set[Node | None]:
    """Return the nodes to which a message of this type is sent."""
    return {link.node for send in of_kind(effects, Send) for link in send.links if send.message.type is kind}


def logged(effects: Iterable[Effect]) -> list[str]:
    """Return the texts of the log lines."""
    return [log.text for log in of_kind(effects, Log)]


def assert_order(effects: Sequence[Effect]) -> None:
    """Assert the order that effects.py promises: local effects, at most one save, then effects on the bus."""
    stages = [
        2 if isinstance(effect, OpenLink | CloseLink | Send) else 1 if isinstance(effect, SaveConfig) else 0
        for effect in effects
    ]
    assert stages == sorted(stages), effects
    assert stages.count(1) <= 1, effects
