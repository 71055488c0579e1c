"""A master loses its links to two other masters for good, while its replicas still reach it."""

from __future__ import annotations

import pytest

from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.support.simulated_clusters import replica_of, serves_all

pytestmark = pytest.mark.slow

CUT = "cut node0 node1; cut node0 node2"


@pytest.mark.parametrize("shards", ["3:yes 1 1", "2 1 1 1"])
def test_a_replica_takes_over(shards: str) -> None:
    world = World(1, 0)

    perform(world, f"cluster {shards}; wait 500; {CUT}; wait 7000")

    assert not world.nodes[0].is_master
    assert serves_all(world)


@pytest.mark.parametrize("obstacle", ["no-failover", "cut off too", "healed", "maxmemory"])
def test_the_replica_makes_no_attempt(obstacle: str) -> None:
    world = World(1, 0, cluster_replica_no_failover=obstacle == "no-failover")
    perform(world, f"cluster 2 1 1 1; wait 500; {CUT}; wait 2200")
    master = world.nodes[0]
    replica = replica_of(world, master)
    assert not master.serves(0)

    if obstacle == "cut off too":
        perform(world, CUT.replace("node0", "node4"))
    elif obstacle == "maxmemory":
        replica.command("CONFIG", "SET", "maxmemory", "100kb")
    elif obstacle == "healed":
        perform(world, "heal")
    world.run(4500)

    assert master.is_master
    assert not replica.state.manual.end_ms


def test_a_durable_master_that_a_majority_has_marked_is_replaced_at_once() -> None:
    world = World(1, 0)

    perform(world, f"cluster 3:yes 1 1; wait 3000; {CUT}; wait 2500")

    assert not world.nodes[0].is_master
    assert sum(node.has_logged("Replacing it") for node in world.nodes) == 1
    assert any(node.serves(0) for node in world.nodes)


def test_a_replica_that_has_just_become_eligible_waits_for_a_marked_master() -> None:
    world = World(1, 0, cluster_replica_no_failover=True)
    perform(world, f"cluster 3:yes 1 1; wait 500; {CUT}; wait 2000")
    master = world.nodes[0]

    world.nodes[3].command("CONFIG", "SET", "cluster-replica-no-failover", "no")

    world.run(1500)
    assert master.is_master
    world.run(4000)
    assert not master.is_master
