"""What the source of a key-by-key migration does to keep keys from being lost or revived."""

from __future__ import annotations

import pytest

from cluster.errors import CommandError
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.world import World
from tests.support.simulated_clusters import given_cluster

pytestmark = pytest.mark.ci

SLOT = 10
KEY = tag_of(SLOT) + b"key"


def open_slot(database: int = 0) -> tuple[World, Node, Node]:
    world = given_cluster(2, 0, appendonly=False, cluster_databases=2, cluster_node_timeout=15000)
    source, target = world.nodes
    source.command("SET", KEY, "old")
    if database:
        source.command("MOVE", KEY, database)
    target.command("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.node_id, wait_ms=100)
    source.command("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.node_id, wait_ms=100)
    return world, source, target


def fix(world: World, node: Node) -> None:
    world.cli.start("fix", contact(node), "--yes")
    assert world.cli.wait(10_000) == 0, world.cli.lines


@pytest.mark.parametrize("in_script", [False, True])
def test_key_deleted_after_a_migrate_timeout_does_not_return_from_the_target(in_script: bool) -> None:
    world, source, target = open_slot()
    migrate = ("MIGRATE", target.ip, PORT, KEY, 0, 100)
    script = ("EVAL", "return redis.call(unpack(ARGV))", 1, KEY) if in_script else ()
    target.stop()
    with pytest.raises(CommandError, match="IOERR"):
        source.command(*script, *migrate, wait_ms=500)
    target.resume()
    world.run_until(lambda: target.command("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 1)

    assert source.command("DEL", KEY) == 1

    assert source.command("GET", KEY) is None
    assert source.command("CLUSTER", "GETKEYSINSLOT", SLOT, 10) == [KEY]
    fix(world, source)
    assert target.serves(SLOT) and target.command("GET", KEY) is None


def test_getkeysinslot_stops_a_tool_that_would_migrate_only_database_0() -> None:
    world, source, target = open_slot(database=1)

    with pytest.raises(CommandError, match="has keys in database 1"):
        source.command("CLUSTER", "GETKEYSINSLOT", SLOT, 10)

    fix(world, source)
    target.command("SELECT", 1)
    assert target.command("GET", KEY) == b"old"
