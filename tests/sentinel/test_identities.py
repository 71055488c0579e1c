"""Servers and Sentinels that a Sentinel knows under two addresses."""

from __future__ import annotations

import functools

import pytest

from cluster.sentinel import directives
from cluster.simulation.machines.node import PORT
from cluster.simulation.machines.sentinel import MASTER, SENTINEL_PORT
from cluster.simulation.system.host import Host
from cluster.simulation.world import World
from tests.sentinel.scenarios import LIMIT_MS, SHORT_PERIODS, is_master, names, record_requests, settle, started

pytestmark = pytest.mark.ci

ALIAS = "10.9.9.9"


def tell_of_alias(world: World, machine: Host, port: int, directive: str, *rest: str) -> None:
    """Give a machine a second address, and all Sentinels a record of it."""
    world.network.hosts[ALIAS] = machine
    words = [directive, MASTER, ALIAS, str(port), *rest]
    for sentinel in world.sentinels:
        sentinel.inside(functools.partial(directives.apply, sentinel.sentinel_engine.ctx, words))


@pytest.mark.parametrize("index", [0, 1], ids=["master", "replica"])
def test_a_server_with_two_addresses_is_known_once_and_keeps_its_role(index: int) -> None:
    world = started(nodes=2, sentinels=1, **SHORT_PERIODS)
    tell_of_alias(world, world.nodes[index], PORT, "known-replica")

    world.run(4000)

    assert is_master(world.nodes[0])
    for sentinel in world.sentinels:
        assert list(sentinel.watched.replicas) == [f"{world.nodes[1].ip}:{PORT}"]
        assert names(sentinel).count("-dup-slave") == 1
        assert not any(ALIAS in line for line in sentinel.saved_lines())


def test_a_promoted_replica_gets_no_order_to_follow_itself_under_an_address_that_answers_late() -> None:
    world = started(nodes=2, sentinels=1, **SHORT_PERIODS)
    (sentinel,), (master, replica) = world.sentinels, world.nodes
    requests = record_requests(world, replica)
    world.network.delay_ms = (60, 60)
    master.kill()
    world.run_until(lambda: "+selected-slave" in names(sentinel), LIMIT_MS)
    tell_of_alias(world, replica, PORT, "known-replica")

    settle(world)
    world.run(4000)

    assert requests.count(b"SLAVEOF") == requests.count(b"SLAVEOF\r\n$2\r\nNO\r\n") == 1


@pytest.mark.parametrize("index", [0, 1], ids=["itself", "another"])
def test_a_sentinel_that_answers_for_two_records_has_one_vote(index: int) -> None:
    """The second record has the id of an earlier process."""
    world = started(nodes=1, sentinels=2)
    tell_of_alias(world, world.sentinels[index], SENTINEL_PORT, "known-sentinel", "e" * 40)

    world.run(500)

    assert [len(sentinel.watched.sentinels) for sentinel in world.sentinels] == [1, 1]
    assert "-dup-sentinel" in names(world.sentinels[0])
