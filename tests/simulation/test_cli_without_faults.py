"""The CLI on healthy nodes, with several new nodes, replicas, slots and databases at once.

Each command must succeed at its first attempt, and before any of its own retries is due.
"""

from __future__ import annotations

import pytest

from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.world import World
from tests.support.replay import State, complete_state
from tests.support.simulated_clusters import given_cluster

pytestmark = pytest.mark.ci

RETRY_MS = 10_000
"""The time after which the CLI repeats CLUSTER MEET."""
SLOTS = (10, 11, 12)
DATABASES = (3, 1, 0)
NAMES = (b"key", b"KEY", b"\xff \r\n")


def run(world: World, *words: str | int, status: int = 0) -> None:
    world.cli.start(*words)
    assert world.cli.wait(RETRY_MS) == status, world.cli.lines


def new_nodes(world: World, count: int) -> list[Node]:
    nodes = [world.add_node() for _ in range(count)]
    world.run_until(lambda: all(node.is_ready for node in nodes))
    return nodes


def filled_cluster(masters: int, replicas_each: int) -> tuple[World, State]:
    """Return a cluster whose first master has all keys, and those keys."""
    world = given_cluster(masters, replicas_each, appendonly=False, cluster_databases=4)
    first = world.nodes[0]
    for database in DATABASES:
        first.command("SELECT", database)
        for key in (tag_of(slot) + name for slot in SLOTS for name in NAMES):
            first.command("RPUSH", key, database, key)
    return world, complete_state(first.server)


def assert_keys_on(world: World, holders: list[Node], keys: State) -> None:
    world.run(100)
    for node in world.nodes:
        assert complete_state(node.server) == (keys if node in holders else {}), node
    run(world, "check", contact(holders[0]))


@pytest.mark.release
def test_create_gives_every_master_its_replicas() -> None:
    world = World(1, appendonly=False)
    nodes = new_nodes(world, 9)

    run(world, "create", *map(contact, nodes), "--replicas", 2)

    masters = [node for node in nodes if node.is_master]
    assert [len(world.shard_of(master)) for master in masters] == [3, 3, 3]
    assert [master.state.myself.slot_bits.bit_count() for master in masters] == [5461, 5462, 5461]
    assert [master.state.myself.config_epoch for master in masters] == [1, 2, 3]


def test_meet_joins_all_nodes_and_replicate_gives_them_all_databases() -> None:
    world, keys = filled_cluster(1, 0)
    master, new = world.nodes[0], new_nodes(world, 2)

    run(world, "meet", contact(master), *map(contact, new))
    assert all(other.node_id in node.state.nodes for node in world.nodes for other in world.nodes)
    run(world, "replicate", contact(new[0]), master.node_id)
    run(world, "replicate", contact(new[1]), contact(master))

    world.converge()
    assert_keys_on(world, world.nodes, keys)


@pytest.mark.release
def test_hand_over_replaces_all_nodes_of_a_shard() -> None:
    world, keys = filled_cluster(1, 2)
    old, new = list(world.nodes), new_nodes(world, 3)

    run(world, "hand-over", contact(old[0]), *map(contact, new))

    for node in old:
        world.retire(node)
    assert all(set(node.state.nodes) == {other.node_id for other in new} for node in new)
    assert_keys_on(world, new, keys)


@pytest.mark.parametrize("method", ["", "--key-by-key --pipeline 2"])
def test_reshard_moves_all_databases_to_all_replicas(method: str) -> None:
    world, keys = filled_cluster(2, 2)
    source, target = world.nodes[:2]
    before = target.state.myself.slot_bits.bit_count()

    run(world, *f"reshard {contact(source)} --from all --to {target.node_id} --slots 13 {method}".split())

    assert target.state.myself.slot_bits.bit_count() == before + 13
    assert_keys_on(world, world.shard_of(target), keys)


def open_slots(source: Node, target: Node, moved: dict[int, tuple[bytes, ...]]) -> None:
    for slot in SLOTS:
        target.command("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id, wait_ms=100)
        source.command("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id, wait_ms=100)
        for database, names in moved.items():
            source.command("SELECT", database)
            keys = [tag_of(slot) + name for name in names]
            assert source.command("MIGRATE", target.ip, PORT, "", database, 500, "KEYS", *keys, wait_ms=500) == b"OK"


def test_fix_finishes_open_migrations_in_all_databases() -> None:
    world, keys = filled_cluster(2, 1)
    source, target = world.nodes[:2]
    open_slots(source, target, {1: NAMES[:1], 0: NAMES})
    run(world, "check", contact(source), status=1)

    run(world, "fix", contact(source))

    assert_keys_on(world, world.shard_of(target), keys)


@pytest.mark.parametrize("database", [0, 3])
def test_fix_counts_all_databases_when_it_gives_a_slot_to_the_master_with_most_keys(database: int) -> None:
    world, keys = filled_cluster(2, 0)
    most, few = world.nodes
    open_slots(most, few, {database: NAMES[:2]})
    for node in world.nodes:
        for slot in SLOTS:
            node.command("CLUSTER", "SETSLOT", slot, "STABLE")
        node.command("CLUSTER", "DELSLOTS", *SLOTS)

    run(world, "fix", contact(few))

    assert_keys_on(world, [most], keys)
