"""Tests of a shutdown that waits. Those of the command SHUTDOWN are in tests/commands/test_server.py."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from cluster.base import clock
from cluster.node.execution import scripts
from cluster.node.process.shutdown import ShutdownOptions
from cluster.sentinel import hello_message
from tests.support.sessions import HarnessClient, ServerHarness


@pytest.mark.parametrize("is_loading", [False, True])
def test_no_final_snapshot_is_saved_if_a_load_has_begun_during_the_wait(
    bench: ServerHarness, monkeypatch: pytest.MonkeyPatch, is_loading: bool
) -> None:
    """It would replace the received file by a part of its data."""
    server, save = bench.server, Mock(return_value=True)
    monkeypatch.setattr(server.saving, "save", save)
    monkeypatch.setattr(server.stopping, "_must_wait", Mock(side_effect=[True, False]))
    assert not server.stopping.begin(ShutdownOptions(save=True))
    if is_loading:
        server.loader.begin_loading(0)

    server.stopping.check()

    assert server.exit_requested.is_set() and save.called is not is_loading


FINITE = "for i = 1, 3000000 do end return 1"


@pytest.mark.slow
@pytest.mark.parametrize("by_signal", [False, True])
def test_a_long_script_that_starts_during_the_wait_is_killed_unless_it_has_written(
    bench: ServerHarness, monkeypatch: pytest.MonkeyPatch, by_signal: bool
) -> None:
    stopping, client = bench.server.stopping, bench.connect()
    monkeypatch.setattr(scripts, "SHUTDOWN_SCRIPT_MS", 0)
    monkeypatch.setattr(stopping, "_must_wait", lambda: True)
    if by_signal:
        stopping.signal("SIGTERM")
    else:
        stopping.begin(ShutdownOptions())

    assert b"Script killed" in client.ask("EVAL", FINITE, "0")
    assert client.ask("EVAL", f"redis.call('SET', 'k', 'v') {FINITE}", "0") == b":1\r\n"
    assert stopping.abort()
    assert client.ask("EVAL", FINITE, "0") == b":1\r\n"


@pytest.mark.slow
def test_a_script_that_has_started_before_the_signal_runs_to_its_end(
    bench: ServerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scripts, "SHUTDOWN_SCRIPT_MS", 0)
    bench.server.stopping.requested_ms = clock.monotonic_ms() + 3_600_000

    assert bench.connect().ask("EVAL", FINITE, "0") == b":1\r\n"


@pytest.fixture
def stopping_client(bench: ServerHarness, monkeypatch: pytest.MonkeyPatch) -> HarnessClient:
    """Return a client of a node that has got SIGTERM, and gives scripts no time."""
    monkeypatch.setattr(scripts, "SHUTDOWN_SCRIPT_MS", 0)
    monkeypatch.setattr(bench.server.stopping, "_must_wait", lambda: True)
    bench.server.stopping.signal("SIGTERM")
    return bench.connect()


def test_a_shutdown_does_not_cut_a_transaction_in_half(stopping_client: HarnessClient) -> None:
    stopping_client.ask("MULTI")
    stopping_client.ask("DECR", "from")
    stopping_client.ask("EVAL", "for i = 1, 3000000 do end return redis.call('INCR', 'to')", "0")

    assert stopping_client.ask("EXEC") == b"*2\r\n:-1\r\n:1\r\n"


def test_a_shutdown_does_not_kill_a_script_that_has_published(stopping_client: HarnessClient) -> None:
    assert stopping_client.ask("EVAL", f"redis.call('PUBLISH', 'c', 'm') {FINITE}", "0") == b":1\r\n"


def test_scripts_have_no_time_limit_until_cluster_stop_wait_expires(
    bench: ServerHarness, stopping_client: HarnessClient
) -> None:
    bench.server.stopping.serves_until_ms = clock.monotonic_ms() + 300_000
    assert stopping_client.ask("EVAL", FINITE, "0") == b":1\r\n"

    bench.server.stopping.serves_until_ms = clock.monotonic_ms()
    assert b"Script killed" in stopping_client.ask("EVAL", FINITE, "0")


@pytest.mark.parametrize("has_sentinel", [False, True])
def test_nosave_publishes_its_notice_only_if_a_sentinel_listens(
    bench: ServerHarness, monkeypatch: pytest.MonkeyPatch, has_sentinel: bool
) -> None:
    monkeypatch.setattr(type(bench.server.stopping), "_keeps_role", lambda _stopping: True)
    application = bench.connect()
    application.ask("PSUBSCRIBE", "*")
    if has_sentinel:
        bench.connect().ask("SUBSCRIBE", hello_message.CHANNEL)

    bench.connect().ask("SHUTDOWN", "NOSAVE")

    assert (hello_message.ROLLBACK_NOTICE in application.read()) is has_sentinel
