"""Whole clusters in virtual time in which a node loses its address, or a replica misses an epoch."""

from __future__ import annotations

import pytest

from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.support.simulated_clusters import TIMEOUT_MS, given_cluster, replica_of, write_for_a_while

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("bus_delay_ms", [0, 700])
def test_a_master_at_whose_address_a_new_node_starts_is_replaced_by_its_replica(bus_delay_ms: int) -> None:
    """With the delay, replication reaches the new node before the bus has its answer."""
    world = given_cluster(cluster_node_timeout=3 * TIMEOUT_MS)
    write_for_a_while(world)
    successor = replica_of(world, world.nodes[0])
    perform(world, f"kill node0; erase node0; start node0; delay PONG {bus_delay_ms}")

    world.run_until(lambda: successor.serves(0), 8 * TIMEOUT_MS)

    assert successor.key_count == 2


@pytest.mark.parametrize("seed", [2, 4])
def test_a_replica_that_missed_the_last_epoch_of_its_master_is_elected(seed: int) -> None:
    world = given_cluster(seed=seed)
    master = world.nodes[0]
    successor = replica_of(world, master)
    world.network.cut |= {(master.ip, successor.ip), (successor.ip, master.ip)}
    master.command("CLUSTER", "BUMPEPOCH")
    epoch = master.state.myself.config_epoch
    world.run_until(lambda: all(n.state.nodes[master.node_id].config_epoch == epoch for n in world.nodes[:3]), 1000)
    master.cut_power()

    world.run_until(lambda: successor.serves(0), 4 * TIMEOUT_MS)

    assert successor.state.myself.config_epoch > master.state.myself.config_epoch


@pytest.mark.parametrize(
    "failover",
    [
        "partition node0; expect node3 serving 9000; wait 2000; repair-network",
        "partition node0; expect node3 serving 9000; wait 2000; repair-network; cut node0 node2",
        "freeze node0; expect node3 serving 9000; wait 2000; thaw node0",
        "send node3 CLUSTER FAILOVER FORCE; expect node3 serving 3000",
    ],
    ids=["partition", "one-peer-reachable", "stall", "forced"],
)
def test_a_master_that_has_forgotten_its_successor_does_not_serve_until_the_ban_ends(failover: str) -> None:
    world = World(0, 0)
    perform(world, "set cluster-node-timeout 3000; set failover-behavior default; cluster 2 1 1")
    perform(world, f"send node0 CLUSTER FORGET id:node3; {failover}; expect node0 not-serving 1500")
    former = world.nodes[0]

    world.run_until(lambda: former.serves(0) or not former.is_master, 65_000)

    assert former.master is world.nodes[3]


def test_one_of_two_masters_stops_serving_if_its_forgotten_replica_takes_over() -> None:
    world = World(1)
    perform(
        world, "set cluster-blacklist-ttl 3; cluster 2 1; clients log; wait 100; send node0 CLUSTER FORGET id:node2"
    )

    perform(world, "send node2 CLUSTER FAILOVER TAKEOVER; expect node0 not-serving 1500; wait 3000; heal")

    assert world.nodes[0].master is world.nodes[2]


def test_a_forget_that_spreads_after_the_election_of_its_replica_loses_no_write() -> None:
    world = World(1, compatible_with="valkey-9.1", cluster_blacklist_ttl=6)
    perform(world, "cluster 2 1 1; clients log; wait 100; partition node0; send node0 CLUSTER FORGET id:node3")

    perform(world, "expect node3 serving 3500; burst 300; wait 300; heal")

    assert world.nodes[0].master is world.nodes[3]


@pytest.mark.slow
def test_a_forget_that_spreads_while_its_elected_replica_is_suspected_loses_no_write() -> None:
    world = World(1, compatible_with="valkey-9.1", cluster_blacklist_ttl=12)
    perform(world, "cluster 2 1 1; clients log; wait 100; partition node0; send node0 CLUSTER FORGET id:node3")
    perform(world, "expect node3 serving 3500; burst 300; wait 300; repair-network; wait 1000")

    perform(world, "partition node3; wait 2500; heal")

    assert world.nodes[0].master is world.nodes[3]
