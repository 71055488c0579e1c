"""Clusters so large that their nodes exchange tables of PONG times, with all bus messages as bytes."""

from __future__ import annotations

from cluster.gossip.messages import Gossip, Message, MessageType
from cluster.gossip.outgoing import PONG_TABLE_NODES_MIN
from cluster.simulation.large import start_connected_cluster
from cluster.simulation.machines.network import Data, Host
from cluster.simulation.world import World

NODES = PONG_TABLE_NODES_MIN
TIMEOUT_MS = 5000


def given_cluster() -> World:
    world = World(1, 0, cluster_node_timeout=TIMEOUT_MS)
    world.network.encodes = True
    start_connected_cluster(world, NODES // 2)
    return world


def test_a_healthy_cluster_needs_few_pings() -> None:
    world = given_cluster()
    kinds: list[MessageType] = []

    def note(_source: Host, _target: Host, data: Data) -> None:
        if isinstance(data, Message):
            kinds.append(data.type)
            assert isinstance(data.body, Gossip) and data.body.pong_times is not None

    world.network.on_send = note
    world.run(2 * TIMEOUT_MS)

    assert set(kinds) == {MessageType.PING, MessageType.PONG}
    pings = kinds.count(MessageType.PING) / NODES / 2
    assert pings < NODES / 2, "Without news of others, each node must ping all others twice in a node timeout"
    assert not any(peer.is_suspected for node in world.nodes for peer in node.state.nodes.values())


def test_masters_that_die_together_are_replaced_and_return() -> None:
    world = given_cluster()
    victims, heirs = world.nodes[:3], world.nodes[NODES // 2 :][:3]

    for victim in victims:
        victim.kill()
    world.run_until(lambda: all(heir.state.myself.is_master for heir in heirs), TIMEOUT_MS + 1000)
    for victim in victims:
        victim.start()

    world.check_healed()
    assert all(victim.state.myself.is_replica for victim in victims)
