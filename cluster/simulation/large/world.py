"""Large clusters that begin as if they had run for long: all nodes know each other, are connected, and serve.

To start a thousand nodes from their nodes.conf takes two million messages, which say nothing about the time that
follows. So this module builds the states of the nodes and their connections directly.
"""

from __future__ import annotations

from cluster.gossip.nodes import BUS_PORT_INCREMENT, Link, Node, NodeFlags, new_node_id
from cluster.gossip.nodes_conf import format_nodes_conf
from cluster.gossip.pong_table import PongTable, PongTimes, members_of
from cluster.gossip.state import ClusterState
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import address_of
from cluster.simulation.world import World
from cluster.slots.hashing import SLOT_COUNT

FIRST_LINK_ID = 1_000_000
"""Links that the engines make themselves have smaller numbers."""
PONG_AGE_MS_MAX = 1000


def start_connected_cluster(world: World, masters: int) -> None:
    """Add a cluster to an empty world, in which each master has a replica."""
    ids = [new_node_id(world.rng) for _ in range(2 * masters)]
    for _ in ids:
        world.add_node()
    lines = format_nodes_conf(_state_of(world.nodes[0], ids)).replace("myself,", "").splitlines(keepends=True)
    for index, node in enumerate(world.nodes):
        role = " master " if index < masters else " slave "
        mine = lines[index].replace(role, f" myself,{role[1:]}", 1)
        node.take_state(_state_of(node, ids), "".join([*lines[:index], mine, *lines[index + 1 :]]))
    pongs = _recent_pongs(world, ids)
    for node in world.nodes:
        node.state.pongs.merge(pongs, node.now_ms + node.unix_offset_ms)
    by_id = dict(zip(ids, world.nodes, strict=True))
    for node in world.nodes:
        digest = node.state.pongs.members.digest
        for peer in node.state.nodes.values():
            if not peer.is_myself:
                peer.members = digest
                peer.link = Link(FIRST_LINK_ID, inbound=False, node=peer, created_ms=node.now_ms)
                world.network.join(node, peer.link, by_id[peer.node_id], peer.bus_port)
    for node in world.nodes:
        node.input(node.engine.trust_configuration)
    world.run(3000)
    world.run_until(world.history.copies_are_equal, 30_000)


def _recent_pongs(world: World, ids: list[str]) -> PongTimes:
    """Return PONG times of the last seconds, as nodes have them that exchange their tables all the time."""
    table, unix_ms = PongTable(members_of(tuple(sorted(ids)))), world.nodes[0].now_ms + world.nodes[0].unix_offset_ms
    for node_id in ids:
        table.note(node_id, unix_ms - world.rng.randrange(PONG_AGE_MS_MAX))
    return table.as_sent(unix_ms)


def _state_of(node: SimulatedNode, ids: list[str]) -> ClusterState:
    """Return the state of a node in a healthy cluster, whose first half are masters."""
    masters, port, now_ms = len(ids) // 2, node.settings.port, node.now_ms
    nodes = [
        Node(
            node_id,
            NodeFlags.MASTER if index < masters else NodeFlags.SLAVE,
            created_ms=now_ms,
            config_epoch=index + 1 if index < masters else 0,
            ip=address_of(index),
            port=port,
            bus_port=port + BUS_PORT_INCREMENT,
            pong_received_ms=now_ms,
            data_received_ms=now_ms,
        )
        for index, node_id in enumerate(ids)
    ]
    nodes[node.index].flags |= NodeFlags.MYSELF
    state = ClusterState(nodes[node.index], dict(zip(ids, nodes, strict=True)), current_epoch=masters)
    for index, (master, replica) in enumerate(zip(nodes[:masters], nodes[masters:], strict=True)):
        state.set_replica_of(replica, master)
        state.assign_free_range(index * SLOT_COUNT // masters, (index + 1) * SLOT_COUNT // masters - 1, master)
    return state
