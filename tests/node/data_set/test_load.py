"""A shutdown during a load leaves the old data or the new, and never a part of either."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from cluster.node.data_set.load import Load
from cluster.simulation.machines.node import Configuration, Node
from tests.node.data_set.safety.harness import Scene
from tests.support.sessions import ServerHarness

pytestmark = pytest.mark.ci

OLD, NEW = 20, 50
"""The numbers of keys before and after the load."""
STOPS: dict[str, Callable[[Node], object]] = {
    "SIGTERM": Node.shut_down,
    "SHUTDOWN SAVE": lambda node: node.request([["SHUTDOWN", "SAVE"]], lambda _replies: None),
}
SLOW: Configuration = {"key_load_delay": 20_000}


@pytest.mark.parametrize("way", ["file", "socket"])
def test_load_that_runs_on_after_a_shutdown_request_has_every_key(way: str, tmp_path: Path) -> None:
    """Its task can run once more before it is cancelled, and its caller then installs what it has loaded."""
    path = tmp_path / "dump.rdb"
    path.write_bytes(b"REDIS0010%b\xff%b" % (b"".join(b"\0\4%04d\1v" % key for key in range(5000)), bytes(8)))
    with ServerHarness() as bench, path.open("rb") as file:
        server = bench.server
        load = Load.of_file(server, file, server.loader.sink(server.keyspace), server.loader.policy(), lambda: None)
        server.exit_requested.set()

        trio.run(lambda: load.read(file) if way == "file" else load.feed(file.read()))

        assert len(server.keyspace.databases[0]) == 5000


def stop_during_load(scene: Scene, node: Node, stop: str) -> None:
    node.directives |= SLOW
    node.start()
    scene.until(lambda: node.is_loading and OLD < node.server.loader.last_load.keys_loaded < NEW)
    STOPS[stop](node)
    scene.until(lambda: not node.is_running)
    assert node.server.loader.last_load.keys_loaded < NEW


def keys_in_files(scene: Scene, node: Node) -> int:
    """Start a node alone, and count its keys."""
    for other in scene.shard:
        if other.is_running:
            other.kill()
    node.directives["key_load_delay"] = 0
    node.start()
    scene.until(lambda: node.is_ready)
    return node.key_count


@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize("files", ["snapshot", "aof"])
@pytest.mark.parametrize(("diskless", "count"), [("disabled", NEW), ("swapdb", OLD)])
def test_shutdown_during_a_full_sync_installs_no_part_of_the_data(
    diskless: str, count: int, files: str, stop: str
) -> None:
    """With an AOF, the received snapshot counts only once a new AOF has its data."""
    scene = Scene.of_replication(files, repl_diskless_load=diskless)
    master, replica = scene.shard
    scene.stop(replica)
    scene.fill("new", NEW - OLD)
    master.command("DEBUG", "CHANGE-REPL-ID")

    stop_during_load(scene, replica, stop)

    assert keys_in_files(scene, replica) == (OLD if files == "aof" else count)


@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize("files", ["snapshot", "aof"])
def test_shutdown_during_a_refill_leaves_the_files_of_the_master(files: str, stop: str) -> None:
    scene = Scene.of_replication(files, appendfsync="no")
    master = scene.shard[0]
    master.command("SAVE" if files == "snapshot" else "BGREWRITEAOF")
    scene.world.run(1000)
    saved = master.disk.files(master.settings.dir)
    scene.fill("new", NEW - OLD)
    master.kill()
    master.disk.replace_files(master.settings.dir, saved)

    stop_during_load(scene, master, stop)

    assert keys_in_files(scene, master) == OLD


@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize("turns_aof_on", [False, True])
def test_shutdown_during_the_load_of_a_start_leaves_the_snapshot(turns_aof_on: bool, stop: str) -> None:
    scene = Scene.of_replication("snapshot", servers=1)
    (master,) = scene.shard
    scene.fill("new", NEW - OLD)
    scene.stop(master)
    master.directives["appendonly"] = turns_aof_on

    stop_during_load(scene, master, stop)

    assert keys_in_files(scene, master) == NEW
