"""Every way to empty the data set tells the clients that depend on its keys."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from cluster.node.server import Server
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.scripting.functions import Collection
from tests.support.sessions import HarnessClient, ServerHarness

ERASERS: dict[str, Callable[[Server, HarnessClient], object]] = {
    "FLUSHALL": lambda _server, client: client.ask("FLUSHALL"),
    "FLUSHDB": lambda _server, client: client.ask("FLUSHDB"),
    "SWAPDB": lambda _server, client: client.ask("SWAPDB", 0, 1),
    "DEBUG RELOAD NOSAVE": lambda _server, client: client.ask("DEBUG", "RELOAD", "NOSAVE"),
    "full sync": lambda server, _client: server.data.drop(),
    "full sync with swapdb": lambda server, _client: server.data.swap_in(Keyspace(16).databases, Collection()),
}


@pytest.mark.parametrize("eraser", ERASERS)
def test_exec_is_aborted_if_the_data_set_with_its_watched_key_is_erased(eraser: str, tmp_path: Path) -> None:
    with ServerHarness(dir=str(tmp_path), enable_debug_command="yes", save=()) as bench:
        watcher, client = bench.connect(), bench.connect()
        assert client.pipeline(["SAVE"], ["SET", "k", "v"]) == b"+OK\r\n+OK\r\n"
        watcher.ask("WATCH", "k")

        ERASERS[eraser](bench.server, client)

        assert watcher.pipeline(["GET", "k"], ["MULTI"], ["EXEC"]) == b"$-1\r\n+OK\r\n*-1\r\n"
