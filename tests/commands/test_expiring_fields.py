"""Tests of hash fields whose time passes. tests/interop/test_differential_expiring_fields.py has the arguments."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.store.keyspace.expiry import Left, expire_due, is_due_before
from cluster.store.keyspace.expiry_policy import ExpiryPolicy
from cluster.store.keyspace.field_expiry import FIELDS_AT_ONCE, expiring_hashes, has_expiring_fields
from tests.support.fake_clock import FakeClock
from tests.support.servers import parse_info
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import Argument, decode

pytestmark = pytest.mark.usefixtures("still_time")

Request = tuple[Argument, ...]
READS: list[tuple[Request, Any]] = [
    (("HGET", "h", "old"), None),
    (("HMGET", "h", "old", "stays"), [None, b"1"]),
    (("HEXISTS", "h", "old"), 0),
    (("HSTRLEN", "h", "old"), 0),
    (("HGETALL", "h"), [b"stays", b"1"]),
    (("HKEYS", "h"), [b"stays"]),
    (("HVALS", "h"), [b"1"]),
    (("HSCAN", "h", 0), [b"0", [b"stays", b"1"]]),
    (("HRANDFIELD", "h", -30), [b"stays"] * 30),
    (("HTTL", "h", "FIELDS", 2, "old", "stays"), [-2, -1]),
    (("SORT_RO", "names", "BY", "nosort", "GET", "*->old", "GET", "*->stays"), [None, b"1"]),
]


def ask(client: HarnessClient, *request: Argument) -> Any:
    return decode(client.ask(*request))


def fill(client: HarnessClient, count: int) -> None:
    pairs = [word for number in range(count) for word in (f"f{number}", "x" * 20)]
    assert ask(client, "HSETEX", "h", "PX", 100, "FIELDS", count, *pairs) == 1


def sweep(bench: ServerHarness, still_time: FakeClock, after_ms: int) -> Left:
    still_time.pass_ms(after_ms)
    bench.server.keyspace.now_ms = still_time.unix_ms
    return expire_due(bench.server.keyspace, 1000)


@pytest.mark.parametrize("policy", [ExpiryPolicy.DELETE, ExpiryPolicy.HIDE])
@pytest.mark.parametrize(("read", "reply"), READS)
def test_no_read_sees_an_expired_field(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock, read: Request, reply: Any, policy: ExpiryPolicy
) -> None:
    client.pipeline(
        ("HSET", "h", "old", 5, "stays", 1), ("HPEXPIRE", "h", 9, "FIELDS", 1, "old"), ("SADD", "names", "h")
    )
    assert ask(client, *read) != reply
    still_time.pass_ms(10)
    bench.server.keyspace.expiry_policy = policy
    assert ask(client, *read) == reply
    if policy is ExpiryPolicy.HIDE:
        sweep(bench, still_time, 0)
        assert ask(client, "HLEN", "h") == 2


@pytest.mark.parametrize(
    ("write", "reply", "ttl"),
    [
        (("HSET", "h", "f0", 1), 1, -1),
        (("HSETNX", "h", "f0", 1), 1, -1),
        (("HINCRBY", "h", "f0", 2), 2, -1),
        (("HINCRBYFLOAT", "h", "f0", 2), b"2", -1),
        (("HSETEX", "h", "FNX", "KEEPTTL", "FIELDS", 1, "f0", 1), 1, -1),
        (("HDEL", "h", "f0"), 1, -2),
        (("HPERSIST", "h", "FIELDS", 1, "f0"), [-2], -2),
        (("HEXPIRE", "h", 9, "FIELDS", 1, "f0"), [-2], -2),
        (("HGETEX", "h", "PERSIST", "FIELDS", 1, "f0"), [None], -2),
        (("HGETDEL", "h", "FIELDS", 1, "f0"), [None], -2),
    ],
)
def test_no_write_revives_a_field(
    client: HarnessClient, still_time: FakeClock, write: Request, reply: Any, ttl: int
) -> None:
    fill(client, 1)
    still_time.pass_ms(101)
    assert ask(client, *write) == reply
    assert ask(client, "HTTL", "h", "FIELDS", 1, "f0") == [ttl]
    assert ask(client, "EXISTS", "h") == (ttl == -1)


@pytest.mark.parametrize(("setting", "seconds"), [("redis-7.0", 10), ("valkey-9.1", 9)])
def test_the_rounding_of_seconds(still_time: FakeClock, setting: str, seconds: int) -> None:
    with ServerHarness(compatible_with=setting) as bench:
        client = bench.connect()
        client.pipeline(("HSET", "h", "a", 1), ("HEXPIRE", "h", 10, "FIELDS", 1, "a"))
        still_time.pass_ms(700)
        assert [ask(client, name, "h", "FIELDS", 1, "a") for name in ("HTTL", "HPTTL")] == [[seconds], [9300]]


@pytest.mark.parametrize("count", [2, 700])
@pytest.mark.parametrize(
    "move", [("PING",), ("RENAME", "h", "i"), ("COPY", "h", "i"), ("MOVE", "h", 1), ("SWAPDB", 0, 1)]
)
def test_the_sweep_follows_a_hash(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock, move: Request, count: int
) -> None:
    keyspace = bench.server.keyspace
    fill(client, count)
    client.pipeline(("HPEXPIRE", "h", 200, "FIELDS", 1, "f0"), move)
    keys = sum(map(len, keyspace.databases))
    assert sum(map(expiring_hashes, keyspace.databases)) == keys
    assert [is_due_before(keyspace, keyspace.now_ms + ahead_ms) for ahead_ms in (99, 101)] == [False, True]
    for after_ms, expired in ((99, 0), (2, count - 1), (100, count)):
        sweep(bench, still_time, after_ms)
        assert keyspace.expired_fields == expired * keys
    assert not any(map(len, keyspace.databases))


def test_the_sweep_keeps_its_budget(bench: ServerHarness, client: HarnessClient, still_time: FakeClock) -> None:
    fill(client, 700)
    still_time.per_look_ms = 1
    assert sweep(bench, still_time, 101) is Left.KEYS
    assert bench.server.keyspace.expired_fields == FIELDS_AT_ONCE


@pytest.mark.parametrize(
    "end", [("DEL", "h"), ("SET", "h", 1), ("FLUSHALL",), ("HSET", "h", "f0", 1), ("PEXPIREAT", "h", 1)]
)
def test_a_hash_leaves_the_schedule(bench: ServerHarness, client: HarnessClient, end: Request) -> None:
    fill(client, 1)
    assert has_expiring_fields(bench.server.keyspace)
    client.ask(*end)
    assert expiring_hashes(bench.server.keyspace.databases[0]) == 0


def test_a_hash_that_is_freed_late_leaves_its_successor_alone(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock
) -> None:
    fill(client, 1)
    earlier = bench.server.keyspace.databases[0].table.peek(b"h")
    client.ask("DEL", "h")
    assert not has_expiring_fields(bench.server.keyspace)
    fill(client, 1)
    del earlier
    sweep(bench, still_time, 101)
    assert ask(client, "EXISTS", "h") == 0


def test_expiry_reaches_replicas_and_observers(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock
) -> None:
    listener, cache, keyspace = bench.connect(), bench.connect(), bench.server.keyspace
    fill(client, 2)
    listener.pipeline(("CONFIG", "SET", "notify-keyspace-events", "Khg"), ("SUBSCRIBE", "__keyspace@0__:h"))
    cache.pipeline(("HELLO", 3), ("CLIENT", "TRACKING", "on"), ("HGET", "h", "f0"))
    client.ask("WATCH", "h")
    sweep(bench, still_time, 101)
    assert keyspace.effects == [(0, [b"HDEL", b"h", b"f0"]), (0, [b"HDEL", b"h", b"f1"])]
    assert client.pipeline(("MULTI",), ("EXEC",)) == b"+OK\r\n*-1\r\n"
    assert listener.read().split()[6::7] == [b"hexpired", b"del"]
    assert b"invalidate" in cache.read()


@pytest.mark.parametrize("count", [20, 700])
def test_times_count_as_memory(client: HarnessClient, count: int) -> None:
    fill(client, count)
    with_times = ask(client, "MEMORY", "USAGE", "h")
    client.ask("HPERSIST", "h", "FIELDS", count, *(f"f{number}" for number in range(count)))
    assert ask(client, "MEMORY", "USAGE", "h") < with_times - 8 * count


@pytest.mark.slow
def test_eviction_takes_hashes_out_of_the_schedule(bench: ServerHarness, client: HarnessClient) -> None:
    used_bytes = int(parse_info(ask(client, "INFO", "memory"))["used_memory"])
    client.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", used_bytes + 1_000_000)
    for key in range(400):
        assert ask(client, "HSETEX", key, "EX", 100, "FIELDS", 1, "f", "x" * 10_000) == 1
    assert 0 < ask(client, "DBSIZE") == expiring_hashes(bench.server.keyspace.databases[0]) < 120
