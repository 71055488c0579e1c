"""Graceful shutdowns of nodes with ``cluster-members``, and the wait of ``cluster-stop-wait`` before them."""

from __future__ import annotations

import signal

import pytest

from cluster.simulation.script import perform
from tests.support.simulated_members import (
    formed,
)


@pytest.mark.slow
@pytest.mark.parametrize("order", ["SIGINT", "NOW", "ABORT"])
def test_an_operator_ends_the_wait_before_a_stop(order: str) -> None:
    world = formed(3, 2, cluster_stop_wait=60)
    node = world.nodes[0]
    perform(world, "kill node2; terminate node0; expect-log node0 'Delaying the shutdown' 2000")
    stopping = node.server.stopping
    assert stopping.serves_until_ms - 60_000 == stopping.requested_ms

    if order == "SIGINT":
        node.process.send_signal(signal.SIGINT)
        node.process.run_now()
    else:
        node.try_command("SHUTDOWN", order)
    world.run(500)

    assert node.has_logged("ready to exit") == (order != "ABORT") and not stopping.serves_until_ms
    assert not world.nodes[1].state.nodes[node.node_id].waits_to_stop


@pytest.mark.slow
def test_by_default_the_last_copy_serves_on_in_spite_of_a_second_sigterm_and_ends_within_ten_seconds() -> None:
    world = formed(3, 2)

    perform(world, "stop node2; terminate node0; wait 2000; terminate node0; wait 4500; expect node0 serving")

    perform(world, "expect node0 not-running 1000")
    assert world.nodes[0].process.exit_code == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "waits"), [("appendonly no", False), ("cluster-stop-wait 0", False), ("appendonly yes", True)]
)
def test_the_last_copy_begins_its_stop_without_an_append_only_file_or_without_a_wait(setting: str, waits: bool) -> None:
    world = formed(6, 1)
    perform(world, f"stop replicas-of-node0; wait 100; send node0 CONFIG SET {setting}; terminate node0")
    assert world.nodes[0].has_logged("User requested shutdown") != waits


@pytest.mark.slow
@pytest.mark.parametrize(("count", "replicas"), [(3, 2), (6, 1)])
@pytest.mark.parametrize("gap_ms", [0, 30])
def test_by_default_all_nodes_stop_just_after_the_last_signal(count: int, replicas: int, gap_ms: int) -> None:
    world = formed(count, replicas)

    for node in world.nodes:
        perform(world, f"wait {gap_ms}; terminate {node}")

    perform(world, "expect nodes not-running 200")


@pytest.mark.slow
def test_the_peers_of_a_stopping_node_keep_its_hostname_and_zone() -> None:
    world = formed(6, 1, cluster_announce_hostname="db.example", availability_zone="north")
    master, *_, replica = sorted(world.nodes, key=lambda node: node.state.myself.is_replica)
    seen = master.state.nodes[replica.node_id]

    perform(world, f"stop {replica.name}; wait 100")

    assert (seen.is_stopping, seen.hostname, seen.profile.availability_zone) == (True, "db.example", "north")
