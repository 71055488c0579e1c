"""Cluster engines with names, on a bus without latency that writes a transcript.

    net = Network("A B C A1")           # Three masters with a third of the slots each, and a replica of A.
    a, b, c, a1 = net.nodes
    a.stop()
    transcript = net.run(3 * NODE_TIMEOUT)
    assert transcript.of("AUTH_ACK") == ["B -> A1 AUTH_ACK epoch 4", "C -> A1 AUTH_ACK epoch 4"]

The masters have the config epochs 1, 2, 3 and so on, and node ids sort as the names do. Every action returns the
transcript of what follows from it. Time passes only in ``run`` and ``run_until``.
"""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from cluster.base.settings import Settings
from cluster.gossip import effects
from cluster.gossip.nodes import Link, Node, NodeFlags
from cluster.gossip.nodes_conf.serializer import format_nodes_conf
from cluster.gossip.state import ClusterState, new_state
from cluster.gossip.wire.messages import Message
from cluster.node.config.directives import REDIS_FAILOVER_DEFAULTS
from cluster.slots.hashing import SLOT_COUNT
from tests.specification.member import BUS_PORT, PORT, Member
from tests.specification.transcript import KINDS, SYNC, Event, Transcript, details, id_of
from tests.support.engines import START_MS, UNIX_OFFSET_MS, assert_order

NODE_TIMEOUT = 1000
TICK = 100


