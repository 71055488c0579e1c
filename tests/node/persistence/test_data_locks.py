"""Two nodes of a cluster never write the same data file."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.errors import ConfigError
from cluster.node.persistence.data_locks import DataLocks
from cluster.settings import Settings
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
