"""The cluster token in running clusters. Clients write during all scripts."""

from __future__ import annotations

import pytest

from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.support.simulated_clusters import create_cluster

pytestmark = pytest.mark.slow

OLD, NEW = "secret-old-0123456789", "secret-new-0123456789"
STEPS = (f"{OLD} none", OLD, f"{NEW} {OLD}", NEW, f"{NEW} none", "none")


def started(is_durable: bool, **settings: str) -> World:
    world = World(1, **settings)
    perform(world, f"cluster {'3:yes' if is_durable else '2 1 1'}; clients log; wait 300")
    return world


def roles(world: World) -> list[tuple[bool, int]]:
    return [(node.state.myself.is_master, node.state.current_epoch) for node in world.nodes]


def refusals(node: Node) -> list[str]:
    return [line for line in node.log if "Refused a link" in line]


@pytest.mark.parametrize("is_durable", [False, True])
def test_config_set_introduces_changes_and_removes_the_token_without_a_failover(is_durable: bool) -> None:
    world = started(is_durable)
    before = roles(world)
    for value in STEPS:
        first, *others = world.nodes
        first.command("CONFIG", "SET", "cluster-token", value)
        world.run(1200)  # Longer than the node timeout.
        for node in others:
            node.command("CONFIG", "SET", "cluster-token", value)
            world.run(30)
        world.run(200)
    world.check()

    assert roles(world) == before
    assert not any(refusals(node) or "secret-" in "".join(node.log) for node in world.nodes)


@pytest.mark.ci
def test_config_set_refuses_a_step_that_comes_too_early() -> None:
    world = started(True)
    first, second, third = world.nodes
    assert not first.try_command("CONFIG", "SET", "cluster-token", NEW)
    for node in (first, second):
        assert node.try_command("CONFIG", "SET", "cluster-token", f"{NEW} none")
    world.run(300)
    assert not first.try_command("CONFIG", "SET", "cluster-token", NEW)
    assert third.try_command("CONFIG", "SET", "cluster-token", f"{NEW} none")
    world.run(300)
    assert first.try_command("CONFIG", "SET", "cluster-token", NEW)


def test_a_link_that_has_just_missed_the_first_step_does_not_stop_the_second() -> None:
    """A node falls back to a link without a token at the moment at which its peer gets one."""
    world = started(True)
    for value in (f"{NEW} none", NEW):
        for node in world.nodes:
            assert node.try_command("CONFIG", "SET", "cluster-token", value)
            world.run(2)
        world.run(300)


@pytest.mark.parametrize(("is_durable", "first"), [(False, 0), (True, 2)])
def test_rolling_restarts_introduce_or_change_the_token(is_durable: bool, first: int) -> None:
    world = started(is_durable, cluster_token=STEPS[first - 1])
    for value in STEPS[first : first + 2]:
        for node in world.nodes:
            perform(world, f"set {node} cluster-token {value}; stop {node}; start {node}")
            world.converge()
            assert node.settings.cluster_token == tuple(value.encode().split())
            world.run(300)
    world.check()

    assert not any(map(refusals, world.nodes))


@pytest.mark.parametrize("token", [OLD, "none"])
def test_a_node_with_another_token_learns_and_changes_nothing(token: str) -> None:
    world = World(1, cluster_token=NEW)
    create_cluster(world, 3, 0)
    member, stranger = world.nodes[0], world.new_node(cluster_enabled=True, cluster_token=token)
    stranger.start()
    world.run_until(lambda: stranger.is_ready)
    stranger.command("CLUSTER", "SET-CONFIG-EPOCH", 100)
    before = roles(world)
    stranger.command("CLUSTER", "MEET", member.ip, PORT)
    member.command("CLUSTER", "MEET", stranger.ip, PORT)
    world.run(2000)

    assert [len(node.state.nodes) for node in world.nodes] == [3, 3, 3, 1]
    assert roles(world) == before
    assert not any(stranger.state.statistics.messages_received)
    assert [len(refusals(node)) for node in world.nodes] == [2, 0, 0, 2]
