"""Whole clusters in virtual time in which a node loses its address, or a replica misses an epoch."""

from __future__ import annotations

import pytest

from cluster.gossip.messages import MessageType
from tests.simulation.test_cluster_stories import TIMEOUT_MS, given_cluster, replica_of


@pytest.mark.parametrize("bus_delay_ms", [0, 700])
def test_a_master_at_whose_address_a_new_node_starts_is_replaced_by_its_replica(bus_delay_ms: int) -> None:
    """With the delay, replication reaches the new node before the bus has its answer."""
    world = given_cluster(1, cluster_node_timeout=3 * TIMEOUT_MS)
    master = world.nodes[0]
    heir = replica_of(world, master)
    slots = set(heir.data.slots_with_keys)
    master.kill()
    stranger = world.add_node()
    for port in (master.settings.port, master.bus_port):
        world.network.hosts[master.ip, port] = stranger
    world.network.late_ms[MessageType.PONG] = bus_delay_ms

    world.run_until(lambda: heir.serves(0), 8 * TIMEOUT_MS)

    assert heir.data.slots_with_keys >= slots > set()


@pytest.mark.parametrize("seed", [2, 4])
def test_a_replica_that_missed_the_last_epoch_of_its_master_is_elected(seed: int) -> None:
    world = given_cluster(seed)
    master = world.nodes[0]
    heir = replica_of(world, master)
    world.network.cut |= {(master.ip, heir.ip), (heir.ip, master.ip)}
    master.order(lambda now_ms: master.engine.operations.bump_epoch(now_ms)[1])
    master.engine.announce(master.now_ms)
    master.sleep()
    world.run(50)
    master.cut_power()

    world.run_until(lambda: heir.serves(0), 4 * TIMEOUT_MS)

    assert heir.state.myself.config_epoch > master.state.myself.config_epoch
