"""A promotion that a node or the CLI orders costs no data."""

from __future__ import annotations

import pytest

from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.script import perform
from cluster.simulation.world import World

pytestmark = pytest.mark.slow

KEYS = 20
SHRINK = "tool shrink at:node1 at:node0 --replicas 0 --yes"


def filled(shape: str = "2 1 1") -> World:
    """Return a cluster with save points, whose first shard has 400 kB that no snapshot contains. node3 is a replica."""
    world = World(0, appendonly=False, save="3600 1", maxmemory_policy="allkeys-lru", repl_backlog_size="16kb")
    perform(world, f"cluster {shape}")
    for index in range(KEYS):
        world.nodes[0].command("SET", tag_of(0) + b"%d" % index, bytes(20_000), wait_ms=100)
    world.nodes[0].command("SET", tag_of(0), "last-write", wait_ms=100)
    world.run(50)
    return world


def limit(world: World, nodes: str) -> None:
    perform(world, f"send {nodes} CONFIG SET maxmemory 400kb; wait 1100")


def has_saved(node: Node) -> bool:
    return b"last-write" in (node.disk.read(f"{DIR}/dump.rdb") or b"")


@pytest.mark.parametrize(
    "event",
    [
        "stop node0; start node0",
        "send node0 SAVE; kill node0; wait 900; start node0",
        "fill-disk node0; send node0 BGSAVE; wait 2500; repair-disk node0",
    ],
)
def test_a_replica_with_too_little_memory_is_not_promoted(event: str) -> None:
    world = filled()
    limit(world, "node3")

    perform(world, f"{event}; wait 500; expect node0 serving 4000")

    assert world.nodes[0].key_count == KEYS + 1


@pytest.mark.parametrize("small", [3, 4])
def test_the_replica_with_enough_memory_takes_over_and_saves(small: int) -> None:
    world = filled("3 1 1")
    limit(world, f"node{small}")

    perform(world, f"stop node0; expect node{7 - small} master 100; wait 300")

    assert has_saved(world.nodes[7 - small])


def test_a_full_cache_hands_over_to_a_replica_with_the_same_limit() -> None:
    world = filled()
    limit(world, "node0 node3")

    perform(world, "stop node0; expect node3 master 100")


def test_an_operators_failover_starts_no_snapshot() -> None:
    world = filled()

    perform(world, "send node3 CLUSTER FAILOVER; expect node3 master 1000; wait 300")

    assert not has_saved(world.nodes[3])


@pytest.mark.ci
def test_shrink_lets_the_successor_save_before_it_erases_the_master() -> None:
    world = filled()

    perform(world, SHRINK)

    assert world.nodes[3].is_master and has_saved(world.nodes[3])


@pytest.mark.ci
@pytest.mark.parametrize(
    ("obstacle", "reason"),
    [
        ("send node3 CONFIG SET maxmemory 400kb", "its maxmemory is"),
        ("send node3 CONFIG SET save ''", "has weaker persistence"),
        ("fill-disk node3", "cannot save its data"),
    ],
)
def test_shrink_promotes_no_replica_that_would_lose_data(obstacle: str, reason: str) -> None:
    world, lines = filled(), list[str]()
    world.on_trace = lines.append

    perform(world, f"{obstacle}; {SHRINK}; expect node0 serving")

    assert any(reason in line for line in lines)
