"""HOTKEYS: what counts, who may see a key, and the bounds on memory."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.base import clock
from cluster.commands.management.top_keys import KEYS_MAX, NAME_BYTES_MAX, TOTAL_BYTES_MAX, TopKeys, bounded_name
from cluster.node.monitoring import hot_keys
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode, encode

START = ("HOTKEYS", "START", "METRICS", 2, "CPU", "NET")


def pairs(flat: list[Any]) -> dict[bytes, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))


def results(client: HarnessClient) -> dict[bytes, Any]:
    return pairs(decode(client.ask("HOTKEYS", "GET"))[0])


def net_bytes(client: HarnessClient) -> dict[bytes, int]:
    return pairs(results(client)[b"by-net-bytes"])


def test_pipelines_and_transactions_count_each_command(client: HarnessClient) -> None:
    reads = [("GET", "a")] * 40
    client.pipeline(
        *reads, START, *reads, ("MULTI",), ("GET", "b"), ("GET", "b"), ("EXEC",), ("HOTKEYS", "STOP"), *reads
    )

    assert net_bytes(client) == {b"a": 40 * 25, b"b": 2 * 25}


def test_a_script_counts_for_its_declared_keys_or_else_for_those_it_uses(
    bench: ServerHarness, client: HarnessClient
) -> None:
    bench.clock.per_look_ms = 1
    client.ask(*START)
    client.ask("EVAL", "redis.call('GET', 'inner')", 1, "declared")
    client.ask("EVAL", "redis.call('GET', 'used')", 0)

    assert set(pairs(results(client)[b"by-cpu-time-us"])) == {b"declared", b"used"}
    assert set(net_bytes(client)) == {b"declared"}


def test_a_blocked_command_counts_once_with_its_reply(bench: ServerHarness, client: HarnessClient) -> None:
    waiter, pop, push = bench.connect(), ("BLPOP", "l", 0), ("RPUSH", "l", "x" * 100)
    client.ask(*START)
    waiter.ask(*pop)
    replies = client.ask(*push) + waiter.read()

    assert net_bytes(client) == {b"l": len(encode(*pop) + encode(*push) + replies)}


def test_the_duration_ends_only_its_own_tracking_and_restores_the_fast_path(
    bench: ServerHarness, client: HarnessClient
) -> None:
    server = bench.server
    client.pipeline((*START, "DURATION", 100), ("HOTKEYS", "STOP"), (*START, "DURATION", 300))
    server.timers.run_due(clock.monotonic_ms() + 200_000)
    assert b"hotkeys-tracking-active:1" in client.ask("INFO", "hotkeys")

    server.timers.run_due(clock.monotonic_ms() + 400_000)
    assert b"hotkeys-tracking-active:0" in client.ask("INFO", "hotkeys")
    assert not server.conditions.times_each_call and not server.conditions.tracks_hot_keys


@pytest.mark.parametrize(("used_ns", "expected_us"), [(0, 50), (200_000, 200), (30_000_000, 10_000)])
def test_time_without_the_cpu_does_not_count(
    bench: ServerHarness, client: HarnessClient, monkeypatch: pytest.MonkeyPatch, used_ns: int, expected_us: int
) -> None:
    monkeypatch.setattr(hot_keys, "_process_cpu_ns", iter([0, used_ns]).__next__)
    client.ask(*START)
    server = bench.server
    (session,) = server.sessions.by_id.values()
    server.hot_keys.record(session, server.commands.by_name[b"get"], [b"GET", b"a"], 10_000_000, 5)

    assert results(client)[b"by-cpu-time-us"] == [b"a", expected_us]


def test_sampling_counts_a_share_of_the_commands(client: HarnessClient) -> None:
    client.pipeline((*START, "SAMPLE", 4), *[("GET", "a")] * 400)

    assert 30 < net_bytes(client)[b"a"] / 25 < 170  # Eight standard deviations.
    assert results(client)[b"net-bytes-all-commands-all-slots"] == 400 * 25


def test_a_user_sees_only_readable_keys(client: HarnessClient) -> None:
    long = b"x" * NAME_BYTES_MAX
    client.ask(*START, "COUNT", 2)
    for key in (b"secret", b"write:1", b"r:1", b"r:" + long, b"secret" + long):
        client.ask("GET", key)
    client.ask("ACL", "SETUSER", "u", "on", ">p", "+@all", "%R~r:*", "%W~write:*", "~*bytes*")
    client.ask("AUTH", "u", "p")

    assert list(net_bytes(client)) == [bounded_name(b"r:" + long), b"r:1"]
    assert b"secret" not in client.ask("HOTKEYS", "GET")
    client.ask("ACL", "SETUSER", "u", "-@dangerous")
    for subcommand in ("START", "STOP", "GET", "RESET"):
        assert client.ask("HOTKEYS", subcommand).startswith(b"-NOPERM")


@pytest.mark.parametrize("bench_settings", [{"compatible_with": "valkey-9.1"}])
def test_hotkeys_shows_no_name_from_a_forbidden_database(client: HarnessClient) -> None:
    client.ask(*START)
    client.ask("SELECT", 1)
    for key in (b"secret", b"secret" + b"x" * NAME_BYTES_MAX, b"public:1"):
        client.ask("GET", key)
    client.ask("SELECT", 0)
    client.ask("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", "db=0", "(+get %R~public:* alldbs)")
    client.ask("AUTH", "u", "p")

    assert list(net_bytes(client)) == [b"public:1"]


@pytest.mark.slow
@pytest.mark.parametrize(("length", "count"), [(8, 3 * KEYS_MAX), (2 * NAME_BYTES_MAX, 300)])
def test_memory_is_bounded_and_the_hot_key_stays_exact(length: int, count: int) -> None:
    top = TopKeys()
    for number in range(count):
        top.add(bounded_name((b"%d" % number).rjust(length)), 1)
        top.add(b"hot", 1)
    ranking = top.ranking()

    assert ranking[0] == (b"hot", count)
    assert 64 <= len(ranking) <= KEYS_MAX
    assert sum(len(name) for name, _ in ranking) <= TOTAL_BYTES_MAX


def test_a_key_that_becomes_hot_late_displaces_earlier_ones() -> None:
    top = TopKeys()
    for number in range(KEYS_MAX):
        top.add(b"early%d" % number, 20)
    for number in range(5000):
        top.add(b"cold%d" % number if number % 100 else b"late", 1)

    assert top.ranking()[0] == (b"late", 50)


@pytest.mark.slow
def test_moderately_hot_keys_survive_a_flood_of_unique_keys() -> None:
    top = TopKeys()
    for number in range(30_000):
        top.add(b"cold%d" % number if number % 300 else b"warm%d" % (number % 3000), 1)

    assert all(name.startswith(b"warm") and 8 <= weight <= 10 for name, weight in top.ranking()[:10])
