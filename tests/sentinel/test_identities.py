"""Servers and Sentinels that a Sentinel knows under two addresses."""

from __future__ import annotations

import pytest

from cluster.sentinel import directives
from cluster.simulation.machines.machine import Machine
from cluster.simulation.sentinel.world import MASTER, SENTINEL_PORT, SentinelWorld
from tests.sentinel.stories import LIMIT_MS, PORT, discovered, is_master, names, settle, started

ALIAS = "10.9.9.9"


def tell_of_alias(world: SentinelWorld, machine: Machine, port: int, directive: str, *rest: str) -> None:
    """Give a machine a second address, and all Sentinels a record of it."""
    world.network.hosts[ALIAS, port] = world.network.hosts[machine.ip, port]
    for sentinel in world.sentinels:
        directives.apply(sentinel.engine.ctx, [directive, MASTER, ALIAS, str(port), *rest])


@pytest.mark.parametrize("index", [0, 1], ids=["master", "replica"])
def test_a_server_with_two_addresses_is_known_once_and_keeps_its_role(index: int) -> None:
    world = discovered(started(nodes=2))
    tell_of_alias(world, world.nodes[index], PORT, "known-replica")

    world.run(25_000)

    assert is_master(world.nodes[0])
    for sentinel in world.sentinels:
        assert list(sentinel.master.replicas) == [f"{world.nodes[1].ip}:{PORT}"]
        assert names(sentinel).count("-dup-slave") == 1
        assert not any(ALIAS in line for line in sentinel.disk)


def test_a_promoted_replica_gets_no_order_to_follow_itself_under_an_address_that_answers_late() -> None:
    world = discovered(started(nodes=2, sentinels=1, quorum=1))
    (sentinel,), (master, replica) = world.sentinels, world.nodes
    orders: list[tuple[str, ...]] = []
    replica.intercept = lambda argv: orders.append(argv) if argv[0] == "SLAVEOF" else None
    master.kill()
    world.run_until(lambda: "+selected-slave" in names(sentinel), LIMIT_MS)
    world.network.delay_ms = (60, 60)
    tell_of_alias(world, replica, PORT, "known-replica")

    settle(world)
    world.run(15_000)

    assert orders == [("SLAVEOF", "NO", "ONE")]


@pytest.mark.parametrize("index", [0, 1], ids=["itself", "another"])
def test_a_sentinel_that_answers_for_two_records_has_one_vote(index: int) -> None:
    """The second record has the id of an earlier process."""
    world = discovered(started())
    tell_of_alias(world, world.sentinels[index], SENTINEL_PORT, "known-sentinel", "e" * 40)

    world.run(2000)

    assert world.is_discovered()
    assert "-dup-sentinel" in names(world.sentinels[0])
