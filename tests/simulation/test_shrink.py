"""Scripts of ``shrink``, with the real CLI."""

from __future__ import annotations

import pytest

from cluster.extensions.bootstrap import reconciler
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import Node
from cluster.simulation.script import Script, perform, run, steps_in
from cluster.simulation.system.sockets import SimulatedNetwork
from cluster.simulation.world import World

pytestmark = pytest.mark.slow

WHOLE = "expect-whole 10_000; expect-no-loss"


def formed(count: int, replicas: int) -> World:
    world = World(1, appendfsync="always")
    perform(world, f"form {count} {replicas}; clients log; pace 200; ballast 12; wait 100")
    return world


def test_two_masters_leave_after_a_plan_and_a_mistake_that_change_nothing() -> None:
    world = formed(8, 1)
    one, other, *_ = [node for node in world.nodes if node.is_master]
    roles = [node.master for node in world.nodes]

    assert world.cli.call("shrink", contact(one), one.name, "node9") == 1
    assert world.cli.has_printed("No such member: node9")
    assert world.cli.call("shrink", contact(one), one.name, other.name, "--simulate") == 0
    assert world.cli.has_printed("takes over from") and world.cli.has_printed("slots to")
    assert [node.master for node in world.nodes] == roles

    perform(world, f"shrink {one} {other}; {WHOLE}")
    assert [len(node.state.nodes) for node in world.nodes] == [6] * 6


@pytest.mark.release
def test_members_of_two_durable_shards_leave_one_complete_shard() -> None:
    world = formed(6, 2)
    one, other = [node for node in world.nodes if node.is_master]
    replica = next(node for node in world.shard_of(one) if node is not one)

    perform(world, f"shrink {one} {other} {replica}; {WHOLE}")

    assert [len(node.state.durable_members) for node in world.nodes] == [3] * 3


def test_a_second_run_finds_a_node_that_is_reset_and_half_forgotten() -> None:
    world = formed(4, 2)
    node = next(node for node in world.nodes if not node.is_master)
    first = next(other for other in world.nodes if other is not node)
    perform(world, f"send {node} CLUSTER RESET; wait 100; send {first} CLUSTER FORGET id:{node}; wait 100")

    assert [world.cli.call("shrink", contact(first), node.name) for _ in range(2)] == [0, 0]

    assert [len(other.state.nodes) for other in world.nodes if other is not node] == [3] * 3


def test_a_removed_node_that_never_saves_comes_back_without_the_keys_of_its_snapshot() -> None:
    world = World(1, appendonly=False, save="")
    perform(world, "form 4 0; clients log; pace 200; ballast 12; wait 500; send node3 SAVE; wait 100")
    assert world.nodes[3].server.keyspace.used[0].count_visible()

    perform(world, f"shrink node3; grow-again; {WHOLE}")

    assert [len(node.state.nodes) for node in world.nodes] == [4] * 4


@pytest.mark.parametrize("step", [10, 11], ids=["last-replica-reset", "last-replica-forgotten"])
def test_shrink_is_repeated_although_the_emptied_durable_master_refuses_clients(step: int) -> None:
    steps = f"""
        form 3 2; grow; heal; reshard master-of-grown
        meanwhile until-tool Plan 4000, until-step {step}, kill node0, wait 1200, start node0; shrink grown
    """
    run(Script(0, steps_in(steps), {"durable_writes": "yes"}))


def test_shrink_is_repeated_after_the_ban_if_its_node_takes_over_when_a_master_has_forgotten_it() -> None:
    """The reset precedes FORGET, so the node can take over only after it has got its former directory back."""
    world = World(1, appendfsync="always", cluster_blacklist_ttl=25)
    perform(world, "form 4 2; send masters CONFIG SET durable-writes no; wait 500; name any-replica =r; copy-folder r")
    interruption = "until-tool 'Sending CLUSTER FORGET' 4000, until-step 1, kill-tool"
    comeback = "kill r, put-back r, start r, until r in-sync, wait 100"
    takeover = "send r CLUSTER FAILOVER TAKEOVER, until r master 6000"

    perform(world, f"meanwhile {interruption}, {comeback}, {takeover}; shrink r")

    assert world.retired[0].has_logged("Taking over the master")
    assert [len(node.state.nodes) for node in world.nodes] == [3] * 3


def swap_behind_dns(world: World, one: Node, other: Node, meanwhile: str = "wait 0") -> None:
    """Restart two members at each other's address, while their names keep the old ones."""
    names = dict(world.network.names)
    perform(world, f"swap-addresses {one} {other}; {meanwhile}; wait 10")
    world.network.names |= names
    perform(world, f"start {one} {other}; wait 1500")


@pytest.mark.ci
def test_stale_dns_records_of_swapped_members_make_shrink_wait_until_they_expire() -> None:
    world = formed(8, 1)
    one, other, *_ = [node for node in world.nodes if not node.is_master]
    swap_behind_dns(world, one, other)

    assert world.cli.call("shrink", contact(world.nodes[0]), one.name, "--replicas", "0") == 1
    assert world.cli.has_printed("wait until the old DNS records expire")

    world.network.names |= {one.name: one.ip, other.name: other.ip}
    perform(world, "wait 1500")
    assert world.cli.call("shrink", contact(world.nodes[0]), one.name, "--replicas", "0") == 0
    assert (len(one.state.nodes), len(other.state.nodes)) == (1, 7)


@pytest.mark.ci
@pytest.mark.parametrize("has_waited", [False, True])
@pytest.mark.release(except_for=["True"])
def test_shrink_takes_only_the_id_of_a_replacement_node_that_stale_dns_records_may_have_named(
    monkeypatch: pytest.MonkeyPatch, has_waited: bool
) -> None:
    if has_waited:
        monkeypatch.setattr(reconciler, "PATIENCE_MS", 500)
    else:
        monkeypatch.setattr(SimulatedNetwork, "host_name", lambda _self: "unlisted")
    world = formed(8, 1)
    one, other, *_ = [node for node in world.nodes if not node.is_master]
    swap_behind_dns(world, one, other, f"erase {one} {other}")
    perform(world, "wait 2500")

    assert world.cli.call("shrink", contact(world.nodes[0]), one.name, "--replicas", "0") == 1
    assert world.cli.has_printed("Or name the node by its id")

    assert world.cli.call("shrink", contact(world.nodes[0]), one.node_id, "--replicas", "0") == 0
    assert (len(one.state.nodes), len(other.state.nodes)) == (1, 7)
