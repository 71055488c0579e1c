"""The simulation of a cluster of durable shards, with the checks of their elections and the faults for them alone.

Always      A term of a shard has one master. A node votes once in a term, and the vote is on disk before it is sent.
            durable/clients.py checks the replies.
In the end  Each shard has a master without an operator's help, and all its nodes are members.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import cast

from cluster.durability.identities import KEY_MESSAGE
from cluster.durability.records import Kind, decode_note
from cluster.errors import CommandError
from cluster.gossip.messages import Message, Module
from cluster.gossip.nodes import Link
from cluster.simulation.base import AnySimulation
from cluster.simulation.durable.clients import DurableHistory
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.judges.checker import Checker
from cluster.simulation.machines.machine import Machine
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.world import World


class DurableChecker(Checker):
    """The checker of elections inside shards."""

    def __init__(self, world: AnySimulation) -> None:
        super().__init__(world)
        self._masters: dict[tuple[str, int], SimulatedNode] = {}
        self._ballots: dict[tuple[str, int, str], str] = {}

    def on_log(self, node: SimulatedNode, text: str) -> None:
        if text.startswith("Starting a failover election") and node.state.durable_members:
            self.fail(f"{node} asks the masters of other shards for votes")

    def on_send(self, node: SimulatedNode, links: Sequence[Link], message: Message) -> None:
        if not isinstance(message.body, Module) or message.body.type == KEY_MESSAGE:
            return
        note = decode_note(message.body.payload)
        if note.kind in (Kind.VOTE, Kind.REQUEST) and links[0].node is not None:
            chosen = links[0].node.node_id if note.kind is Kind.VOTE else message.header.sender
            if self._ballots.setdefault((note.charter.shard_id, note.term, message.header.sender), chosen) != chosen:
                self.fail(f"{node} votes twice in term {note.term}")
            if (
                node.state.durable_record not in node.disk.synced_nodes_conf
                or f";{chosen};" not in node.disk.nodes_conf
            ):
                self.fail(f"{node} votes in term {note.term} before that is on disk")

    def _check_owners(self, node: SimulatedNode) -> None:
        assert isinstance(node, DurableNode)
        shard = node.shard
        if shard.leads and self._masters.setdefault((shard.charter.shard_id, shard.term), node) is not node:
            self.fail(f"{node} is the second master of term {shard.term}")
        for slot in node.data.slots_with_keys if shard.leads else ():
            if not self._may_have_keys(node, slot):
                self.fail(f"{node} has given up slot {slot}, of which it has the keys")

    def _may_have_keys(self, node: DurableNode, slot: int) -> bool:
        is_moving = node.moves.engine.ledger.slots_in() >> slot & 1
        return node.state.owners[slot] is node.state.myself or bool(is_moving)


class DurableWorld(World):
    """The simulation of a cluster with ``durable-writes yes``."""

    node_class = DurableNode

    def __init__(self, seed: int, nodes: int = 0, **settings: int | bool | str) -> None:
        super().__init__(seed, nodes, **{"durable_writes": "yes"} | settings)
        self.checker = DurableChecker(self)
        self.history: DurableHistory = DurableHistory(self)
        self.durable_nodes = cast(list[DurableNode], self.nodes)
        self._ranking: list[Machine] = []

    def hosts(self) -> list[Machine]:
        """Return the list whose indexes faults use. The fault ``master-first`` changes its order."""
        self._ranking += self.nodes[len(self._ranking) :]
        return self._ranking

    def observe(self) -> None:
        """Observe nothing: it does not matter for the checks which nodes are cut off."""

    def by_id(self, node_id: str) -> DurableNode:
        return next(node for node in self.durable_nodes if node.shard.my_id == node_id)

    def nodes_of_shard(self, shard_id: str) -> list[DurableNode]:
        """Return the nodes that take themselves for a part of this shard."""
        return [node for node in self.durable_nodes if node.shard.is_active and node.shard.charter.shard_id == shard_id]

    def master_of_shard(self, shard_id: str) -> DurableNode | None:
        """Return any node that serves as the master of this shard."""
        masters = [node for node in self.nodes_of_shard(shard_id) if node.shard.leads and node.admits_clients()]
        return self.rng.choice(masters) if masters else None

    def is_complete(self, node: DurableNode) -> bool:
        """Return whether all members of the shard of ``node`` run, have data, and agree on the members."""
        nodes = self.nodes_of_shard(node.shard.charter.shard_id)
        ids = {other.shard.my_id for other in nodes}
        return node in nodes and all(
            other.is_running
            and other.shard.is_welcome
            and other.shard.has_data
            and set(other.shard.charter.members) == ids
            for other in nodes
        )

    def is_ready(self, node: DurableNode) -> bool:
        """Return whether ``node`` serves in a complete shard."""
        return node.admits_clients() and self.is_complete(node)

    def is_serving(self) -> bool:
        are_ready = all(map(self.is_ready, self.durable_nodes))
        return are_ready and not any(node.moves.engine.is_busy for node in self.nodes) and super().is_serving()

    def heal(self) -> None:
        super().heal()
        for node in self.nodes:
            node.state.forgotten.clear()
            for other in self.nodes:
                if other.state.myself.node_id not in node.state.nodes:
                    node.deliver(partial(self.meet, node, other))


# -- faults (see faults.KINDS) ----------------------------------------------------------------------------


def put_master_first(world: AnySimulation, _machines: list[Machine], _value: int) -> None:
    """Let node 0 of the following faults be a master."""
    world.hosts().sort(key=lambda node: not (isinstance(node, DurableNode) and node.shard.leads))


def only_read(world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Let clients send only reads to these nodes. No write that waits for a majority delays the reads then."""
    assert isinstance(world, DurableWorld)
    world.history.only_read = machines


def lose_memory(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """Cut the power of a node for ``value`` milliseconds, unless another member of its shard lacks data."""
    (node,) = machines
    if isinstance(world, DurableWorld) and isinstance(node, DurableNode) and world.is_complete(node):
        node.cut_power()
        world.scheduler.after(value, lambda: None if node.is_running else node.start())


def cut_off_heir(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """Wait up to two seconds for the election of a node, and cut it off ``value`` milliseconds later."""
    (node,) = cast(list[DurableNode], machines)
    for _ in range(2000):
        if node.shard.leads:
            world.run(value)
            world.partition(machines)
            return
        world.run(1)


def forget(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Let the first node forget the others (CLUSTER FORGET)."""
    node, *others = cast(list[SimulatedNode], machines)
    for other in others:
        if node.is_awake and not node.is_starting:
            with suppress(CommandError):
                node.order(partial(node.engine.operations.forget, other.state.myself.node_id))
