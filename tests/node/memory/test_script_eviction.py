"""Tests that generated EVAL scripts are evicted before keys, and that scripts in use stay cached."""

from __future__ import annotations

import pytest

from cluster.store.scripting import engine
from cluster.store.scripting.api import sha1_hex
from tests.node.memory.test_eviction import fill, limit_to, used
from tests.support.sessions import HarnessClient, ServerHarness

pytestmark = pytest.mark.slow

ONE = b":1\r\n"


def generate(client: HarnessClient, count: int, size: int) -> None:
    for number in range(count):
        assert client.ask("EVAL", f"local value = '{number:0{size}}' return 1", 0) == ONE


@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
@pytest.mark.parametrize("mode", ["redis-7.0", "redis-8.0", "valkey-9.1"])
def test_generated_scripts_are_evicted_before_keys(mode: str, policy: str) -> None:
    with ServerHarness(compatible_with=mode, maxmemory_eviction_tenacity=100) as bench:
        client = bench.connect()
        client.ask("EVAL", "return 1", 0)
        client.ask("SCRIPT", "LOAD", "return 1")
        fill(client, 20)
        limit_to(bench, policy, 200_000)

        generate(client, 50, 10_000)
        client.ask("INFO", "memory")  # Takes a new measurement.

        assert used(bench) < bench.server.settings.maxmemory + 10_000
        assert client.ask("SET", "page", "1") == b"+OK\r\n"
        assert client.ask("DBSIZE") == b":21\r\n"
        assert client.ask("EVALSHA", sha1_hex(b"return 1"), 0) == ONE


@pytest.mark.parametrize(
    ("policy", "excess_bytes", "reply"),
    [
        ("noeviction", 100_000, b"-OOM"),
        ("noeviction", 1, b"+OK\r"),
        ("volatile-lru", 100_000, b"-OOM"),
        ("allkeys-lru", 100_000, b"+OK\r"),
    ],
)
def test_a_write_above_the_limit_needs_an_evictable_key_while_scripts_are_being_evicted(
    policy: str, excess_bytes: int, reply: bytes
) -> None:
    """With a tenacity of 0, the time for evictions ends after 16 scripts."""
    with ServerHarness(maxmemory_eviction_tenacity=0) as bench:
        client = bench.connect()
        client.ask("SETRANGE", "large", 50 << 20, "x")
        generate(client, 900, 3)
        limit_to(bench, policy, -excess_bytes)
        bench.clock.per_look_ms = 1

        assert client.ask("SET", "page", "1")[:4] == reply
        assert len(bench.server.scripting.cache) > 800


def test_a_full_cache_keeps_the_500_last_used_scripts() -> None:
    with ServerHarness(maxmemory_eviction_tenacity=100) as bench:
        client = bench.connect()
        limit_to(bench, "allkeys-lru", 2 << 20)
        client.ask("EVAL", "return 1", 0)
        generate(client, 520, 3)
        assert client.ask("EVALSHA", sha1_hex(b"return 1"), 0) == ONE

        fill(client, 30, 100_000)

        assert bench.server.keyspace.evicted_keys > 0
        assert len(bench.server.scripting.cache) == 500
        assert client.ask("EVALSHA", sha1_hex(b"return 1"), 0) == ONE


def test_generated_scripts_do_not_exhaust_lua_without_maxmemory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "MEMORY_MAX_BYTES", 8 << 20)
    with ServerHarness() as bench:
        generate(bench.connect(), 1200, 6000)


def test_fewer_than_500_large_scripts_do_not_exhaust_lua(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "MEMORY_MAX_BYTES", 16 << 20)
    with ServerHarness() as bench:
        generate(bench.connect(), 120, 150_000)