class Network:
    """The nodes and their connections. ``X1`` is a replica of ``X``, and a master in parentheses has no slots."""

    behavior = "redis"
    """The ``failover-behavior`` of the nodes, which conftest.py sets for each test."""

    def __init__(self, names: str, *, seed: int = 0, **settings: Any) -> None:
        self.now_ms, self.seed = START_MS, seed
        self.nodes: list[Member] = []
        self.run_ids = itertools.count(1)
        self._settings = {"cluster_node_timeout": NODE_TIMEOUT, "failover_behavior": self.behavior} | settings
        self._ends: dict[Link, tuple[Member, Member, Link]] = {}
        """For each link: its node, the peer, and the peer's end of the connection."""
        self._queue: deque[tuple[Member, Member, Callable[[], None]]] = deque()
        self._held: list[tuple[Member, Member, Callable[[], None]]] = []
        self._partitioned: set[frozenset[Member]] = set()
        self._events: list[Event] = []
        for name in names.split():
            self._add(name.strip("()"), self._formed_state(name.strip("()"), names.split()))
        for member in self.nodes:
            self.follow(member, member.engine.trust_configuration(self.now_ms))
        self.run(TICK)
        for member in self.nodes:
            member.nodes_conf = format_nodes_conf(member.state)

    def _formed_state(self, own_name: str, names: list[str]) -> ClusterState:
        state = new_state(id_of(own_name), self.now_ms)
        owners = [name for name in names if name.isalpha()]
        for number, name in enumerate(names, 1):
            node = state.find(id_of(name.strip("()")))
            if node is None:
                node = Node(id_of(name.strip("()")), NodeFlags.MASTER)
                state.add_node(node)
            node.ip, node.port, node.bus_port = f"10.0.0.{number}", PORT, BUS_PORT
            if name[-1].isdigit():
                state.turn_into_replica(node)
                state.set_replica_of(node, state.nodes[id_of(name[0])])
                continue
            node.config_epoch = state.current_epoch = state.current_epoch + 1
            if name in owners:
                first, end = ((owners.index(name) + step) * SLOT_COUNT // len(owners) for step in (0, 1))
                state.assign_slots((1 << end) - (1 << first), node)
        return state

    def _add(self, name: str, state: ClusterState, **changes: Any) -> Member:
        defaults = REDIS_FAILOVER_DEFAULTS if self.behavior == "redis" else {}
        settings = Settings(port=PORT, **(defaults | self._settings | changes))
        self.nodes.append(Member(self, name, state, settings))
        return self.nodes[-1]

    def new_node(self, name: str, **settings: Any) -> Member:
        """Start a node without a nodes.conf."""
        member = self._add(name, new_state(id_of(name), self.now_ms), **settings)
        member.ip = f"10.0.0.{len(self.nodes)}"
        return member

    def __getitem__(self, name: str) -> Member:
        return next(member for member in self.nodes if member.name == name)

    def member(self, node: Node | None) -> Member | None:
        return next((member for member in self.nodes if node and member.id == node.node_id), None)

    def at(self, ip: str) -> Member | None:
        return next((member for member in self.nodes if member.ip == ip), None)

    # -- time and faults ------------------------------------------------------------------------------

    def run(self, duration_ms: int) -> Transcript:
        end_ms = self.now_ms + duration_ms
        return self.run_until(lambda: self.now_ms >= end_ms, duration_ms)

    def run_until(self, condition: Callable[[], object], limit_ms: int = 10 * NODE_TIMEOUT) -> Transcript:
        first, end_ms = len(self._events), self.now_ms + limit_ms
        while not condition():
            assert self.now_ms < end_ms, "\n".join(event.line for event in self._events[first:][-50:])
            self.now_ms += TICK
            for member in self.nodes:
                if member.is_running:
                    self._replicate(member)
                    self.follow(member, member.engine.tick(self.now_ms, self.now_ms + UNIX_OFFSET_MS))
        return Transcript(self._events[first:])

    def partition(self, *nodes: Member, only_from: Member | None = None) -> None:
        """Hold back all packets between these nodes and the others, or between them and one other."""
        others = [only_from] if only_from else [member for member in self.nodes if member not in nodes]
        self._partitioned = {frozenset((node, other)) for node in nodes for other in others}

    def heal(self) -> Transcript:
        """End the partition. Connections that are still open deliver what they have held back."""
        first, self._partitioned = len(self._events), set()
        self._queue.extend(self._held)
        self._held.clear()
        self._deliver()
        return Transcript(self._events[first:])

    def hang_up(self, member: Member) -> Transcript:
        first = len(self._events)
        for link in [link for link, (owner, _, _) in self._ends.items() if owner is member]:
            self._close(link)
        for replica in self.nodes:
            self._replicate(replica)
        self._deliver()
        return Transcript(self._events[first:])

    def _replicate(self, member: Member) -> None:
        data, master = member.data, member.master
        was_up, data.is_link_up = data.is_link_up, master is not None and self._passes(member, master)
        data.is_link_up = data.is_link_up and master.is_running
        if data.is_link_up:
            data.master_seen_ms, data.link_lost_ms, data.is_synchronised = self.now_ms, 0, True
            data.whole_stream_of = None
        elif was_up:
            data.link_lost_ms = self.now_ms
            has_crashed = master is not None and not master.is_running and self._passes(member, master)
            data.whole_stream_of = master.engine.state.myself.run_id if has_crashed else None

    # -- the bus --------------------------------------------------------------------------------------

    def follow(self, member: Member, first_effects: Iterable[effects.Effect] = ()) -> Transcript:
        """Perform the effects of one input to a node, and deliver messages until none is left."""
        first = len(self._events)
        self._perform(member, first_effects)
        self._deliver()
        return Transcript(self._events[first:])

    def connect_once(self, member: Member, peer: Member) -> Link:
        """Return a connection of which the engine of ``member`` knows nothing, so that it ignores the answers."""
        link = member.engine.link_accepted(peer.ip, member.ip, self.now_ms)
        member.engine.link_closed(link, self.now_ms)
        self._join(member, link, peer)
        return link

    def _passes(self, sender: Member, receiver: Member) -> bool:
        is_stopped = receiver.is_listening and not receiver.is_running
        return not is_stopped and frozenset((sender, receiver)) not in self._partitioned

    def _deliver(self) -> None:
        while self._queue:
            sender, receiver, arrive = packet = self._queue.popleft()
            if self._passes(sender, receiver):
                arrive()
            else:
                self._held.append(packet)

    def _perform(self, member: Member, first_effects: Iterable[effects.Effect]) -> None:
        later_effects = member.engine.before_sleep(self.now_ms)
        assert_order(later_effects)
        for effect in (*first_effects, *later_effects):
            match effect:
                case effects.Send(links, message):
                    self._send(member, links, message)
                case effects.OpenLink(link, host, port):
                    self._open(member, link, host, port)
                case effects.CloseLink(link):
                    self._close(link)
                case effects.SaveConfig(fsync=True):
                    member.nodes_conf = format_nodes_conf(member.state)
                    self._events.append(Event(self.now_ms, f"{member} {SYNC}", SYNC))
                case effects.StartReplication(host, port):
                    member.data.master_address = host, port
                case effects.StopReplication():
                    member.data.master_address = None
                case effects.EmptyDatabase():
                    member.keys.clear()
                case effects.PublishLocal():
                    member.published += [publication.payload for publication in effect.publications]

    def _open(self, member: Member, link: Link, host: str, port: int) -> None:
        peer = self.at(host)
        if peer is None:
            return
        self._events.append(Event(self.now_ms, f"{member} connects to {peer} port {port}", "connects"))

        def arrive() -> None:
            if not link.is_open or not member.is_running:
                return
            if peer.is_listening and port == (peer.settings.cluster_port or BUS_PORT):
                self._join(member, link, peer)
                self._perform(member, member.engine.link_connected(link, peer.ip, member.ip, self.now_ms))
            else:
                self._perform(member, member.engine.link_failed(link, "refused", self.now_ms, is_refused=True))

        self._queue.append((member, peer, arrive))

    def _join(self, member: Member, link: Link, peer: Member) -> None:
        accepted = peer.engine.link_accepted(member.ip, peer.ip, self.now_ms)
        self._ends[link], self._ends[accepted] = (member, peer, accepted), (peer, member, link)

    def _close(self, link: Link) -> None:
        if link in self._ends:
            member, peer, far_end = self._ends[link]
            self._on_arrival(link, member, peer, lambda: peer.engine.link_closed(far_end, self.now_ms, in_order=True))

    def _send(self, member: Member, links: Iterable[Link], message: Message) -> None:
        kind, receivers = KINDS[message.type], []
        for link in links:
            peer = self._ends[link][1] if link in self._ends else self.at(link.node.ip)
            if peer is not None:
                receivers.append(peer.name)
            if peer is not None and kind not in peer.ignored:
                self._on_arrival(link, member, peer, self._receiving(link, peer, message))
        line = " ".join([f"{member} ->", *sorted(receivers), kind, *details(message)])
        self._events.append(Event(self.now_ms, line, kind, message))

    def _receiving(self, link: Link, peer: Member, message: Message) -> Callable[[], list[effects.Effect]]:
        return lambda: peer.engine.on_message(self._ends[link][2], message, self.now_ms)

    def _on_arrival(self, link: Link, member: Member, peer: Member, receive: Callable[[], list]) -> None:
        engine = peer.engine

        def arrive() -> None:
            if link in self._ends and peer.is_running and peer.engine is engine:
                self._perform(peer, receive())

        self._queue.append((member, peer, arrive))
