"""Tests that used_memory follows what a server really allocates, with the tables in Python and with those in C."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from cluster.store.keyspace.lists import ListValue
from tests.store.persistence.kernel import with_kernel
from tests.support.costs import allocated_bytes, traced_memory
from tests.support.sessions import HarnessClient, ServerHarness

Requests = Callable[[int], list[tuple[Any, ...]]]


def text(number: int, size: int = 20) -> bytes:
    return b"t%0*d" % (size - 1, number)


def texts(number: int, count: int, size: int = 20) -> list[bytes]:
    return [text(number * count + place, size) for place in range(count)]


LOADS: dict[str, Requests] = {
    "strings": lambda n: [("SET", text(n), text(n, 400))],
    "strings that expire": lambda n: [("SETEX", text(n), 1000, text(n, 400))],
    "a string that grows": lambda n: [("APPEND", "k", text(n, 500))],
    "small hashes": lambda n: [("HSET", text(n), *texts(n, 12))],
    "hashes with one long text": lambda n: [("HSET", text(n), *texts(n, 12), "long", text(n, 9000))],
    "a large hash": lambda n: [("HSET", "k", *texts(n, 8))],
    "a large set": lambda n: [("SADD", "k", *texts(n, 4))],
    "sorted sets of long members": lambda n: [("ZADD", n % 20, n, text(n, 200))],
    "a list of short elements": lambda n: [("RPUSH", "k", *texts(n, 12)), ("LPOP", "k")],
    "a list of long elements": lambda n: [("LPUSH", "k", text(n, 1000)), ("LTRIM", "k", 0, 400)],
    "a trimmed stream": lambda n: [("XADD", "k", "MAXLEN", 300, "*", *texts(n, 4, 200))],
    "a stream with gaps": lambda n: [("XADD", "k", n + 1, "f", text(n, 3000)), ("XDEL", "k", n + 1 - n % 2 * (n // 2))],
    "small streams": lambda n: [("XADD", text(n), "*", *texts(n, 2))],
    "pending entries": lambda n: [
        ("XADD", "s", "*", *texts(n, 2)),
        ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">"),
    ],
}


@pytest.fixture(params=["Python", "C"])
def bench(request: pytest.FixtureRequest) -> Iterator[ServerHarness]:
    with (
        with_kernel() if request.param == "C" else contextlib.nullcontext(),
        ServerHarness(slowlog_log_slower_than=-1, latency_tracking=False) as bench,
    ):
        yield bench


@pytest.mark.parametrize("name", LOADS)
@pytest.mark.slow
def test_data_counts_as_much_as_it_takes(bench: ServerHarness, client: HarnessClient, name: str) -> None:
    used = bench.server.memory.used_bytes
    empty = used()
    client.ask("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")
    client.pipeline(*LOADS[name](0), ("RANDOMKEY",))  # The table in Python lists its keys from now on.
    before = used()
    with traced_memory() as allocated:
        for first in range(1, 600, 5):
            client.pipeline(*(request for number in range(first, first + 5) for request in LOADS[name](number)))
            used()
        assert 0.75 < (used() - before) / allocated() < 1.5  # The trace lacks the padding of small objects.
    client.ask("DEL", *(key for key, _value in bench.server.keyspace.databases[0].items()))
    assert 0 <= used() - empty < 3000


@pytest.mark.ci
def test_every_database_counts(bench: ServerHarness, client: HarnessClient) -> None:
    used = bench.server.memory.used_bytes
    empty = used()
    client.pipeline(("SELECT", 3), ("RPUSH", "k", bytes(100_000)))
    for request in (("PING",), ("MOVE", "k", 0), ("SWAPDB", 0, 5), ("SWAPDB", 5, 3), ("RENAME", "k", "other")):
        client.ask(*request)
        assert 100_000 < used() - empty < 102_000
    client.ask("FLUSHALL")
    assert used() == empty


@pytest.mark.ci
@pytest.mark.parametrize(
    "requests",
    [
        [("MULTI",), ("SET", "k", bytes(100_000))],
        [("BLPOP", bytes(100_000), 0)],
        [("SCRIPT", "LOAD", " " * 100_000)],
        [("CLIENT", "TRACKING", "ON"), ("GET", bytes(100_000))],
        [("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", bytes(100_000))],
        [("CLIENT", "SETNAME", "n" * 100_000)],
        [("CLIENT", "SETINFO", "LIB-NAME", "n" * 50_000), ("CLIENT", "SETINFO", "LIB-VER", "n" * 50_000)],
        [("WATCH", "n" * 9000), ("UNWATCH",), ("WATCH", bytes(100_000), bytes(100_000))],
        [("SUBSCRIBE", "n" * 9000, "n" * 9000, bytes(100_000)), ("UNSUBSCRIBE", "n" * 9000)],
        [("SSUBSCRIBE", bytes(100_000))],
        [("PSUBSCRIBE", bytes(50_000))],
        [
            ("CONFIG", "SET", "slowlog-log-slower-than", 0, "slowlog-max-len", 2),
            ("CLIENT", "SETNAME", "n" * 9000),
            ("SLOWLOG", "RESET"),
            ("CLIENT", "SETNAME", "n" * 100_000),
            ("CLIENT", "SETNAME", ""),
        ],
        [("CONFIG", "SET", "acllog-max-len", 1), ("AUTH", "n" * 9000, "x"), *[("AUTH", "n" * 100_000, "x")] * 2],
    ],
)
def test_what_requests_leave_counts(
    bench: ServerHarness, client: HarnessClient, requests: list[tuple[Any, ...]]
) -> None:
    before = bench.server.memory.used_bytes()
    client.pipeline(*requests)
    assert 100_000 <= bench.server.memory.used_bytes() - before < 102_000


@pytest.mark.ci
def test_long_names_count_in_a_stream_with_many_groups(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask("XGROUP", "CREATE", "s", "n" * 10_000, 0, "MKSTREAM")  # The stream is too large to be packed.
    client.pipeline(*[("XGROUP", "CREATE", "s", number, 0) for number in range(130)])
    before = bench.server.memory.used_bytes()
    client.ask("XGROUP", "CREATE", "s", bytes(50_000), 0)
    client.ask("XGROUP", "CREATECONSUMER", "s", 129, bytes(50_000))
    bench.server.memory.used_bytes()
    client.ask("XLEN", "s")
    assert 100_000 < bench.server.memory.used_bytes() - before < 103_000


@pytest.mark.ci
@pytest.mark.parametrize(
    "command",
    [("SETRANGE", "k", 1_000_000, "x"), ("SETBIT", "k", 8_000_000, 1), ("BITFIELD", "k", "SET", "u8", 8_000_000, 1)],
)
def test_a_new_long_string_needs_its_size_once(client: HarnessClient, command: tuple[Any, ...]) -> None:
    assert 1_000_000 < allocated_bytes([lambda: client.ask(*command)]) < 1_400_000


@pytest.mark.ci
def test_a_value_that_fails_to_tell_its_size_is_reported(
    bench: ServerHarness, client: HarnessClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    reports: list[None] = []
    bench.server.keyspace.report_exception = lambda: reports.append(None)
    monkeypatch.setattr(ListValue, "memory_bytes", lambda _self, _samples: 1 // 0)
    client.ask("RPUSH", "k", bytes(100_000))
    assert b"used_memory:" in client.ask("INFO", "memory")
    assert len(reports) == 1
