"""Two nodes of a cluster never write the same data file."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.base.errors import ConfigError
from cluster.base.settings import Settings
from cluster.node.persistence.data_locks import DataLocks
from cluster.node.replication.snapshot_receiver import TemporaryFile
from cluster.simulation.machines.node import DIR
from cluster.simulation.world import World
from tests.store.persistence.rdb_samples import rdb
from tests.support.servers import OurNode, StartFailure
from tests.support.wire import ReplyError

CACHE: dict[str, Any] = {"save": []}
AOF: dict[str, Any] = {"appendonly": True}
Start = Callable[[dict[str, Any]], DataLocks]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    started: list[DataLocks] = []

    def start_node(changes: dict[str, Any]) -> DataLocks:
        started.append(DataLocks(Settings(**{"cluster_enabled": True, "dir": str(tmp_path)} | changes)))
        started[-1].update()
        return started[-1]

    yield start_node
    for locks in started:
        locks.release()


@pytest.mark.parametrize(
    ("first", "second", "directive"),
    [
        ({}, {}, "dbfilename"),
        ({}, CACHE, "dbfilename"),
        (CACHE, {}, "dbfilename"),
        (AOF, {}, "dbfilename"),
        (AOF, AOF | {"dbfilename": "other.rdb"}, "appendfilename"),
    ],
)
def test_data_file_of_a_running_node_is_refused_to_another_until_it_stops(
    start: Start, first: dict[str, Any], second: dict[str, Any], directive: str
) -> None:
    running = start(first)
    with pytest.raises(ConfigError, match=f"its own dir or {directive}"):
        start(second)
    running.release()
    start(second)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (CACHE, CACHE),
        ({}, {"dbfilename": "other.rdb"}),
        (AOF, AOF | {"appendfilename": "other.aof"}),
        (AOF, AOF | {"appenddirname": "other"}),
        ({"cluster_enabled": False}, {"cluster_enabled": False}),
        ({"dir": "/dev/null/unwritable"}, {"dir": "/dev/null/unwritable"}),
    ],
)
def test_nodes_start_in_one_directory_if_none_restarts_from_a_file_that_another_writes(
    start: Start, first: dict[str, Any], second: dict[str, Any]
) -> None:
    start(first)
    start(second)


def test_requested_snapshot_of_a_node_without_persistence_needs_a_file_of_its_own(start: Start) -> None:
    first, second = start(CACHE), start(CACHE)
    for locks in (first, second):
        with pytest.raises(ConfigError, match="its own dir or dbfilename"):
            locks.claim_snapshot()
    second.release()
    first.claim_snapshot()
    first.update()
    with pytest.raises(ConfigError):
        start(CACHE)


@pytest.mark.ci
def test_node_neither_saves_over_the_snapshot_of_a_neighbour_nor_begins_its_aof_with_it(tmp_path: Path) -> None:
    with OurNode(cluster=True, dir=str(tmp_path), appendonly="yes") as first:
        first.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        first.call("DEBUG", "POPULATE", 3)
        first.call("SAVE")
        names = {"cluster_config_file": "2.conf", "appendfilename": "2.aof"}
        with OurNode(cluster=True, dir=str(tmp_path), appendonly="yes", save="", **names) as second:
            assert second.call("DBSIZE") == 0
            second.call("CONFIG", "SET", "appendonly", "no")
            for request in ("SAVE", "BGSAVE"):
                with pytest.raises(ReplyError, match="already used by another node"):
                    second.call(request)
            with pytest.raises(ReplyError, match="Errors trying to SHUTDOWN"):
                second.call("SHUTDOWN", "SAVE")


@pytest.mark.ci
def test_replica_loads_the_snapshot_that_it_has_received_although_a_neighbour_takes_its_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World(1, save="", repl_diskless_sync_delay=0)
    world.start_servers(2)
    master, replica = world.nodes
    rename_to = TemporaryFile.rename_to

    def rename_before_a_neighbour(file: TemporaryFile, name: str) -> None:
        rename_to(file, name)
        path = f"{DIR}/{name}"
        replica.disk.write(path, None)
        replica.disk.write(path, rdb(b""))

    replica.kill()
    replica.disk.write(f"{DIR}/dump.rdb", None)
    master.command("SET", "order", "paid")
    monkeypatch.setattr(TemporaryFile, "rename_to", rename_before_a_neighbour)
    replica.start()
    world.run(4000)
    assert replica.command("GET", "order") == b"paid"


@pytest.mark.ci
def test_shared_dump_rdb_is_refused_at_startup_and_by_config_set(tmp_path: Path) -> None:
    with OurNode(cluster=True, dir=str(tmp_path), save="3600 1"):
        second = OurNode(cluster=True, dir=str(tmp_path), cluster_config_file="2.conf", enable_protected_configs="yes")
        with pytest.raises(StartFailure):
            second.start()
        assert "Give each node its own dir or dbfilename" in second.log_text()
        second.directives["dbfilename"] = "2.rdb"
        with second, pytest.raises(ReplyError, match="already used by another node"):
            second.call("CONFIG", "SET", "dbfilename", "dump.rdb")
