"""Nodes join or leave a running cluster with ``cluster-members``, or get that list later."""

from __future__ import annotations

import pytest

from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.support.simulated_members import (
    WHOLE,
    await_reason,
    field,
    formed,
    lose_disks,
)


@pytest.mark.slow
def test_a_node_that_was_reset_stays_outside_until_its_directory_is_empty() -> None:
    world = formed(3, 2)
    node = world.nodes[2]
    perform(world, "send node0 node1 CLUSTER FORGET id:node2; wait 100; send node2 CLUSTER RESET; wait 200")
    perform(world, "kill node2; start node2")

    await_reason(node, "this node was reset")
    assert len(node.state.nodes) == 1

    lose_disks(node)
    perform(world, WHOLE)


@pytest.mark.slow
def test_a_node_that_was_removed_in_its_absence_says_so() -> None:
    world = formed(3, 2)
    *others, node = world.nodes
    node.kill()
    for other in others:
        other.command("CLUSTER", "FORGET", node.node_id)

    node.start()
    world.run(7000)

    assert "have removed this node" in field(node, "waits")
    assert [field(other, "waits") for other in others] == ["", ""]


@pytest.mark.slow
def test_a_cluster_made_by_hand_gets_the_list_node_by_node_and_then_heals() -> None:
    world = World(1, appendfsync="always")
    perform(world, "cluster 2 2 2; clients log; wait 50; writes off; list-members 6 1")
    for node in world.nodes:
        perform(world, f"kill {node}; start {node}; wait 300")
    perform(world, f"{WHOLE}; wait 1000")

    lose_disks(world.nodes[0])

    perform(world, f"{WHOLE}; expect-no-loss")


@pytest.mark.slow
def test_new_members_form_a_shard_while_the_others_have_the_shorter_list() -> None:
    world = formed(6, 1)
    perform(world, "list-members 7 1; start node6")
    await_reason(world.nodes[6], "a new shard needs 2 new members, and the list has 1")

    perform(world, "list-members 8 1; start node7")
    world.nodes[6].command("CONFIG", "SET", "cluster-members", world.nodes[7].directives["cluster_members"])

    perform(world, WHOLE)
    assert [node.state.myself.slot_count for node in world.nodes[6:]] == [0, 0]
