"""Which changed files of a replaced master are a backup, on simulated nodes."""

from __future__ import annotations

import pytest

from checks.fault_matrix.world import BareWorld
from cluster.simulation import convergence
from cluster.simulation.checkers.syncs import LOG_DIRECTORY
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.story import perform

pytestmark = pytest.mark.ci

KEY = tag_of(0).decode()
SNAPSHOT = f"{DIR}/dump.rdb"
ABOUT_FILES = "My data files"


def start(*, appendonly: bool) -> tuple[BareWorld, Node, Node]:
    """Return a cluster whose key is ``first``, the master of that key, and its replica."""
    world = BareWorld(1, cluster_node_timeout=15_000, appendonly=appendonly, repl_ping_replica_period=3600)
    perform(world, f"cluster 2 1 1; send node0 SET {KEY} first; wait 500")
    return world, world.nodes[0], world.nodes[3]


def value_after_return(world: BareWorld) -> object:
    perform(world, f"send node3 SET {KEY} last; start node0; wait 500")
    world.run_while(lambda: convergence.why_not_converged(world))
    return next(node for node in world.nodes if node.claims(0)).command("GET", KEY)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_snapshot_that_reaches_the_promotion_is_no_backup(end: str) -> None:
    world, former, successor = start(appendonly=False)
    successor.command("SAVE")
    perform(world, f"{end} node0; expect node3 serving 1500")
    former.disk.write(SNAPSHOT, successor.disk.read(SNAPSHOT))

    assert value_after_return(world) == b"last"
    assert former.has_logged(f"{ABOUT_FILES} are no backup")


def test_a_node_recognises_its_own_aof_without_asking_the_successor() -> None:
    world, former, _ = start(appendonly=True)
    perform(world, "stop node0; wait 300")

    assert value_after_return(world) == b"last"
    assert not former.has_logged(ABOUT_FILES)


def test_a_copy_of_the_successors_aof_is_no_backup() -> None:
    world, former, successor = start(appendonly=True)
    perform(world, "stop node0; wait 300")
    former.disk.replace_files(LOG_DIRECTORY, successor.disk.files(LOG_DIRECTORY))

    assert value_after_return(world) == b"last"


@pytest.mark.parametrize(("has_synced", "value"), [(True, b"last"), (False, b"first")])
def test_a_new_snapshot_tells_the_offset_of_an_aof_of_redis(has_synced: bool, value: bytes) -> None:
    world, former, successor = start(appendonly=True)
    perform(world, "stop node0 SAVE; wait 300; send node3 SAVE")
    files = {name: data for name, data in successor.disk.files(LOG_DIRECTORY).items() if not name.endswith(".origin")}
    former.disk.replace_files(LOG_DIRECTORY, files)
    if has_synced:
        former.disk.write(SNAPSHOT, successor.disk.read(SNAPSHOT))

    assert value_after_return(world) == value


def test_an_edited_aof_is_a_backup_although_its_recorded_offset_is_current() -> None:
    world, former, _ = start(appendonly=True)
    perform(world, "stop node0")
    files = former.disk.files(LOG_DIRECTORY)
    former.disk.replace_files(LOG_DIRECTORY, {name: data.replace(b"first", b"fixed") for name, data in files.items()})

    assert value_after_return(world) == b"fixed"
