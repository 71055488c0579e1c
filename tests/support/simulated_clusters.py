"""Ordinary clusters in the simulator, for tests that drive a world by themselves."""

from __future__ import annotations

from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.world import World
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import lowest_slot

TIMEOUT_MS = 1000
"""The node timeout of a world."""


def given_cluster(masters: int = 3, replicas_each: int = 1, *, seed: int = 1, **settings: int | bool | str) -> World:
    """Return a world with a cluster that serves."""
    world = World(seed, 0, **settings)
    world.start_cluster(masters, replicas_each)
    world.run(300)
    return world


def write_for_a_while(world: World) -> None:
    """Start clients, and let them write some values."""
    world.add_clients("log")
    world.clients.hurry(300)
    world.run(300)


def given_strangers(world: World, count: int) -> None:
    """Start nodes, and introduce each to the first one."""
    first, *others = [world.add_node() for _ in range(count)]
    world.run_until(lambda: all(node.is_ready for node in world.nodes))
    for node in others:
        node.command("CLUSTER", "MEET", first.ip, PORT)


def create_cluster(world: World, masters: int, replicas_each: int) -> None:
    """Make a cluster of new nodes by commands, as an operator does. The first nodes become the masters."""
    nodes = [world.add_node() for _ in range(masters * (1 + replicas_each))]
    world.run_until(lambda: all(node.is_ready for node in nodes))
    for index, node in enumerate(nodes):
        node.command("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
        if index < masters:
            first, end = index * SLOT_COUNT // masters, (index + 1) * SLOT_COUNT // masters
            node.command("CLUSTER", "ADDSLOTSRANGE", first, end - 1)
    for node in nodes[1:]:
        node.command("CLUSTER", "MEET", nodes[0].ip, PORT)
    world.run_until(lambda: all(other.node_id in node.state.nodes for node in nodes for other in nodes))
    for index, node in enumerate(nodes[masters:]):
        node.command("CLUSTER", "REPLICATE", nodes[index % masters].node_id)
    world.converge()


def replica_of(world: World, master: Node) -> Node:
    """Return the only replica of a master."""
    (replica,) = [node for node in world.nodes if node.master is master and node is not master]
    return replica


def serves_all(world: World) -> bool:
    """Return whether each slot has exactly one node that accepts writes."""
    tables = {node: node.state.myself.slot_bits for node in world.nodes if node.is_master}
    claims = [bits for node, bits in tables.items() if bits and node.serves(lowest_slot(bits))]
    return sum(claims) == (1 << SLOT_COUNT) - 1 and sum(bits.bit_count() for bits in claims) == SLOT_COUNT
