"""Tests that an unexpected exception in periodic work affects only the item that raised it."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cluster.base import clock
from cluster.gossip.wire.messages import MessageType
from cluster.node.cron import Cron
from cluster.store.keyspace.reclaim import LARGE, Reclaimer
from tests.store.replication.fakes import World, session_of
from tests.support.engines import TIMEOUT_MS, EngineHarness, receivers
from tests.support.fake_clock import FakeClock
from tests.support.sessions import ServerHarness


class Reports:
    """A fake log of a node."""

    def __init__(self) -> None:
        self.exceptions: list[BaseException | None] = []

    def __call__(self) -> None:
        self.exceptions.append(sys.exception())


@pytest.fixture
def bench_settings(tmp_path: Path) -> dict[str, str]:
    return {"logfile": str(tmp_path / "log")}


def _log_text(bench: ServerHarness) -> str:
    path = Path(bench.server.settings.logfile)
    return path.read_text() if path.exists() else ""


def _failing_for(item: object, action: Callable[..., Any]) -> Callable[..., Any]:
    """Return ``action`` with a ZeroDivisionError for one value of its first argument."""

    def act(first: object, *arguments: Any, **named: Any) -> Any:
        if first is item:
            raise ZeroDivisionError("no such thing")
        return action(first, *arguments, **named)

    return act


@pytest.mark.usefixtures("exceptions_in_bench")
def test_an_exception_that_comes_again_is_logged_once_with_its_traceback(
    bench: ServerHarness, still_time: FakeClock
) -> None:
    cron = Cron(bench.server)
    cron._jobs = [(100, lambda: 1 // 0)]  # type: ignore[list-item, return-value]
    cron._due_ms = [0]
    for _ in range(20):
        still_time.pass_ms(100)
        cron.run_due(clock.monotonic_ms())
    assert bench.server.statistics.internal_errors == 20
    assert _log_text(bench).count("ZeroDivisionError") == 1
    assert "base/test_unexpected_exceptions.py" in _log_text(bench)


@pytest.mark.usefixtures("exceptions_in_bench")
def test_one_idle_client_does_not_keep_the_others(
    bench: ServerHarness, still_time: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    clients = [bench.connect() for _ in range(4)]
    bench.server.settings.timeout = 10
    still_time.pass_ms(11_000)
    disconnect = _failing_for(clients[1].session, bench.server.reactor.disconnect)
    monkeypatch.setattr(bench.server.reactor, "disconnect", disconnect)
    bench.server.sessions.tick()
    for client in clients:
        client.read()
    assert [client.closed for client in clients] == [True, False, True, True]


def test_idle_clients_are_checked_in_batches(
    bench: ServerHarness, still_time: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.node.clients.sessions.CHECK_BATCH", 2)
    clients = [bench.connect() for _ in range(5)]
    bench.server.settings.timeout = 10
    still_time.pass_ms(11_000)
    bench.server.sessions.tick()
    bench.server.reactor.disconnect(clients[2].session)
    remaining = []
    for _ in range(4):
        remaining.append(len(bench.server.sessions.by_id))
        still_time.pass_ms(10)
        bench.server.timers.run_due(clock.monotonic_ms())
    assert remaining == [4, 2, 1, 0]  # The cron only lists the clients.


def test_a_container_that_cannot_be_freed_is_given_up() -> None:
    class Stubborn(list[int]):
        def pop(self, _index: Any = -1) -> int:
            raise ZeroDivisionError

    reclaimer, reports = Reclaimer(), Reports()
    reclaimer.report_exception = reports
    rest = deque(range(LARGE + 1))
    reclaimer.free_later(Stubborn([1, 2]), objects=1)
    reclaimer.free_later(rest, objects=1)
    while reclaimer.drain(1_000_000):
        pass
    assert not rest and len(reports.exceptions) == 1
    assert reclaimer.pending_objects == 0


def test_a_replica_that_raises_does_not_stop_the_cron_of_replication(monkeypatch: pytest.MonkeyPatch) -> None:
    reports = Reports()
    world = World(report_exception=reports)
    silent = [world.online_replica(port) for port in (7001, 7002, 7003)]
    cron = world.replication.feed_cron
    monkeypatch.setattr(cron, "_keep_alive_or_drop", _failing_for(silent[0], cron._keep_alive_or_drop))
    world.seconds(world.settings.repl_timeout + 2)
    assert [session_of(replica).closed for replica in silent] == [False, True, True]
    assert {type(exception) for exception in reports.exceptions} == {ZeroDivisionError}


def test_a_peer_that_raises_does_not_stop_the_tick(monkeypatch: pytest.MonkeyPatch) -> None:
    bench, reports = EngineHarness(), Reports()
    bench.engine.context.report_exception = reports
    peers = [bench.peer(letter) for letter in "abcd"]
    beats = bench.engine._gossip._heartbeats
    monkeypatch.setattr(beats, "_ping_or_suspect", _failing_for(peers[0], beats._ping_or_suspect))
    monkeypatch.setattr(beats, "_ping_random_node", lambda: None)
    effects = bench.ticks(TIMEOUT_MS // 2 + 100)
    assert receivers(effects, MessageType.PING) == set(peers[1:])
    assert reports.exceptions
