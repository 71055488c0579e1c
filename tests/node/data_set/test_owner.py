"""Every way to empty the data set tells the clients that depend on its keys."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from cluster.node.server import Server
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.scripting.functions import Collection
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.situations import calls_of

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


@pytest.mark.parametrize("eraser", [name for name in ERASERS if name != "SWAPDB"])
def test_tracking_client_is_told_if_the_data_set_is_erased(eraser: str, tmp_path: Path) -> None:
    with ServerHarness(dir=str(tmp_path), enable_debug_command="yes", save=()) as bench:
        tracker, client = bench.connect(), bench.connect()
        tracker.pipeline(["SAVE"], ["HELLO", 3], ["CLIENT", "TRACKING", "ON"])

        ERASERS[eraser](bench.server, client)

        assert b"invalidate\r\n_\r\n" in tracker.ask("PING")


@pytest.mark.parametrize("eraser", ["full sync", "full sync with swapdb"])
def test_full_sync_drops_the_function_libraries(bench: ServerHarness, client: HarnessClient, eraser: str) -> None:
    client.ask("FUNCTION", "LOAD", "#!lua name=old\nredis.register_function('f', function() end)")

    ERASERS[eraser](bench.server, client)

    assert client.ask("FUNCTION", "LIST") == b"*0\r\n"


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_swapdb_serves_the_blocked_clients_and_aborts_the_watchers_of_both_databases(
    bench: ServerHarness, order
) -> None:
    client, blocked, watcher = (bench.connect() for _ in range(3))
    client.pipeline(["SELECT", 1], ["RPUSH", "list", "x"])
    blocked.ask("BLPOP", "list", 0)
    watcher.ask("WATCH", "list")

    client.ask("SWAPDB", *order)

    assert b"x" in blocked.read() and watcher.pipeline(["MULTI"], ["EXEC"]) == b"+OK\r\n*-1\r\n"


RECORDS = ["own_files.tick", "history_tracker.tick", "refill.replicas.tick"]


@pytest.mark.parametrize(
    ("event", "steps"),
    [
        ("tick", [*RECORDS, "discarded_files.tick", "erase_guard.tick", "shutdown_snapshot.check"]),
        ("note_new_replica", RECORDS),
        ("before_following", ["history_tracker.leave_branch", "discarded_files.before_following"]),
        ("before_exit", ["shutdown_snapshot.check", "discarded_files.process_ends", "erase_guard.process_ends"]),
    ],
)
def test_event_of_the_data_set_reaches_each_record_that_depends_on_it(bench: ServerHarness, event: str, steps) -> None:
    calls = calls_of(bench.server.data, *steps)

    getattr(bench.server.data, event)()

    assert len(calls) == len(steps)


@pytest.mark.parametrize("keeps_ledger", [False, True])
def test_dropped_data_set_loses_its_indexes_and_its_ledger_of_slot_migrations(
    bench: ServerHarness, keeps_ledger
) -> None:
    calls = calls_of(bench.server, "loader.drop_indexes", "ledger_records.data_dropped")

    bench.server.data.empty(bench.server.keyspace.databases[1:])
    bench.server.data.drop(keeps_ledger=keeps_ledger)

    assert calls == [("drop_indexes",)] + [("data_dropped",)] * (not keeps_ledger)
