"""Tests of the faults of single commands, of time, and of the record."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
import redis
from hypothesis import given
from hypothesis import strategies as st

import hashslot
from cluster.slots import hashing
from hashslot import slots

HOUR_S = 3600


@pytest.fixture
def servers() -> Iterator[hashslot.Replication]:
    with hashslot.Replication(replicas=1) as started:
        yield started


@pytest.fixture
def client(servers: hashslot.Replication) -> Iterator[redis.Redis]:
    with servers.client(retry=None, socket_timeout=60) as client:
        yield client


def send(server: hashslot.Server, *command: Any) -> redis.Connection:
    """Send a command that blocks. Return its connection."""
    connection = redis.Connection(port=server.port, host=server.host, socket_timeout=60)
    connection.send_command(*command)
    return connection


@pytest.mark.slow
def test_a_write_with_a_lost_reply_is_done_and_replicated(servers: hashslot.Replication, client: redis.Redis) -> None:
    servers.lose_reply(count=4)
    assert client.get("visits") is None
    assert client.delete("visits") == 0
    writes = (
        lambda: client.incr("visits"),
        client.pipeline().incr("visits").execute,
        client.pipeline(transaction=False).incr("visits").incr("never").execute,
        client.register_script("return redis.call('incr', 'visits')"),  # The first attempt gets NOSCRIPT.
    )
    for write in writes:
        with pytest.raises(redis.ConnectionError):
            write()
    assert client.incr("visits") == 5
    servers.wait_for_replicas()
    assert servers.replicas[0].call("MGET", "visits", "never") == [b"5", None]


def test_the_reply_to_a_named_read_is_lost_too(servers: hashslot.Replication, client: redis.Redis) -> None:
    servers.lose_reply(command="config get")
    assert client.incr("visits") == 1
    with pytest.raises(redis.ConnectionError):
        client.config_get("port")


def test_the_next_commands_fail_and_do_nothing(servers: hashslot.Replication, client: redis.Redis) -> None:
    servers.fail_next("BUSY try later", count=2, command="INCRBY", key="visits")
    assert client.get("visits") is None
    assert client.incrby("others") == 1
    with pytest.raises(redis.ResponseError, match="BUSY try later"):
        client.incrby("visits")
    with pytest.raises(redis.exceptions.ExecAbortError, match="BUSY try later"):
        client.pipeline().incrby("visits").execute()
    assert client.incrby("visits") == 1

    servers.fail_next()
    servers.heal()
    assert client.incrby("visits") == 2
    with pytest.warns(hashslot.UnusedFault):
        servers.report_unused_faults()
    with pytest.raises(hashslot.ReplyError, match="unknown command 'GTE'"):
        servers.fail_next(command="GTE")


@pytest.mark.parametrize("end", ["advance", "heal"])
def test_a_slow_command_is_done_before_its_reply(servers: hashslot.Replication, client: redis.Redis, end: str) -> None:
    servers.slow_next(HOUR_S, command="INCR")
    connection = send(servers.master, "INCR", "visits")
    connection.send_command("GET", "visits")
    servers.wait_for(lambda: client.get("visits") == b"1")
    assert client.ping()
    assert not connection.can_read()

    servers.advance(HOUR_S) if end == "advance" else servers.heal()
    assert [connection.read_response(), connection.read_response()] == [1, b"1"]
    servers.slow_next(0.01)
    assert client.incr("visits") == 2


def test_time_expires_keys_and_wakes_queues(servers: hashslot.Replication, client: redis.Redis) -> None:
    client.set("lock", "mine", ex=2 * HOUR_S)
    client.execute_command("HSETEX", "sessions", "EX", 2 * HOUR_S, "FIELDS", 1, "ann", "token")
    client.xgroup_create("jobs", "workers", mkstream=True)
    client.xadd("jobs", {"do": "it"})
    client.xreadgroup("workers", "one", {"jobs": ">"})
    worker = send(servers.master, "BLPOP", "queue", 2 * HOUR_S)
    servers.wait_for(lambda: client.info("clients")["blocked_clients"] == 1)

    servers.advance(HOUR_S)
    assert 0 < client.ttl("lock") <= HOUR_S
    assert not worker.can_read()
    servers.advance(HOUR_S)
    assert client.dbsize() == 1
    assert worker.read_response() is None
    assert client.xautoclaim("jobs", "workers", "other", HOUR_S * 1000, justid=True)
    servers.wait_for_replicas()
    assert servers.replicas[0].call("DBSIZE") == 1
    with pytest.raises(ValueError, match="between 0 and 100 years"):
        servers.advance(-1)


@pytest.mark.slow
def test_all_nodes_of_a_cluster_share_the_time_until_a_reset() -> None:
    def days() -> set[int]:
        return {round((int(node.call("TIME")[0]) - began) / 86_400) for node in servers.nodes}

    with hashslot.Cluster(2, 1) as servers:
        began = int(servers.nodes[0].call("TIME")[0])
        servers.kill("replica-1")
        servers.pause("replica-2")
        servers.advance(1000 * 86_400)
        servers.restart("replica-1")
        servers.heal()
        assert days() == {1000}
        assert servers.masters == servers.nodes[:2]
        assert 1 < servers.masters <= 2 and servers.masters - 1 == 3 - servers.masters == servers.masters // 2
        servers.reset()
        assert days() == {0}

        with pytest.raises(ValueError, match="name a node or a key"):
            servers.lose_reply()
        with servers.record() as record:
            servers.client().mset_nonatomic({"a": 1, "b": 2})
            servers.half_migrate("a")
        assert {command.server for command in record.commands} == set(servers.masters)
        assert record.names == ["MSET", "MSET"]
        assert servers.keys_without_expiry() == [b"a", b"b"]


def test_a_record_counts_round_trips(servers: hashslot.Replication, client: redis.Redis) -> None:
    client.get("before")
    with servers.record() as record:
        client.set("order:17", b"\xff\r\n")
        servers.delay("master", 0.001)
        client.pipeline(transaction=False).get("a").get("b").execute()
        servers.heal()
        pipeline = client.pipeline(transaction=False)
        for number in range(100):  # The server needs several reads for these.
            pipeline.get(f"order:{number}")
        pipeline.execute()
        client.get("a")
        client.get("a")
    client.get("after")

    assert record.names == ["SET", *["GET"] * 104]
    assert record.round_trips == 5
    assert record.commands[0].arguments == (b"order:17", b"\xff\r\n")


def test_a_record_has_only_the_application_and_survives_a_crash() -> None:
    with hashslot.Sentinel(1, 1, password="secret") as servers:
        record = servers.record()
        servers.client().set("order:17", "paid")
        first = servers.kill(servers.master)
        servers.wait_until_ok()
        servers.restart(first)
        assert servers.master is not first
        servers.wait_until_ok()
        first.client().get("order:17")

    assert list(map(str, record.commands)) == ["SET order:17 paid", "GET order:17"]


def test_a_record_finds_what_a_cluster_refuses(servers: hashslot.Replication, client: redis.Redis) -> None:
    record = servers.record()
    client.mget("{user:1}:name", "{user:1}:mail")
    client.sort("ids", by="nosort")
    client.set("session", 1, ex=HOUR_S)
    client.copy("db", "{db}2")
    assert record.cluster_problems == []

    client.mget("a", "b")
    client.pipeline().get("a").get("b").execute()
    client.eval("return 1", 2, "a", "b")
    client.sort("ids", by="weight:*")
    servers.client(db=1).set("page", 1)
    assert [command.name for command in record.cluster_problems] == ["MGET", "EXEC", "EVAL", "SORT", "SET"]
    assert servers.keys_without_expiry() == [b"page"]


@given(st.text("ab{}").map(str.encode) | st.binary())
def test_slots_are_those_of_the_server(key: bytes) -> None:
    assert slots.key_slot(key) == hashing.key_slot(key)
