"""Nodes with ``cluster-members`` join through proxies, which hide the addresses of callers."""

from __future__ import annotations

import pytest

from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import Node
from cluster.simulation.script import perform
from tests.support.simulated_members import (
    LIMIT_MS,
    WHOLE,
    formed,
    lose_disks,
    machines,
)


@pytest.mark.slow
def test_members_behind_proxies_name_each_other_by_their_own_addresses() -> None:
    world = machines(3, 2)
    perform(world, f"hide-callers; start nodes; {WHOLE}; wait 1000")
    master, addresses = world.nodes[0].master, {node.ip for node in world.nodes}

    for node in world.nodes:
        assert {peer.ip for peer in node.state.nodes.values()} == addresses
        assert not node.has_logged("Address updated")
    assert {row[0].decode() for row in master.command("ROLE")[2]} == addresses - {master.ip}


@pytest.mark.slow
@pytest.mark.parametrize("proxy", ["", "node0"])
def test_newcomers_join_through_a_proxy_while_the_members_have_the_shorter_list(proxy: str) -> None:
    world = formed(3, 2)

    perform(world, f"hide-callers {proxy}; list-members 6 2; start nodes; {WHOLE}")

    assert len(world.nodes[0].settings.cluster_members) == 3


@pytest.mark.slow
@pytest.mark.parametrize("command", ["check", "doctor"])
def test_cluster_forget_is_not_advised_for_a_node_that_is_joining_through_a_proxy(command: str) -> None:
    world = machines(3, 2, cluster_node_timeout=15_000)
    perform(world, f"hide-callers; start nodes; {WHOLE}")
    new = next(node for node in world.nodes if not node.is_master)
    lose_disks(new)

    def knowing_role_but_no_address() -> list[Node]:
        entries = {node: node.state.find(new.node_id) for node in world.nodes if new.has_started and node is not new}
        return [node for node, entry in entries.items() if entry and entry.is_replica and not entry.has_address]

    world.run_until(lambda: bool(knowing_role_but_no_address()), LIMIT_MS)
    perform(world, f"freeze {new}")  # Otherwise the verification of its address ends before the command.
    world.cli.call(command, contact(knowing_role_but_no_address()[0]))

    assert knowing_role_but_no_address()
    assert not world.cli.has_printed(f"CLUSTER FORGET {new.node_id}")


@pytest.mark.slow
def test_durable_writes_do_not_begin_without_a_replica_that_is_joining_through_a_proxy() -> None:
    """The replica would still be an ordinary one, which other masters could elect without the committed writes."""
    world = machines(3, 2)
    perform(world, "hide-callers; start nodes; expect-whole 5000")
    master = world.nodes[0].master
    replica = next(node for node in world.nodes if node is not master)
    former_id = replica.node_id
    perform(world, f"switch {master} no; wait 200")
    lose_disks(replica)
    world.run_until(lambda: former_id not in master.state.nodes and replica.replication.state.link_up, LIMIT_MS)

    perform(world, f"partition {replica}; switch {master} yes; wait 300")

    assert not master.is_durable
    perform(world, f"repair-network; switch-until-accepted {master} yes")
    assert replica.node_id in master.shard.shard_config.members
