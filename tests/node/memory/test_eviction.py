"""Tests of maxmemory and maxmemory-clients as clients see them, and of the measurement of memory."""

from __future__ import annotations

import gc
from collections.abc import Callable
from typing import Any

import pytest

from cluster.base import clock
from cluster.node.clients.connection import Client
from cluster.node.memory.eviction import time_limit_us
from cluster.store.replication.replica import Announcement, Replica, ReplicaState
from tests.store.persistence.kernel import with_kernel
from tests.support.fake_clock import FakeClock
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import encode

OOM = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n"
MEGABYTE = 1 << 20


def used(bench: ServerHarness) -> int:
    return bench.server.memory.used_bytes()


def limit_to(bench: ServerHarness, policy: str, spare_bytes: int, **settings: object) -> None:
    """Set maxmemory to the used memory and ``room`` bytes more."""
    bench.server.settings.maxmemory_policy = policy
    for name, value in settings.items():
        setattr(bench.server.settings, name, value)
    bench.server.settings.maxmemory = used(bench) + spare_bytes
    bench.server.memory_limit.limit_changed()
    bench.server.conditions.refresh()


def fill(client: HarnessClient, keys: int, size: int = 1000, *, ttl: bool = False, prefix: str = "key") -> int:
    """Store keys. Return the number of refused ones."""
    refused = 0
    for number in range(keys):
        words = ["SET", f"{prefix}:{number}", b"x" * size, *(["EX", 1000] if ttl else [])]
        refused += client.ask(*words) == OOM
    return refused


# The measure --------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_deleting_keys_lowers_used_memory() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        before = used(bench)
        fill(client, 5000)
        full = used(bench)
        assert full - before > 5_000_000
        client.ask("FLUSHALL")
        assert used(bench) - before < 500_000


@pytest.mark.slow
def test_what_waits_for_a_replica_that_reads_nothing_is_all_that_grows() -> None:
    with ServerHarness(repl_backlog_size=16 * 1024, slowlog_log_slower_than=-1) as bench:
        feed, limit = bench.server.replication.feed, bench.server.memory_limit
        client, follower = bench.connect(), bench.connect()
        client.ask("SETRANGE", "key", "100", "x" * 100)
        feed.create_backlog()
        assert feed.backlog is not None
        replica = Replica(follower.session, Announcement(), ReplicaState.ONLINE, since_ms=0, ack_ms=0)
        follower.session.replica = replica
        replica.cursor = feed.backlog.next_offset
        feed.add(replica)
        bench.server.replication.perform(bench.server.replication.engine.take())
        client.ask("SETRANGE", "key", "0", "A" * 100)

        least = most = used(bench) - feed.buffer_bytes
        for _ in range(2500):
            client.ask("SETRANGE", "key", "0", "A" * 100)
            rest = used(bench) - feed.buffer_bytes
            least, most = min(least, rest), max(most, rest)
        assert follower.session.unsent_bytes and feed.stream_bytes_for(replica) > 100_000
        assert most == least
        assert limit.not_counted_bytes() == feed.buffer_bytes - 16 * 1024

        bench.server.reactor.disconnect(follower.session)
        assert feed.backlog.histlen < 3 * 16 * 1024
        assert used(bench) - feed.buffer_bytes == least


# Refusing and evicting ------------------------------------------------------------------------------------------------


def test_growth_that_cannot_be_seen_from_its_arguments_is_measured_before_the_next_command(
    still_time: FakeClock,
) -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        limit_to(bench, "volatile-random", 100_000)
        assert client.ask("SET", "k", "v", "EX", "1000") == b"+OK\r\n"
        assert client.ask("SETBIT", "big", "1600000", "0") == b":0\r\n"
        assert client.ask("SET", "other", "v") == OOM
        assert client.ask("EXISTS", "k") == b":0\r\n"


