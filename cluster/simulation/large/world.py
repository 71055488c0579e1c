"""A large cluster that begins as if it had run for long: all nodes know each other, are connected, and serve.

To start a thousand nodes from their nodes.conf takes two million messages, which say nothing about the time that
follows. So this module builds the states of the nodes and their connections directly.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from cluster.base.settings import Settings
from cluster.gossip.extensions.persistence_levels import my_persistence_level
from cluster.gossip.links import adopt_inbound
from cluster.gossip.nodes import ClusterHealth, Link, Node, NodeFlags, new_node_id
from cluster.gossip.state import ClusterState
from cluster.gossip.wire.messages import Message
from cluster.gossip.wire.pong_table import PongTable, PongTimes, members_of
from cluster.simulation.large.node import ThinNode
from cluster.simulation.machines.node import BUS_PORT, PORT, address_of
from cluster.simulation.system.host import UNIX_OFFSET_MS
from cluster.simulation.system.scheduler import Scheduler
from cluster.slots.hashing import SLOT_COUNT

FIRST_LINK_ID: Final = 1_000_000
"""Links that the engines make themselves have smaller numbers."""
PONG_AGE_MS_MAX: Final = 1000
DELAY_MS_MAX: Final = 3


class LargeWorld:
    """The simulation of a cluster of thin nodes. The first half are masters, each with one replica."""

    def __init__(self, seed: int, masters: int, node_timeout_ms: int, delay_ms_max: int = DELAY_MS_MAX) -> None:
        self.rng = random.Random(seed)
        self.scheduler = Scheduler()
        self.settings = Settings(
            cluster_enabled=True, port=PORT, cluster_node_timeout=node_timeout_ms, failover_behavior="hashslot"
        )
        self.carry: Callable[[Message], Message] = lambda message: message
        """Called with each message that leaves a node. It returns the message that arrives."""
        self.delay_ms_max = delay_ms_max
        """Each connection has its own delay up to this, so its messages arrive in order."""
        self.cut_ms: dict[tuple[ThinNode, ThinNode], int] = {}
        """The senders and receivers between which nothing arrives, with the time of the cut."""
        ids = [new_node_id(self.rng) for _ in range(2 * masters)]
        self.nodes = [ThinNode(self, self._state_of(index, ids)) for index in range(len(ids))]
        self.by_ip = {node.ip: node for node in self.nodes}
        pongs, persistence_level = self._recent_pongs(ids), my_persistence_level(self.settings)
        for node in self.nodes:
            node.state.pongs.merge(pongs, self.now_ms + UNIX_OFFSET_MS)
            for peer in node.state.nodes.values():
                if not peer.is_myself:
                    peer.members, peer.persistence_level = node.state.pongs.members.digest, persistence_level
                    peer.link = Link(FIRST_LINK_ID, inbound=False, node=peer, created_ms=self.now_ms)
                    other = self.by_ip[peer.ip]
                    caller = other.state.nodes[node.state.myself.node_id]
                    adopt_inbound(other.engine.context, caller, node.join(peer.link, other))
        for node in self.nodes:
            node.finish(node.engine.trust_configuration(self.now_ms))

    @property
    def now_ms(self) -> int:
        return self.scheduler.now_ms

    def cut(self, senders: Iterable[ThinNode], receivers: Sequence[ThinNode], *, one_way: bool = False) -> None:
        """Drop all that ``senders`` send to ``receivers``, and unless ``one_way`` also the opposite direction."""
        for sender in senders:
            for receiver in receivers:
                self.cut_ms[sender, receiver] = self.now_ms
                if not one_way:
                    self.cut_ms[receiver, sender] = self.now_ms

    def run(self, duration_ms: int) -> None:
        self.scheduler.run_until(self.now_ms + duration_ms)

    def run_until(self, condition: Callable[[], bool], limit_ms: int) -> None:
        """Advance the time until ``condition`` is true. Fails after ``limit_ms``."""
        end_ms = self.now_ms + limit_ms
        while not condition():
            if self.now_ms >= end_ms:
                raise AssertionError(f"{condition.__name__} still false after {limit_ms} ms")
            self.run(50)

    def _recent_pongs(self, ids: list[str]) -> PongTimes:
        """Return PONG times of the last seconds, as nodes have them that exchange their tables all the time."""
        table, unix_ms = PongTable(members_of(tuple(sorted(ids)))), self.now_ms + UNIX_OFFSET_MS
        for node_id in ids:
            table.note(node_id, unix_ms - self.rng.randrange(PONG_AGE_MS_MAX))
        return table.as_sent(unix_ms)

    def _state_of(self, own_index: int, ids: list[str]) -> ClusterState:
        """Return the state of a node in a healthy cluster."""
        masters, now_ms = len(ids) // 2, self.now_ms
        nodes = [
            Node(
                node_id,
                NodeFlags.MASTER if index < masters else NodeFlags.SLAVE,
                created_ms=now_ms,
                config_epoch=index + 1 if index < masters else 0,
                ip=address_of(index),
                port=PORT,
                bus_port=BUS_PORT,
                pong_received_ms=now_ms,
                answered_ms=now_ms,
                data_received_ms=now_ms,
                health=ClusterHealth.OK,
            )
            for index, node_id in enumerate(ids)
        ]
        nodes[own_index].flags |= NodeFlags.MYSELF
        state = ClusterState(nodes[own_index], dict(zip(ids, nodes, strict=True)), current_epoch=masters)
        state.health, state.health_clock.has_been_ok = ClusterHealth.OK, True
        state.health_clock.may_be_suspected = False
        for index, (master, replica) in enumerate(zip(nodes[:masters], nodes[masters:], strict=True)):
            state.set_replica_of(replica, master)
            state.assign_free_range(index * SLOT_COUNT // masters, (index + 1) * SLOT_COUNT // masters - 1, master)
        return state
