"""Nodes with ``cluster-members`` form a cluster, or name the reason why they wait."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.node.bootstrap import LOOKUPS_MAX
from cluster.simulation.machines.node import NODES_CONF, PORT
from cluster.simulation.script import perform
from tests.support.simulated_members import (
    LIMIT_MS,
    WHOLE,
    await_reason,
    data_of,
    field,
    formed,
    give_list,
    lose_disks,
    machines,
    readiness,
)


@pytest.mark.slow
def test_six_members_form_the_cluster_of_create_in_spite_of_the_full_sync_delay() -> None:
    world = machines(6, 1, repl_diskless_sync_delay=5)
    for node, zone in zip(world.nodes, "aabbcc", strict=True):
        node.directives["availability_zone"] = zone

    perform(world, "start nodes; expect-whole 4000")

    masters = [node.state.myself for node in world.nodes if node.state.myself.is_master]
    assert [(node.config_epoch, node.slot_count) for node in masters] == [(1, 5461), (3, 5462), (5, 5461)]
    assert all(master.replicas[0].ip != world.nodes[2 * zone + 1].ip for zone, master in enumerate(masters))
    assert [field(node, "entry") for node in world.nodes] == [f"node{index}/{PORT}" for index in range(6)]


@pytest.mark.parametrize(
    ("step", "words"),
    [
        ("nodes cluster-members node0:6379 node1:6379 late:6379", "waiting for late:6379 (its name does not resolve"),
        ("nodes cluster-members node0:6379 node1:6379 node2:6379@7", "its bus port 7 does not accept connections"),
        ("nodes cluster-members node0:6379 node1:6379 10.0.0.1:6379", "both resolve to this node"),
        ("node0 cluster-members node1:6379 node2:6379", "no entry of cluster-members resolves to this node"),
        ("node0 cluster-replicas 1", "3 members with cluster-replicas 1 cannot form a cluster"),
        ("node0 cluster-replicas 2", "has different values of cluster-members or cluster-replicas"),
    ],
)
@pytest.mark.slow
def test_a_node_names_the_cause_for_which_no_cluster_forms(step: str, words: str) -> None:
    world = machines(3, 0)

    perform(world, f"set {step}; start nodes")

    await_reason(world.nodes[0], words)
    assert [field(node, "state") for node in world.nodes] == ["empty"] * 3


@pytest.mark.slow
def test_the_order_of_a_list_is_free_and_config_set_can_repair_it() -> None:
    world = machines(3, 0)
    perform(world, "set node1 cluster-members node1:6379 node2:6379; start nodes")
    await_reason(world.nodes[0], "node1:6379 has different values")

    world.nodes[1].command("CONFIG", "SET", "cluster-members", "NODE2:6379,node1:6379 node0:6379")

    perform(world, WHOLE)
    with pytest.raises(CommandError, match="by a restart"):
        world.nodes[1].command("CONFIG", "SET", "cluster-members", "")


@pytest.mark.ci
def test_a_resolver_that_hangs_costs_few_threads_and_does_not_delay_the_stop() -> None:
    world = machines(3, 0)
    give_list(world.nodes, " ".join(f"name{number}:6379" for number in range(40)))

    perform(world, "slow-names 600_000; start node0; wait 3000")

    assert len(world.nodes[0].process.threads) == 1 + LOOKUPS_MAX
    perform(world, "terminate node0; expect node0 not-running 500")


@pytest.mark.slow
def test_durable_writes_stay_off_if_they_are_switched_off_directly_after_the_bootstrap() -> None:
    world = formed(3, 2)
    master = next(node for node in world.nodes if node.is_master)

    perform(world, f"send {master} CONFIG SET durable-writes no; wait 500")

    assert master.command("CONFIG", "GET", "durable-writes")[1] == b"no"


@pytest.mark.slow
def test_an_empty_node_joins_neither_of_two_clusters_in_its_list() -> None:
    world = machines(6, 2)
    both = str(world.nodes[0].directives["cluster_members"])
    for half in (world.nodes[:3], world.nodes[3:]):
        give_list(half, " ".join(f"{node}:{PORT}" for node in half))
    perform(world, "start nodes")
    world.run_until(lambda: all(field(node, "state") == "member" for node in world.nodes), LIMIT_MS)
    give_list(world.nodes, both)
    for node in world.nodes:
        node.command("CONFIG", "SET", "cluster-members", both)

    lose_disks(world.nodes[1])

    await_reason(world.nodes[1], "are in different clusters")
    await_reason(world.nodes[0], "is in another cluster")
    assert [len(node.state.nodes) for node in world.nodes] == [3, 1, 3, 3, 3, 3]


@pytest.mark.ci
def test_a_node_with_keys_is_not_taken_into_a_cluster() -> None:
    world = formed(3, 0)
    node = world.nodes[1]
    data = data_of(node)
    node.kill()
    node.disk.write(NODES_CONF, None)
    node.start()

    await_reason(node, "this node has keys or slots")
    assert (data_of(node), len(node.state.nodes)) == (data, 1)


@pytest.mark.slow
@pytest.mark.parametrize("started", [(0, 1, 2), (2,)])
def test_a_new_deployment_stays_out_of_its_neighbours_cluster_in_spite_of_an_outdated_name(
    started: tuple[int, ...],
) -> None:
    world = formed(3, 2)
    first = list(world.nodes)
    second = [world.new_node(**node.directives) for node in first]
    del world.nodes[3:]  # The checker and the clients know only the first deployment.
    names = {node.name: twin.ip for node, twin in zip(first, second, strict=True)}
    first[2].kill()
    for twin in second:
        twin.names = names | {"node1": first[1].ip}
    for index in started:
        second[index].start()

    await_reason(second[2], "node1:6379 may belong to another cluster")
    world.run(2000)

    assert (field(second[2], "state"), len(first[0].state.nodes)) == ("empty", 3)
    assert readiness(second[2]) != "ready"
    perform(world, f"start node2; {WHOLE}")


@pytest.mark.slow
def test_a_member_names_the_master_that_it_waits_for() -> None:
    world = formed(3, 0)
    node = world.nodes[0]

    perform(world, "kill nodes; start node0")

    words = "the cluster has not been ok since this node started; no answer from master node1:6379 (its bus port"
    await_reason(node, words)
    assert words in readiness(node)
    perform(world, "start node2")
    await_reason(node, "the cluster is down; no answer from master node1:6379")
    assert readiness(node) == "ready"
    perform(world, f"start node1; {WHOLE}")
    assert [field(node, "waits") for node in world.nodes] == [""] * 3