@pytest.mark.parametrize("compat_mode", ["redis-8.0", "valkey-9.1"])
def test_newer_compat_modes_run_a_transaction_that_needs_no_memory(compat_mode: str) -> None:
    with ServerHarness(compatible_with=compat_mode) as bench:
        client = bench.connect()
        client.ask("RPUSH", "jobs", "first", "second")
        client.pipeline(("MULTI",), ("SET", "k", "v"))
        bench.connect().ask("CONFIG", "SET", "maxmemory", 1)
        assert client.ask("EXEC").startswith(b"-EXECABORT Transaction discarded because of: OOM")
        replies = client.pipeline(("MULTI",), ("LPOP", "jobs"), ("LLEN", "jobs"), ("EXEC",))
        assert replies == b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n$5\r\nfirst\r\n:1\r\n"
        replies = client.pipeline(("MULTI",), ("LPOP", "jobs"), ("SET", "k", "v"), ("EXEC",))
        assert b"+QUEUED\r\n-OOM" in replies
        assert client.ask("LLEN", "jobs") == b":1\r\n"


def test_without_eviction_what_needs_memory_is_refused() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        fill(client, 100)
        limit_to(bench, "noeviction", 100_000)
        assert fill(client, 300, prefix="more") > 100
        assert bench.server.memory_limit.is_out_of_memory
        bench.server.settings.maxmemory -= 20_000  # The result must not depend on a few bytes.
        bench.server.memory_limit.limit_changed()
        assert client.ask("SET", "k", "v") == OOM
        bench.clock.pass_ms(3)
        assert bench.server.memory_limit.current_exceeded_us() == 3000
        assert client.ask("GET", "key:1") == b"$1000\r\n%b\r\n" % (b"x" * 1000)
        assert client.pipeline(("MULTI",), ("PING",), ("EXEC",)) == (
            b"+OK\r\n" + OOM + b"-EXECABORT Transaction discarded because of previous errors.\r\n"
        )
        assert client.ask("DEL", "key:1") == b":1\r\n"
        assert bench.server.commands.find(b"set").rejected_calls > 100  # type: ignore[union-attr]
        client.ask("FLUSHALL")
        assert client.ask("SET", "k", "v") == b"+OK\r\n"
        assert bench.server.memory_limit.current_exceeded_us() == 0
        assert bench.server.memory_limit.exceeded_us > 0


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-ttl", "volatile-lru"])
@pytest.mark.slow
def test_evicting_makes_room(policy: str) -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        fill(client, 100, prefix="before")
        limit_to(bench, policy, 500_000, maxmemory_eviction_tenacity=100)
        ttl = policy.startswith("volatile")
        assert fill(client, 1500, ttl=ttl) == 0
        assert bench.server.keyspace.evicted_keys > 500
        assert used(bench) < bench.server.settings.maxmemory + 100_000
        if ttl:
            assert all(client.ask("EXISTS", f"before:{number}") == b":1\r\n" for number in range(100))


@pytest.mark.ci
def test_packed_collections_count_once() -> None:
    """Their memory is that of the table of keys."""
    with with_kernel(), ServerHarness() as bench:
        client = bench.connect()
        for number in range(4000):
            client.ask("HSET", f"key:{number}", "field", b"x" * 50, "other", b"y" * 50)
        limit_to(bench, "allkeys-random", -200_000, maxmemory_eviction_tenacity=100)
        client.ask("SET", "k", "v")
        assert used(bench) <= bench.server.settings.maxmemory


