"""A master loses its links to two other masters for good, while its replicas still reach it."""

from __future__ import annotations

import pytest

from cluster.simulation.story import perform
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


@pytest.mark.parametrize("obstacle", ["no-failover", "cut off too", "healed"])
def test_the_replica_makes_no_attempt(obstacle: str) -> None:
    world = World(1, 0, cluster_replica_no_failover=obstacle == "no-failover")
    perform(world, f"cluster 2 1 1 1; wait 500; {CUT}; wait 2200")
    master = world.nodes[0]
    replica = replica_of(world, master)
    assert not master.serves(0)

    if obstacle == "cut off too":
        perform(world, CUT.replace("node0", "node4"))
    elif obstacle == "healed":
        perform(world, "heal")
    world.run(4500)

    assert master.is_master
    assert not replica.state.manual.end_ms
