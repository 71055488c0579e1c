"""A second process on a copy of a node's directory, and a node that really restarts at a new address."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from cluster.base.errors import CommandError
from cluster.gossip.extensions.duplicates import SILENCE_MS
from cluster.simulation.machines.node import DIR, PORT, Node
from cluster.simulation.script import perform
from cluster.simulation.steps.members import move
from cluster.simulation.world import World
from tests.support.simulated_clusters import given_cluster, replica_of, write_for_a_while

pytestmark = pytest.mark.ci

SPARE = "10.9.9.9"


class Spare(Node):
    """A machine that is no part of the world's cluster, and that the invariant checker does not watch."""

    checker = Mock()


def copy_of(node: Node, **directives: str) -> Node:
    spare = Spare(node.world, 99, "spare", SPARE)
    spare.directives = node.directives | directives
    spare.disk.replace_files(DIR, node.disk.files(DIR))
    return spare


def roles(world: World) -> list[object]:
    return [
        sorted((peer.node_id, peer.ip, peer.is_master, peer.config_epoch) for peer in node.state.nodes.values())
        for node in world.nodes
    ]


def syncs(world: World) -> int:
    return sum("asks for synchronization" in line for node in world.nodes for line in node.log)


def durable_shard() -> World:
    world = given_cluster(1, 2, appendonly=True, appendfsync="always")
    world.nodes[0].command("CONFIG", "SET", "durable-writes", "yes")
    world.run_until(lambda: all(node.is_durable for node in world.nodes))
    world.converge()
    return world


@pytest.mark.parametrize("index", [0, -1], ids=["master", "replica"])
@pytest.mark.parametrize("setup", ["durable", "ordinary", "announcing"])
@pytest.mark.release(except_for=["durable-master", "ordinary-master", "announcing-replica"])
def test_a_copy_gets_no_address_role_or_stream(setup: str, index: int) -> None:
    world = durable_shard() if setup == "durable" else given_cluster()
    original = world.nodes[index]
    write_for_a_while(world)
    spare = copy_of(original, **{"cluster_announce_ip": original.ip} if setup == "announcing" else {})
    world.run(300)
    before = roles(world), syncs(world)

    spare.start()
    world.run(2500)

    assert (roles(world), syncs(world)) == before
    for node in (original, spare):
        assert node.has_logged(f"uses {original.ip}:{PORT}, and ignores {SPARE}:{PORT}")
    assert f"{original.node_id} {original.ip}/{PORT} {SPARE}/{PORT}".encode() in original.command("CLUSTER", "INFO")
    with pytest.raises(CommandError, match="CLUSTERDOWN"):
        spare.command("SET", "b", "1")
    world.check()


def test_a_refused_copy_does_not_take_over_when_the_original_crashes() -> None:
    world = given_cluster()
    master, successor = world.nodes[0], replica_of(world, world.nodes[0])
    spare = copy_of(master)
    spare.start()
    world.run_until(lambda: spare.has_logged("This process is a duplicate"), 5000)
    world.run(100)

    master.kill()
    world.run_until(lambda: successor.serves(0), 5000)

    assert all(node.state.nodes[master.node_id].ip == master.ip for node in world.nodes[1:])


def test_a_copy_that_still_waits_for_a_refill_keeps_the_last_write_when_the_original_crashes() -> None:
    world = given_cluster()
    master, spare = world.nodes[0], copy_of(world.nodes[0])
    spare.start()
    world.run(300)
    master.command("SET", "b", "last")
    world.run(10)

    master.kill()
    world.run_until(lambda: spare.has_logged("Cluster state changed: ok"), 5000)

    assert spare.command("GET", "b") == b"last"


@pytest.mark.parametrize(("round_trip_ms", "is_measured"), [(2000, True), (600, False)])
def test_a_copy_does_not_displace_an_original_with_a_long_round_trip(round_trip_ms: int, is_measured: bool) -> None:
    world = given_cluster(cluster_node_timeout=15000)
    original, *peers = world.nodes
    spare, before = copy_of(original), roles(world)
    for end in original.endpoints:
        assert end.peer is not None
        end.late_ms = end.peer.late_ms = round_trip_ms // 2
    if is_measured:
        world.run_until(lambda: all(peer.state.nodes[original.node_id].round_trip_ms > 1000 for peer in peers), 60_000)

    spare.start()
    world.run_until(lambda: spare.state.is_duplicate, 10_000)

    assert roles(world) == before


def test_a_suspended_original_keeps_its_id() -> None:
    world = given_cluster(cluster_node_timeout=5000)
    original = world.nodes[-1]
    spare, before = copy_of(original), roles(world)
    original.stop()
    spare.start()
    world.run(1500)
    assert roles(world) == before

    original.resume()
    world.run_until(lambda: spare.state.is_duplicate, 500)


def test_a_duplicate_of_a_suspended_master_serves_no_slot() -> None:
    world = given_cluster(3, 0, cluster_node_timeout=5000)
    original = world.nodes[0]
    spare = copy_of(original)
    original.stop()
    spare.start()
    world.run(1500)

    assert spare.is_ready and not spare.serves(0)


def test_a_resumed_master_serves_no_slot_after_a_duplicate_has_taken_its_place() -> None:
    world = given_cluster(3, 0)
    original = world.nodes[0]
    spare = copy_of(original)
    original.stop()
    spare.start()
    world.run(2500)

    original.resume()
    world.run(900)

    assert spare.serves(0) and not original.serves(0)


def test_an_original_that_returns_after_its_duplicate_keeps_its_data_and_can_take_its_place_back() -> None:
    world = given_cluster(3, 0, appendonly=True, appendfsync="always")
    original = world.nodes[0]
    spare = copy_of(original)
    original.command("SET", "b", "newer", wait_ms=500)
    original.kill()
    spare.start()
    world.run(1000)
    original.start()
    world.run_until(lambda: original.has_logged("keep both directories"), 1000)

    spare.kill()
    original.kill()
    original.start()
    world.converge()

    assert original.command("GET", "b") == b"newer"


@pytest.mark.release
def test_a_duplicate_with_cluster_members_names_the_cause_and_does_not_announce_its_address() -> None:
    world = World(1)
    perform(world, "form 3 2")
    original, *others = world.nodes
    spare = copy_of(original, cluster_announce_ip=SPARE)
    spare.start()
    world.run(1000)

    original.kill()
    world.run(3000)

    assert b"another process has this node's id" in spare.command("CLUSTER", "INFO")
    assert {node.state.nodes[spare.node_id].ip for node in others} == {original.ip}


@pytest.mark.parametrize("index", [0, -1], ids=["master", "replica"])
@pytest.mark.release
def test_a_node_rejoins_at_a_new_address_when_the_old_one_has_vanished(index: int) -> None:
    world = given_cluster(cluster_node_timeout=15000)
    node = world.nodes[index]
    move(world, {node: SPARE}, 0)
    node.start()

    world.run_until(
        lambda: all(peer.state.nodes[node.node_id].ip == SPARE for peer in world.nodes if peer is not node),
        SILENCE_MS + 300,
    )
    world.converge()

    assert not any(peer.has_logged("Two processes") for peer in world.nodes)


def test_a_killed_node_rejoins_at_a_new_address_without_a_probe_of_its_vanished_old_one() -> None:
    world = given_cluster(cluster_node_timeout=15000)
    *peers, node = world.nodes
    node.kill()
    world.run(20)
    move(world, {node: SPARE}, 0)
    world.run(SILENCE_MS)

    node.start()

    world.run_until(lambda: all(peer.state.nodes[node.node_id].ip == SPARE for peer in peers), SILENCE_MS // 2)