@pytest.mark.slow
def test_what_is_read_stays_under_lru(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        client.ask("SET", "first", "v")  # Create the database's slots now, so that the room is for keys.
        limit_to(bench, "allkeys-lru", 400_000, maxmemory_eviction_tenacity=100, maxmemory_samples=10)
        keyspace = bench.server.keyspace
        fill(client, 100, prefix="hot")
        for number in range(2000):
            still_time.pass_ms(100)
            client.ask("SET", f"cold:{number}", b"x" * 1000)
            client.ask("GET", f"hot:{number % 100}")
        hot = sum(client.ask("EXISTS", f"hot:{number}") == b":1\r\n" for number in range(100))
        assert keyspace.evicted_keys > 1500
        assert hot > 60  # Random evictions would leave about 15.


def test_evictions_are_replicated_each_for_itself() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        fill(client, 50)
        bench.server.keyspace.collects_effects = True
        seen: list[list[tuple[int, list[bytes]]]] = []
        bench.server.event_loop.replicate = seen.append  # type: ignore[method-assign, assignment]
        limit_to(bench, "allkeys-random", -20_000, maxmemory_eviction_tenacity=100)
        bench.server.keyspace.collects_effects = True
        client.ask("PING", "x")
        client.ask("SET", "k", "v")
        deletions = [unit for unit in seen if unit[0][1][0] == b"DEL"]
        assert len(deletions) >= 10
        assert all(len(unit) == 1 for unit in deletions)


def test_before_info_the_buffers_of_clients_are_counted(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        client, other = bench.connect(), bench.connect()
        fill(client, 100)
        limit_to(bench, "allkeys-lru", 20_000, maxmemory_eviction_tenacity=100)
        other.send(b"*1\r\n$100000\r\n" + b"x" * 80_000)
        assert b"used_memory:" in client.ask("INFO", "memory")
        assert 30 < bench.server.keyspace.evicted_keys < 70
        assert used(bench) <= bench.server.settings.maxmemory


@pytest.mark.slow
@pytest.mark.parametrize("by_timer", [True, False])
def test_messages_about_evicted_keys_cause_no_further_evictions(*, by_timer: bool) -> None:
    """Ten clients get a message for each evicted key. The messages need more memory than the key."""
    with ServerHarness() as bench:
        followers = [bench.connect() for _ in range(10)]
        for follower in followers:
            follower.pipeline(("HELLO", 3), ("CLIENT", "TRACKING", "ON"))
        writer = bench.connect()
        for number in range(300):
            key = f"{number}" + "x" * 1000
            writer.ask("SET", key, "v")
            for follower in followers:
                follower.ask("GET", key)
        limit_to(bench, "allkeys-lru", -40_000, maxmemory_eviction_tenacity=100)
        if by_timer:
            bench.server.memory_limit._on_timer()
        else:
            writer.ask("INFO", "memory")
        # The messages have left before the memory is measured again.
        assert all(b"invalidate" in follower.read() for follower in followers)
        assert 200 < int(writer.ask("DBSIZE")[1:]) < 290


@pytest.mark.slow
def test_large_writes_cannot_outrun_the_eviction_of_small_keys() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        client.pipeline(*[("SET", number, "v", "EX", 1000) for number in range(2000)])
        limit_to(bench, "volatile-ttl", 0, maxmemory_eviction_tenacity=0)
        client.pipeline(
            *[
                request
                for key in "abcdefghijklmnopqrst"
                for request in (("SETRANGE", key, 2 * MEGABYTE, "x"), ("EXPIRE", key, 2000))
            ]
        )
        assert used(bench) < bench.server.settings.maxmemory + 15 * MEGABYTE


def test_a_much_lower_limit_is_reached_in_steps() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        client.pipeline(*[("SETRANGE", number, 20_000, "x") for number in range(1000)])
        limit_to(bench, "allkeys-random", -15 * MEGABYTE, maxmemory_eviction_tenacity=0)
        bench.clock.per_look_ms = 1
        client.pipeline(*[("SET", "k", "v")] * 2)
        assert 0 < bench.server.keyspace.evicted_keys < 300


def test_tenacity_as_time() -> None:
    assert [time_limit_us(tenacity) for tenacity in (0, 1, 10, 20)] == [0, 50, 500, 2022]
    assert 100_000_000 < time_limit_us(99) < 150_000_000
    assert time_limit_us(100) > 10**15


@pytest.mark.parametrize(("spare_bytes", "checks"), [(1 << 30, 0), (MEGABYTE, 20)])
def test_far_below_the_limit_writes_are_not_checked(
    spare_bytes: int, checks: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        limit_to(bench, "allkeys-lru", spare_bytes)
        client.pipeline(("SETBIT", "bits", 7, 1), ("COPY", "bits", "other"))
        calls: list[None] = []
        monkeypatch.setattr(bench.server.memory_limit, "_make_room", lambda: calls.append(None) or True)
        client.pipeline(*[("SET", "k", "v")] * 20)
        assert len(calls) == checks


LARGE_BYTES = 6 * MEGABYTE
GROWING: dict[str, Callable[[int], list[tuple[Any, ...]]]] = {
    "SETRANGE": lambda n: [("SETRANGE", n, LARGE_BYTES, "x")],
    "SETBIT": lambda n: [("SETBIT", n, 8 * LARGE_BYTES, 1)],
    "BITFIELD": lambda n: [("BITFIELD", n, "SET", "u8", 8 * LARGE_BYTES, 1)],
    "COPY": lambda n: [("COPY", "source", n)],
    "a script": lambda n: [("EVAL", "redis.call('copy', 'source', KEYS[1])", 1, n)],
    "a transaction": lambda n: [("MULTI",), ("COPY", "source", n), ("EXEC",)],
}


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["noeviction", "allkeys-random"])
@pytest.mark.parametrize("name", GROWING)
def test_the_limit_holds_within_one_pipeline(name: str, policy: str, still_time: FakeClock) -> None:
    """The limit is far at first, and no tick comes. A short write follows each large one."""
    with ServerHarness() as bench:
        client = bench.connect()
        client.ask("SETRANGE", "source", LARGE_BYTES, "x")
        limit_to(bench, policy, 20 * MEGABYTE)
        replies = client.pipeline(*(request for n in range(4) for request in GROWING[name](n)), ("SET", "k", "v"))
        assert replies.endswith(OOM if policy == "noeviction" else b"+OK\r\n")
        assert (bench.server.keyspace.evicted_keys > 0) is (policy != "noeviction")
        client.pipeline(*(request for n in range(4, 8) for request in GROWING[name](n)))
        assert used(bench) < bench.server.settings.maxmemory + LARGE_BYTES + MEGABYTE


def test_a_stopped_clock_keeps_no_old_measurement(monkeypatch: pytest.MonkeyPatch) -> None:
    """A measurement counts for some milliseconds of the data's time, which never pass under a stopped clock."""
    monkeypatch.setattr(clock.SHIFT, "stopped_us", clock.unix_us())
    with ServerHarness() as bench:
        client = bench.connect()
        limit_to(bench, "noeviction", MEGABYTE // 2)
        assert fill(client, 2) == 0
        with_buffers = used(bench) + MEGABYTE
        monkeypatch.setattr(bench.server.memory, "used_bytes", lambda: with_buffers)
        assert fill(client, 2) == 2


@pytest.mark.slow
def test_the_limit_holds_for_large_requests_between_two_ticks(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        limit_to(bench, "noeviction", 20 * MEGABYTE)
        assert fill(bench.connect(), 24, MEGABYTE) in (4, 5)


def test_the_limit_holds_for_requests_behind_a_blocked_one(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        client, other = bench.connect(), bench.connect()
        limit_to(bench, "noeviction", 20 * MEGABYTE)
        client.ask("BLPOP", "list", 0)
        client.pipeline(*[("SETRANGE", number, LARGE_BYTES, "x") for number in range(5)])
        other.ask("RPUSH", "list", "x")
        assert client.read().endswith(OOM)


def test_object_idletime_and_freq_follow_the_policy(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        client.ask("SET", "k", "v")
        assert client.ask("OBJECT", "IDLETIME", "k") == b":0\r\n"
        assert client.ask("OBJECT", "FREQ", "k").startswith(b"-ERR An LFU maxmemory policy is not selected")
        payload = client.ask("DUMP", "k").split(b"\r\n", 1)[1][:-2]
        limit_to(bench, "allkeys-lru", 1 << 30)
        assert client.ask("RESTORE", "old", 0, payload, "IDLETIME", 1000) == b"+OK\r\n"
        assert client.ask("OBJECT", "IDLETIME", "old") == b":1000\r\n"
        assert client.ask("TOUCH", "old") == b":1\r\n"
        assert client.ask("OBJECT", "IDLETIME", "old") == b":0\r\n"
        limit_to(bench, "allkeys-lfu", 1 << 30)
        assert client.ask("RESTORE", "often", 0, payload, "FREQ", 100) == b"+OK\r\n"
        assert client.ask("OBJECT", "FREQ", "often") == b":100\r\n"
        assert client.ask("OBJECT", "IDLETIME", "often").startswith(b"-ERR An LFU maxmemory policy is selected")


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_no_touch_leaves_idle_times_alone(policy: str, still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        client, watcher = bench.connect(), bench.connect()
        limit_to(bench, policy, 1 << 30)
        client.ask("SET", "k", "v")
        payload = client.ask("DUMP", "k").split(b"\r\n", 1)[1][:-2]
        client.ask("RESTORE", "old", 0, payload, "IDLETIME", 1000)
        assert watcher.ask("CLIENT", "NO-TOUCH", "maybe") == b"-ERR syntax error\r\n"
        assert watcher.ask("CLIENT", "NO-TOUCH", "ON") == b"+OK\r\n"
        assert watcher.ask("GET", "old") == b"$1\r\nv\r\n"
        assert watcher.ask("OBJECT", "IDLETIME", "old") == b":1000\r\n"
        watcher.ask("TOUCH", "old")
        assert client.ask("OBJECT", "IDLETIME", "old") == b":0\r\n"


def test_the_read_of_a_tracking_client_evicts_before_its_reply(bench: ServerHarness, client: HarnessClient) -> None:
    limit = bench.server.memory.used_bytes() + 100_000
    client.ask("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "volatile-random")
    client.pipeline(("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("SETEX", "k", 1000, "v"), ("GET", "k"))
    client.ask("SETBIT", "large", 1_600_000, 0)
    assert client.ask("GETBIT", "large", 0) == b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n:0\r\n"


# Clients --------------------------------------------------------------------------------------------------------------


def limit_clients(bench: ServerHarness, limit_bytes: int) -> None:
    bench.server.settings.maxmemory_clients = limit_bytes
    bench.server.client_limit.settings_changed()
    bench.server.conditions.refresh()


def test_the_client_that_holds_most_goes_first() -> None:
    with ServerHarness() as bench:
        small, large = bench.connect(), bench.connect()
        small.send(b"*1\r\n$100000\r\n" + b"x" * 50_000)
        large.send(b"*1\r\n$900000\r\n" + b"x" * 200_000)
        limit_clients(bench, 500_000)
        large.send(b"x" * 300_000)
        bench.run()
        large.read()
        small.read()
        assert large.closed
        assert not small.closed
        assert bench.server.statistics.evicted_clients == 1


def test_no_evict_protects_and_counts() -> None:
    with ServerHarness() as bench:
        protected, other = bench.connect(), bench.connect()
        assert protected.ask("CLIENT", "NO-EVICT", "ON") == b"+OK\r\n"
        protected.send(b"*1\r\n$900000\r\n" + b"x" * 300_000)
        limit_clients(bench, 200_000)
        bench.run()
        other.ask("PING")
        assert not protected.closed
        assert other.closed


def test_a_client_may_have_to_go_for_what_it_asks() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        limit_clients(bench, 200_000)
        assert client.ask("SET", "k", b"x" * 50_000) == b"+OK\r\n"
        client.ask("SET", "k", b"x" * 300_000)
        assert client.closed
        assert len(bench.server.keyspace.databases[0].lookup_for_read(b"k")) == 50_000  # type: ignore[arg-type]


_NAMES = [f"{number:x}" for number in range(1500)]


@pytest.mark.parametrize(
    "growth",
    [
        [("GET", "large")] * 20,
        [("WATCH", *_NAMES)],
        [("SUBSCRIBE", *_NAMES[:750]), ("PSUBSCRIBE", *_NAMES[750:])],
        [("CLIENT", "TRACKING", "ON", "BCAST", *(word for name in _NAMES[256:] for word in ("PREFIX", name)))],
    ],
    ids=["replies", "watched keys", "subscriptions", "tracked prefixes"],
)
def test_a_client_that_outgrows_the_limit_within_a_pipeline_is_evicted(growth: list[tuple[str, ...]]) -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        client.ask("HELLO", 3)
        client.ask("SET", "large", b"x" * 10_000)
        limit_clients(bench, 128 * 1024)
        requests = [("PING",), *growth, ("SET", "after", "v")]
        bench.server.dispatcher.receive(client.session, b"".join(encode(*request) for request in requests))
        assert bench.server.statistics.evicted_clients == 1
        assert not bench.server.keyspace.databases[0].contains(b"after")


def test_a_reply_counts_before_the_next_client_is_served() -> None:
    with ServerHarness() as bench:
        first, second = bench.connect(), bench.connect()
        first.ask("SET", "k", b"x" * 200_000)
        limit_clients(bench, 150_000)
        second.session.no_evict = True
        first.say(encode("MGET", "k"))
        second.say(encode("CLIENT", "LIST"))
        bench.run()
        assert second.read().count(b"id=") == 1


def test_a_reply_beyond_the_clients_own_limit_costs_nobody_else_the_connection() -> None:
    with ServerHarness() as bench:
        first, second, large = bench.connect(), bench.connect(), bench.connect()
        first.ask("SET", "k", b"x" * 100_000)
        first.ask("CONFIG", "SET", "client-output-buffer-limit", "normal 90000 0 0")
        large.send(b"*1\r\n$500000\r\n" + b"x" * 100_000)
        limit_clients(bench, 580_000)
        first.say(encode("MGET", "k"))
        second.say(encode("PING"))
        bench.run()
        first.read()
        assert second.read() == b"+PONG\r\n"
        large.read()
        assert first.closed
        assert not large.closed


def test_who_may_not_have_its_reply_is_gone_before_the_next_client_is_served() -> None:
    with ServerHarness() as bench:
        first, second = bench.connect(), bench.connect()
        first.ask("SET", "k", b"x" * 100_000)
        first.ask("CONFIG", "SET", "client-output-buffer-limit", "normal 90000 0 0")
        limit_clients(bench, 1_000_000)
        first.say(encode("GET", "k"))
        # Both requests are in the same event-loop iteration, as on a busy machine.
        second.say(encode("CLIENT", "LIST"))
        bench.run()
        assert second.read().count(b"id=") == 1
        first.read()
        assert first.closed


def test_a_percentage_is_one_of_maxmemory() -> None:
    with ServerHarness() as bench:
        bench.server.settings.maxmemory = 10_000_000
        limit_clients(bench, -5)
        assert bench.server.client_limit.limit_bytes == 500_000


@pytest.mark.parametrize(
    ("name", "mistake"),
    [
        ("maxmemory-clients", "5"),
        ("client-output-buffer-limit", "normal 1 0 0 pubsub 1 0 0"),
        ("client-output-buffer-limit", "normal 0 1 0 pubsub 0 1 0"),
        ("client-query-buffer-limit", "1"),
        ("proto-max-bulk-len", "1"),
        ("maxclients", "1"),
        ("maxmemory", "1"),
        ("timeout", "1"),
    ],
)
def test_a_limit_that_was_mistyped_can_be_set_back(name: str, mistake: str) -> None:
    with ServerHarness(maxclients=100) as bench:  # The default needs more open files than a user may have.
        client = bench.connect()
        client.ask("CONFIG", "SET", "maxmemory-clients", "100mb")  # With this limit, the server checks more.
        before = client.ask("CONFIG", "GET", name).split(b"\r\n")[4]
        client.ask("CONFIG", "SET", name, mistake)
        bench.server.sessions.tick()
        bench.run()
        assert client.ask("CONFIG", "SET", name, before) == b"+OK\r\n"
        assert client.ask("CONFIG", "GET", name).split(b"\r\n")[4] == before


# Cycles ---------------------------------------------------------------------------------------------------------------


def test_a_closed_connection_is_freed_without_the_collector() -> None:
    """The collector does not examine frozen objects, so a cycle with a session would stay for ever."""
    gc.collect()
    gc.disable()
    try:
        with ServerHarness() as bench:
            client = bench.connect()
            for request in (
                ("HELLO", 3),
                ("SUBSCRIBE", "a"),
                ("CLIENT", "TRACKING", "ON"),
                ("GET", "k"),
                ("UNSUBSCRIBE",),
                ("WATCH", "k"),
                ("MULTI",),
                ("SET", "k", "v"),
                ("NOSUCH",),
                ("EXEC",),
                ("BLPOP", "nothing", 100),
            ):
                client.ask(*request)
            assert client.session.blocked is not None
            identity = id(client.session)
            client.close()
            del client.session
            bench.run()
            assert not bench.server.sessions.by_id
            alive = [each for each in gc.get_objects() if type(each) is Client and id(each) == identity]
            assert not alive, [type(referrer) for referrer in gc.get_referrers(alive[0])]
    finally:
        gc.enable()


def test_the_limit_can_be_set_from_the_start() -> None:
    with ServerHarness(maxmemory=1 << 30) as bench:
        assert bench.connect().ask("SET", "k", "v") == b"+OK\r\n"


@pytest.mark.slow
def test_a_limit_for_clients_saves_a_cache_from_slow_readers() -> None:
    with ServerHarness(maxmemory=16 * MEGABYTE, maxmemory_policy="allkeys-lru") as bench:
        limit_clients(bench, 16 * MEGABYTE // 10)
        writer, keys = bench.connect(), [f"page:{number}" for number in range(80)]
        for key in keys:
            writer.ask("SET", key, "x" * 100_000)
        for _ in range(12):
            bench.connect().send(encode("MGET", *keys[:30]))
            bench.run()
        assert writer.ask("SET", "one", "more") == b"+OK\r\n"
        assert writer.ask("DBSIZE") == b":81\r\n"
