"""Tests of loading snapshots, and of the child processes that write them."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
import trio

from cluster.node.persistence import snapshot_loader
from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.support.servers import OurNode
from tests.support.sessions import ServerHarness
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


def _score(pid: int) -> int:
    return int(Path(f"/proc/{pid}/oom_score_adj").read_text())


@pytest.mark.linux
@pytest.mark.parametrize(
    ("command", "announcement"),
    [
        ("BGSAVE", "Background saving started by pid "),
        ("SYNC", "Background RDB transfer started by pid "),
    ],
    ids=["to a file", "to a replica"],
)
def test_a_child_runs_where_it_shall_and_is_killed_before_its_parent(command: str, announcement: str) -> None:
    cpus = os.sched_getaffinity(0)
    with OurNode(
        arguments=["--server_cpulist", str(min(cpus)), "--bgsave_cpulist", f"{min(cpus)}-{max(cpus)}"],
        oom_score_adj="relative",
        oom_score_adj_values="0 0 100",
        repl_diskless_sync="yes",
        repl_diskless_sync_delay=0,
        rdb_key_save_delay=60_000_000,  # The child waits after a key for longer than the test takes.
    ) as node:
        node.call("MSET", "a", "1", "b", "2")
        with node.raw() as connection:
            connection.call("REPLCONF", "capa", "eof")
            connection.send(command)
            assert eventually(lambda: announcement in node.log_text())
            child = int(node.log_text().rpartition(announcement)[2].split()[0])
            assert eventually(lambda: _score(child) == min(_score(node.pid) + 100, 1000))
            assert eventually(lambda: os.sched_getaffinity(child) == cpus)
            assert eventually(lambda: os.sched_getaffinity(node.pid) == {min(cpus)})


@pytest.mark.linux
def test_a_child_is_killed_before_its_parent_without_oom_score_adj() -> None:
    with OurNode(rdb_key_save_delay=60_000_000) as node:
        node.call("MSET", "a", "1", "b", "2")
        node.call("BGSAVE")
        child = int(eventually(lambda: node.log_text().partition("saving started by pid ")[2]).split()[0])
        assert (_score(child), _score(node.pid)) == (1000, _score(os.getpid()))


@pytest.mark.parametrize(
    ("silent_bytes", "silent_cpu_s", "is_interrupted"),
    [(2 << 20, 3600.0, False), (1024, 3600.0, True), (2 << 20, 0.0, True)],
    ids=["short", "many bytes", "much CPU time"],
)
def test_no_client_notices_a_short_load(
    silent_bytes: int, silent_cpu_s: float, is_interrupted: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """redis-server serves no client before it has loaded loading-process-events-interval-bytes."""
    monkeypatch.setattr(snapshot_loader, "_SILENT_CPU_S", silent_cpu_s)
    monkeypatch.setattr("cluster.node.time_share.TimeShare.has_time", lambda _share: False)  # On any machine.
    with ServerHarness(dir=str(tmp_path), loading_process_events_interval_bytes=silent_bytes) as bench:
        server = bench.server
        client = bench.connect()
        for number in range(3000):
            client.ask("SET", f"key:{number}", "value")
        assert server.saving.save()
        for each in server.keyspace.databases:
            each.clear()
        turns_while_loading = 0

        async def watch() -> None:
            nonlocal turns_while_loading
            while True:
                turns_while_loading += server.loader.is_loading
                await trio.lowlevel.checkpoint()

        async def load() -> None:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(watch)
                assert await server.loader.load_at_start()
                nursery.cancel_scope.cancel()

        trio.run(load)
        assert (turns_while_loading > 0) == is_interrupted
        assert len(server.keyspace.databases[0]) == 3000


def _reload_during_bgsave(cluster: str) -> World:
    """Return a cluster in which node 0 has just saved a new value of "b", while its child saves the old one."""
    world = World(0, appendonly="no", cluster_node_timeout=15_000)
    perform(world, cluster)
    node = world.nodes[0]
    node.command("SET", "b", "old")
    perform(world, "slow-save node0 400; wait 50")
    node.command("SET", "b", "new")
    node.command("DEBUG", "RELOAD")
    assert node.server.saving.disk_snapshot_is_running()
    return world


@pytest.mark.ci
def test_a_save_point_follows_if_a_bgsave_replaces_the_newer_snapshot_of_debug_reload() -> None:
    world = _reload_during_bgsave("cluster 1")
    world.nodes[0].command("CONFIG", "SET", "save", "1 1")
    perform(world, "wait 4000; kill node0; start node0; expect node0 serving 5000")
    assert world.nodes[0].command("GET", "b") == b"new"


@pytest.mark.ci
def test_a_bgsave_that_replaces_the_newer_snapshot_of_debug_reload_is_not_taken_for_a_backup() -> None:
    world = _reload_during_bgsave("cluster 2 1 1")
    perform(world, "wait 1000; kill node0; expect node3 serving 5000; start node0; wait 6000")
    assert world.nodes[3].master.command("GET", "b") == b"new"
