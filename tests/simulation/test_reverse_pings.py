"""Reverse pings between whole nodes, where the bus adapter reports TCP's acknowledgements."""

from __future__ import annotations

import pytest

from cluster.gossip.nodes import BUS_PORT_INCREMENT
from cluster.gossip.state import Todo
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import PORT
from tests.support.simulated_clusters import TIMEOUT_MS, given_cluster

pytestmark = pytest.mark.slow


def test_a_master_serves_over_the_connection_of_its_peer_until_a_one_way_partition() -> None:
    world = given_cluster(2, 0)
    master, peer = world.nodes
    world.network.closed_ports.add((peer.ip, PORT + BUS_PORT_INCREMENT))
    for end in [end for end in master.endpoints if end.is_outbound]:
        world.network.reset(end)
    for _ in range(3 * TIMEOUT_MS // 100):
        world.run(100)
        assert master.serves(0)
    assert master.state.nodes[peer.node_id].reverse_answered_ms

    world.network.cut.add((master.ip, peer.ip))
    for _ in range(TIMEOUT_MS * 3 // 2 // 100 + 1):
        peer.state.todo |= Todo.ANNOUNCE  # An unsolicited PONG.
        world.run(100)

    assert not master.serves(0)


def test_doctor_warns_of_a_link_that_brings_no_answers() -> None:
    world = given_cluster(2, 0, cluster_node_timeout=15_000)
    master, peer = world.nodes
    seen = master.state.nodes[peer.node_id]

    def warns(waited_ms: int) -> bool:
        seen.ping_sent_ms = master.state.health_clock.last_tick_ms - waited_ms
        world.cli.call("doctor", contact(master))
        return any(f"no bus link to {peer.ip}" in line for line in world.cli.lines)

    assert not warns(1000)
    assert warns(16_000)
