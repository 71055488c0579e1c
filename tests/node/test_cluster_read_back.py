"""After migrations, failovers and resets, each node of a simulated cluster restarts with the same keys and slots."""

from __future__ import annotations

from random import Random

import pytest

from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import Configuration, Node
from tests.node.data_set.safety.harness import Scene
from tests.support.examples import examples
from tests.support.wire import encode

PERSISTENCE: tuple[tuple[str, Configuration], ...] = (
    ("aof", {}),
    ("aof", {"aof_use_rdb_preamble": False}),
    ("snapshot", {}),
)
DISABLED = ("flushall", "flushdb", "del", "unlink", "pexpireat")
TAGS = {0: "06S", 1: "Qi", 3300: "b"}
"""A hash tag for the two slots that migrate, and for one that stays."""


def operate(scene: Scene, operation: str, random: Random) -> None:
    world = scene.world
    for slot, tag in TAGS.items():
        (owner,) = (node for node in world.nodes if node.serves(slot))
        owner.command("SET", f"{{{tag}}}{operation}", random.randrange(100), "PX", random.choice((50, 10**8)))
        owner.command("INCR", f"{{{tag}}}count")
    match operation:
        case "atomic" | "key-by-key":
            move = ["--from", scene.master.node_id, "--to", world.nodes[1].node_id, "--slots", "1"]
            move += ["--key-by-key"] * (operation == "key-by-key")
            assert world.cli.call("reshard", contact(scene.master), *move) == 0, world.cli.lines
        case "failover":
            replica = replica_of(scene)
            replica.command("CLUSTER", "FAILOVER")
            scene.until(lambda: replica.serves(3300))
        case _:
            for node in random.sample(world.nodes, 3):
                node.try_command(*operation.split())
    world.run(500)
    scene.until(scene.is_in_sync)


def replica_of(scene: Scene) -> Node:
    return next(node for node in scene.shard if node is not scene.master)


def state(node: Node) -> object:
    database, cluster = node.server.keyspace.databases[0], node.server.cluster
    keys = {key: (encode(database.peek(key)), database.expire_at(key)) for key in node.command("KEYS", "*")}
    return keys, cluster.myself.node_id, cluster.myself.slot_count


@pytest.mark.slow
@pytest.mark.scaled
@pytest.mark.parametrize("seed", range(examples(3)))
def test_a_restart_after_cluster_operations_gives_the_same_keys_and_slots(seed: int) -> None:
    random = Random(seed)
    files, settings = PERSISTENCE[seed % len(PERSISTENCE)]
    scene = Scene.of_cluster(files, **settings)
    nodes = scene.world.nodes
    for operation in random.sample(("atomic", "key-by-key", "failover", "BGREWRITEAOF", "CONFIG REWRITE"), 5):
        operate(scene, operation, random)
    replica_of(scene).command("CLUSTER", "RESET", random.choice(("SOFT", "HARD")))
    scene.world.run(1200)
    before = [state(node) for node in nodes]
    for node in nodes:
        if files == "snapshot":
            node.command("SAVE")
        node.kill()

    for node, expected in zip(nodes, before, strict=True):  # One at a time, so that no peer repairs the data.
        node.arguments = [*node.arguments, *(word for name in DISABLED for word in ("--rename-command", name, ""))]
        node.start()
        scene.until(lambda node=node: node.has_started)
        assert state(node) == expected
        node.kill()
