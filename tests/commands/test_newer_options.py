"""Options of Redis 8.0 and Valkey 9.1 whose results depend on times, sizes or processes."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.store.keyspace.reclaim import RECLAIMER
from cluster.store.sessions.key_positions import keys_of
from tests.support.servers import OurNode
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.waiting import eventually
from tests.support.wire import decode

_LARGE = b"x" * (1 << 20)


@pytest.fixture
def bench_settings() -> dict[str, Any]:
    return {"compatible_with": "valkey-9.1"}


def test_the_default_has_the_options_of_redis_8_but_not_of_valkey() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        client.send(b"ZADD z 5 a\nHSET h f v\nXADD x 1 f old\nXADD x 2 f new\n")
        assert decode(client.ask("ZRANK", "z", "a", "WITHSCORE")) == [0, b"5"]
        assert decode(client.ask("HSCAN", "h", 0, "NOVALUES")) == [b"0", [b"f"]]
        assert decode(client.ask("XREAD", "STREAMS", "x", "+")) == [[b"x", [[b"2-0", [b"f", b"new"]]]]]
        assert client.ask("SET", "k", 1, "IFEQ", 1) == b"$-1\r\n"  # Redis 8.8 has it too.
        assert client.ask("ZSCAN", "z", 0, "NOSCORES") == b"-ERR syntax error\r\n"


def test_the_command_log_has_the_sizes_of_large_requests_and_replies(client: HarnessClient) -> None:
    client.pipeline(("SET", "k", _LARGE), ("PING",), ("GET", "k"), ("PING",))
    server = client.session.server
    assert [(entry.argv[0], entry.amount) for entry in server.large_requests.entries] == [(b"SET", len(_LARGE) + 32)]
    assert [(entry.argv[0], entry.amount) for entry in server.large_replies.entries] == [(b"GET", len(_LARGE) + 12)]


def test_the_command_log_shows_no_password(client: HarnessClient) -> None:
    client.ask("CONFIG", "SET", "commandlog-request-larger-than", 0, "commandlog-large-request-max-len", 1)
    client.ask("AUTH", "sesame")
    (entry,) = decode(client.ask("COMMANDLOG", "GET", -1, "large-request"))
    assert entry[2:4] == [26, [b"AUTH", b"(redacted)"]]


def test_a_consumer_is_inactive_until_it_gets_an_entry(client: HarnessClient) -> None:
    read = b"XREADGROUP GROUP g c STREAMS x >\n"
    client.send(b"XGROUP CREATE x g 0 MKSTREAM\n" + read)
    assert decode(client.ask("XINFO", "CONSUMERS", "x", "g"))[0][-2:] == [b"inactive", -1]
    client.send(b"XADD x 1 f v\n" + read + b"COPY x y\n")
    assert decode(client.ask("XINFO", "CONSUMERS", "y", "g"))[0][-1] >= 0


def test_a_woken_client_pops_from_its_first_key(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask("BLPOP", "a", "b", 0)
    bench.connect().send(b"MULTI\nRPUSH b 1\nRPUSH a 2\nEXEC\n")
    assert decode(client.read()) == [b"a", b"2"]


def test_msetex_is_routed_by_its_keys_only(bench: ServerHarness) -> None:
    assert keys_of(bench.server.commands.by_name[b"msetex"], b"MSETEX 2 a 1 b 2 EX 5".split()) == [b"a", b"b"]


def test_import_mode_evicts_no_key(client: HarnessClient) -> None:
    client.send(b"SET k v\nCONFIG SET import-mode yes maxmemory-policy allkeys-lru maxmemory 1\n")
    assert client.ask("SET", "other", "v").startswith(b"-OOM")
    assert client.ask("DBSIZE") == b":1\r\n"


@pytest.mark.slow
def test_a_cancelled_save_is_no_failure() -> None:
    with OurNode(compatible_with="valkey-9.1", rdb_key_save_delay=60_000_000) as node:
        node.call("MSET", "a", 1, "b", 2)
        node.call("BGSAVE")
        node.call("BGSAVE", "CANCEL")
        eventually(lambda: b"rdb_bgsave_in_progress:0" in node.call("INFO"))
        assert b"rdb_last_bgsave_status:ok" in node.call("INFO")


@pytest.mark.slow
def test_flushall_cancels_a_save_and_saves_the_empty_data_set() -> None:
    with OurNode(save="900 1") as node:
        node.call("MSET", "a", 1, "b", 2)
        node.call("SAVE")
        node.call("CONFIG", "SET", "rdb-key-save-delay", 60_000_000)
        node.call("BGSAVE")
        node.call("FLUSHALL")
        node.kill9()
        node.restart()
        assert node.call("DBSIZE") == 0


@pytest.mark.slow
def test_a_safe_shutdown_leaves_no_slot_without_a_master() -> None:
    with OurNode(compatible_with="valkey-9.1", cluster=True) as node, node.raw() as operator:
        operator.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        assert "Errors trying to SHUTDOWN" in str(operator.ask("SHUTDOWN", "SAFE"))
        eventually(lambda: node.cluster_info()["cluster_state"] == "ok")
        assert operator.call("INCR", "k") == 1
        operator.call("CLUSTER", "DELSLOTSRANGE", 0, 16383)
        operator.send("SHUTDOWN", "SAFE")
        assert operator.recv_until_closed() == b""


@pytest.mark.parametrize(("compat_mode", "counted"), [("redis-7.0", 0), ("redis-8.0", 1), ("valkey-9.1", 0)])
def test_redis_8_counts_a_flush_as_lazy_unless_it_is_in_a_transaction(compat_mode: str, counted: int) -> None:
    with ServerHarness(compatible_with=compat_mode) as bench:
        before = RECLAIMER.freed_objects + RECLAIMER.pending_objects
        bench.connect().send(b"SET k v\nFLUSHDB SYNC\nSET k v\nMULTI\nFLUSHDB SYNC\nEXEC\n")
        assert RECLAIMER.freed_objects + RECLAIMER.pending_objects == before + counted


def test_memory_stats_show_an_emptied_database_until_it_is_flushed(client: HarnessClient) -> None:
    client.send(b"SET k v\nDEL k\n")
    assert b"db.0" in client.ask("MEMORY", "STATS")
    client.ask("FLUSHALL")
    assert b"db.0" not in client.ask("MEMORY", "STATS")
