"""A replica that is reset leaves its shard, also in the eyes of the nodes that it has forgotten."""

from __future__ import annotations

import pytest

from cluster.simulation.machines.node import Node
from cluster.simulation.script import perform
from cluster.simulation.world import World

pytestmark = pytest.mark.slow


def shard_sizes(node: Node) -> list[int]:
    return sorted(len(shard[3]) for shard in node.command("CLUSTER", "SHARDS"))


def test_a_reset_replica_is_listed_in_a_shard_of_its_own_even_after_its_stop() -> None:
    world = World(0, compatible_with="redis-8.0")
    perform(world, "cluster 2 1 1; send node3 CLUSTER RESET; wait 1500")
    assert [shard_sizes(node) for node in world.nodes[:3]] == [[1, 1, 1, 1]] * 3

    perform(world, "kill node3; wait 2500")
    assert [shard_sizes(node) for node in world.nodes[:3]] == [[1, 1, 1, 1]] * 3


def test_a_master_that_names_no_other_shard_is_listed_with_its_successor_only_while_it_fails() -> None:
    world = World(0, compatible_with="redis-8.0")
    perform(world, "cluster 2 1 1; send node3 CLUSTER RESET")
    world.nodes[3].state.myself.own_shard_id = ""  # As Redis 7.0, it announces no shard id now.
    perform(world, "wait 1500")
    assert shard_sizes(world.nodes[0]) == [1, 1, 1, 1]

    world = World(0, compatible_with="redis-8.0")
    perform(world, "cluster 2 1 1; kill node0; expect node3 serving 4000; wait 200")
    assert shard_sizes(world.nodes[1]) == [1, 1, 2]
