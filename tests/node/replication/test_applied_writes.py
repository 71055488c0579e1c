"""A replica applies writes without the checks, and nobody can tell: it behaves like one that makes every check."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.commands.management.server import reset_statistics
from cluster.node.replication.master_stream import MasterStream
from tests.support.fake_clock import FakeClock
from tests.support.sessions import ServerHarness
from tests.support.wire import encode

_COMMANDS = st.sampled_from([
    "SET a 1", "set b x PXAT 99999999999999", "INCR a", "INCR b", "PEXPIREAT a 99999999999999", "HSET h f v",
    "DEL a h", "RPUSH l 1 2", "LPOP l", "Incr a", "XGROUP CREATE x g 0 MKSTREAM", "SELECT 1", "SELECT 0", "PUBLISH c m",
    "PING", "NOSUCH", "HSET a f",
])  # fmt: skip
_UNITS = _COMMANDS.map(lambda one: [one]) | st.lists(_COMMANDS, max_size=4).map(lambda some: ["MULTI", *some, "EXEC"])
_LISTENERS = {
    "monitor": ["MONITOR"],
    "events": ["PSUBSCRIBE *"],
    "tracking": ["HELLO 3", "CLIENT TRACKING ON", "GET a"],
    "broadcast": ["HELLO 3", "CLIENT TRACKING ON BCAST"],
    "blocked": ["BLPOP l 0"],
}


def _new_stream(bench: ServerHarness) -> tuple[Any, MasterStream]:
    master = bench.connect("10.0.0.1:1")
    master.session.is_master_link = True
    master.session.user = bench.server.acl.superuser
    return master, MasterStream(bench.server, master.session)


def _apply(stream: MasterStream, data: bytes) -> None:
    stream.receive(data)
    while stream.apply_slice():
        pass


def _encoded(commands: list[str]) -> bytes:
    return b"".join(encode(*command.split()) for command in commands)


@pytest.fixture(scope="module")
def benches() -> Iterator[list[ServerHarness]]:
    with ServerHarness() as quick, ServerHarness() as careful:
        for bench in (quick, careful):
            bench.connect().ask("CONFIG", "SET", "notify-keyspace-events", "KEA")
        yield [quick, careful]


def _observe(bench: ServerHarness, is_careful: bool, listener: str, parts: list[bytes]) -> dict[str, object]:
    server = bench.server
    for each in server.keyspace.databases:
        each.clear()
    server.replication.state.failed_command = b""
    server.conditions.refresh()
    client = bench.connect()
    for request in _LISTENERS[listener]:
        client.ask(*request.split())
    master, stream = _new_stream(bench)
    reset_statistics(server)
    units: list[object] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(server.conditions, "is_ordinary", not is_careful)
        patch.setattr(server.conditions, "applies_writes", not is_careful)
        patch.setattr(server.keyspace, "collects_effects", True)
        patch.setattr(server.event_loop, "replicate", units.append)
        patch.setattr(server.event_loop, "replicate_requests", lambda each, _encoded: units.extend([e] for e in each))
        for part in parts:
            _apply(stream, part)
    bench.run()
    seen = {
        "heard": re.sub(rb"\+\d+\.\d+ ", b"+", client.read()),
        "data": server.keyspace.digest(),
        "units": units,
        "calls": {row.name: (row.calls, row.failed_calls, row.rejected_calls) for row in server.commands.used_rows()},
        "histograms": {row.name: sum(row.latencies) for row in server.commands.used_rows()},
        "errors": (dict(server.statistics.errors_by_code), server.statistics.internal_errors),
        "failed command": server.replication.state.failed_command,
        "last command": master.session.last_command,
    }
    master.session.is_master_link = False
    for each in (master, client):
        each.close()
    bench.run()
    return seen


@pytest.mark.slow
@given(units=st.lists(_UNITS, max_size=6), listener=st.sampled_from(sorted(_LISTENERS)), cut=st.integers(0, 400))
@example(units=[["SET a 1"], ["MULTI", "HSET h f v", "DEL a h", "EXEC"], ["INCR a"]], listener="monitor", cut=0)
@example(units=[["MULTI", "RPUSH l 1 2", "LPOP l", "EXEC"], ["LPOP l"]], listener="blocked", cut=0)
@example(units=[["MULTI", "SET a 1", "HSET a f v", "INCR a", "EXEC"], ["HSET a f v"]], listener="tracking", cut=0)
def test_writes_without_checks_look_like_checked_ones(
    benches: list[ServerHarness], units: list[list[str]], listener: str, cut: int
) -> None:
    data = b"".join(map(_encoded, units))
    quick, careful = (_observe(bench, bench is benches[1], listener, [data[:cut], data[cut:]]) for bench in benches)

    assert quick == careful


def test_writes_and_their_transactions_pass_no_check(bench: ServerHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    _master, stream = _new_stream(bench)
    monkeypatch.setattr(bench.server.dispatcher, "run_requests", None)
    _apply(stream, _encoded(["SET a 1", "MULTI", *["INCR a"] * 200, "XGROUP CREATE x g 0 MKSTREAM", "EXEC"]))

    assert bench.server.keyspace.databases[0].peek(b"a") == 201


def test_exec_lasts_as_long_as_its_commands_and_their_time_stands_still(
    still_time: FakeClock, bench: ServerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows, times = bench.server.commands.by_name, []

    def slow(_client: object, _argv: list[bytes]) -> bytes:
        times.append(bench.server.keyspace.now_ms)
        still_time.pass_ms(3)
        return b"+OK\r\n"

    monkeypatch.setattr(rows[b"ltrim"], "handler", slow)
    _master, stream = _new_stream(bench)
    _apply(stream, _encoded(["MULTI", "LTRIM l 0 1", "INCR a", "LTRIM l 0 1", "EXEC"] * 2))

    assert [rows[name].usec for name in (b"multi", b"ltrim", b"incr", b"exec")] == [0, 12_000, 0, 12_000]
    assert [time - times[0] for time in times] == [0, 0, 6, 6]
