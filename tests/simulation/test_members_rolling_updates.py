"""Rolling updates of nodes with ``cluster-members``, in which each restart awaits the previous node's readiness."""

from __future__ import annotations

import pytest

from cluster.node.monitoring.readiness import reason_to_wait
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.operator import updates
from cluster.simulation.script import perform
from tests.support.simulated_members import (
    LIMIT_MS,
    WHOLE,
    await_reason,
    field,
    formed,
    give_list,
    readiness,
)


def update(nodes: list[Node]) -> None:
    """Restart the nodes as a StatefulSet does: from the last one on, and each when the one before is ready."""
    for node in reversed(nodes):
        perform(node.world, f"terminate {node}; expect {node} not-running 30_000; start {node}")
        node.world.run_until(lambda node=node: readiness(node) == "ready", LIMIT_MS)


@pytest.mark.slow
def test_nodes_that_start_before_the_longer_list_do_not_block_the_update() -> None:
    world = formed(3, 2)
    short = str(world.nodes[0].directives["cluster_members"])
    perform(world, "list-members 6 2")
    new, longer = world.nodes[3:], str(world.nodes[0].directives["cluster_members"])
    give_list(new, short)
    perform(world, "start nodes")
    world.run_until(lambda: all(readiness(node) == "ready" for node in new), LIMIT_MS)
    await_reason(new[0], "no entry of cluster-members resolves to this node")

    give_list(new, longer)
    update(new)

    perform(world, f"{WHOLE}; expect-no-loss")


@pytest.mark.slow
def test_a_removed_node_does_not_block_the_update_to_the_shorter_list() -> None:
    world = formed(3, 2)
    perform(world, "send node0 node1 CLUSTER FORGET id:node2; wait 100; send node2 CLUSTER RESET; wait 200")
    assert readiness(world.nodes[2]) == "ready"

    give_list(world.nodes, f"node0:{PORT} node1:{PORT}")
    update(world.nodes)

    assert [field(node, "state") for node in world.nodes] == ["member", "member", "empty"]  # It has begun anew.


@pytest.mark.slow
def test_update_ends_and_the_operator_repairs_a_shard_that_has_lost_all_its_data() -> None:
    world = formed(6, 1, appendonly=False, save="", cluster_stop_wait=0)
    perform(world, "name master0 =lost; name replica-of-lost =last; send lost CONFIG SET appendonly yes; wait 600")

    perform(world, "call-operator; kill lost; erase lost; start lost; update last")

    assert "not in sync" in str(reason_to_wait(world.names["last"][0].server))
    perform(world, "heal")


@pytest.mark.slow
def test_update_fails_at_an_empty_shard_whose_disk_no_fault_has_erased(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(updates, "WAIT_MS_MAX", 3000)
    world = formed(6, 1, appendonly=False, save="", cluster_stop_wait=0)
    perform(world, "name master0 =lost; name replica-of-lost =last; send lost CONFIG SET appendonly yes; wait 600")
    perform(world, "call-operator; kill lost; erase lost")
    world.names["lost"][0].disk.edited.clear()  # As if the node had deleted its own files.

    with pytest.raises(AssertionError, match="blocks the update"):
        perform(world, "start lost; update last")
