"""Tests that nothing of one test reaches the next, with Hashslot's servers and with Redis."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import redis

import hashslot

Connect = Callable[..., redis.Connection]


@pytest.fixture(scope="module", params=["hashslot", pytest.param("redis-server", marks=pytest.mark.real_redis)])
def program(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def shared_node(program: str) -> Iterator[hashslot.Node]:
    with hashslot.Node(server=program) as server:
        yield server


@pytest.fixture
def server(shared_node: hashslot.Node) -> hashslot.Node:
    shared_node.reset()
    return shared_node


@pytest.fixture
def connect(server: hashslot.Node) -> Iterator[Connect]:
    """Provide a function that opens a connection, and sends requests in one piece without reading the replies."""

    def open_one(*requests: str) -> redis.Connection:
        connection = redis.Connection(server.host, server.port, protocol=2, socket_timeout=60)
        stack.callback(connection.disconnect)
        connection.send_packed_command([b"".join(connection.pack_commands([text.split() for text in requests]))])
        return connection

    with contextlib.ExitStack() as stack:
        yield open_one


def flags(server: hashslot.Node) -> list[bytes]:
    return sorted(field[6:] for field in server.call("CLIENT", "LIST").split() if field.startswith(b"flags="))


def test_busy_clients_end_and_idle_ones_stay(server: hashslot.Node, connect: Connect) -> None:
    idle = connect("CLIENT ID")
    idle_id = idle.read_response()
    blocked = connect("BLPOP jobs 0")
    connect("BLPOP jobs 0", "SET late 1")
    for request in ("SUBSCRIBE news", "MONITOR", "CLIENT TRACKING on", "MULTI"):
        connect(request).read_response()
    server.wait_for(lambda: flags(server).count(b"b") == 2)

    server.reset()

    assert flags(server) == [b"N", b"N", b"U"]
    assert blocked.read_response() is None
    assert server.call("DBSIZE") == 0
    idle.send_command("CLIENT", "ID")
    assert idle.read_response() == idle_id


def test_kept_clients_stay(server: hashslot.Node, connect: Connect) -> None:
    connect("SUBSCRIBE news").read_response()
    with server.keeping_clients():
        connect("SUBSCRIBE news").read_response()
    server.reset()
    assert server.call("PUBLISH", "news", "hello") == 1


@pytest.mark.parametrize(
    ("requests", "question", "answer"),
    [
        (["CONFIG SET timeout 77", "CONFIG RESETSTAT"], "CONFIG GET timeout", [b"timeout", b"0"]),
        (["ACL SETUSER guest", "CONFIG RESETSTAT", "LATENCY RESET"], "ACL USERS", [b"default"]),
        (["CONFIG SET timeout 77", "DEBUG RESTART"], "CONFIG GET timeout", [b"timeout", b"0"]),
        (["DEBUG FAULT REFUSE-WRITES"], "SET order:17 paid", True),
        (["CLIENT PAUSE 1000000 ALL"], "PING", True),
        (["GET order:17"], "INFO stats", lambda info: info["keyspace_misses"] == 0),
    ],
    ids=lambda value: ", ".join(value) if isinstance(value, list) and isinstance(value[0], str) else "",
)
@pytest.mark.slow
def test_changes_are_undone(server: hashslot.Node, requests: list[str], question: str, answer: Any) -> None:
    for request in requests:
        with contextlib.suppress(ConnectionError, hashslot.ReplyError):  # Redis has no faults.
            server.call(*request.split())
    if "PAUSE" not in requests[0]:
        server.wait_until_ok()
    server.reset()
    if isinstance(answer, list):
        assert server.call(*question.split()) == answer
    else:
        with server.client(socket_timeout=30) as client:
            reply = client.execute_command(*question.split())
        assert answer(reply) if callable(answer) else reply


def test_the_connection_of_call_returns_to_its_first_state(server: hashslot.Node) -> None:
    server.call("SELECT", 5)
    server.call("MULTI")
    server.reset()
    assert b" db=0 " in server.call("CLIENT", "INFO")


def test_a_record_costs_no_restart() -> None:
    with hashslot.Node() as server:
        pid = server.nodes[0].pid
        for _ in range(2):
            server.record()
            server.reset()
        assert server.nodes[0].pid == pid


def test_a_saved_snapshot_does_not_return(server: hashslot.Node) -> None:
    pid = server.nodes[0].pid
    server.call("SET", "order:17", "paid")
    server.call("SAVE")
    server.reset()
    assert server.nodes[0].pid == pid
    server.restart(server.kill())
    server.wait_for(lambda: server.call("DBSIZE") >= 0)
    assert server.call("DBSIZE") == 0


@pytest.mark.slow
def test_sentinels_and_replicas_forget_their_changes(program: str) -> None:
    def settings() -> list[Any]:
        masters = [dict(zip(row[::2], row[1::2], strict=True)) for row in sentinel.call("SENTINEL", "MASTERS")]
        quorums = {master[b"name"]: master[b"quorum"] for master in masters}
        return [quorums, sentinel.call("SENTINEL", "CONFIG", "GET", "announce-port"), sentinel.call("ACL", "USERS")]

    with hashslot.Sentinel(1, 1, server=program) as servers:
        _, replica, sentinel = servers.nodes
        pid, first = sentinel.pid, settings()
        digest = replica.call("SCRIPT", "LOAD", "return 1")
        servers.reset()
        assert (sentinel.pid, replica.call("SCRIPT", "EXISTS", digest)) == (pid, [0])

        for request in ("SET mymaster quorum 5", "REMOVE mymaster", "CONFIG SET announce-port 1"):
            sentinel.call("SENTINEL", *request.split())
            servers.reset()
            assert settings() == first


@pytest.mark.filterwarnings("error::hashslot.UnusedFault")
def test_a_fault_that_has_hit_nothing_is_reported() -> None:
    with hashslot.Node() as server:
        server.fail_next(count=5, command="GET")
        server.lose_reply(command="config get", key="order:17")
        with server.client() as client, pytest.raises(redis.ResponseError):
            client.get("order:17")
        server.heal()
        server.slow_next(1)
        with pytest.warns(hashslot.UnusedFault) as caught:
            server.reset()
        assert [str(warning.message).partition(" on ")[0] for warning in caught] == [
            "the fault lose_reply(command='CONFIG GET', key=b'order:17')",
            "the fault slow_next()",
        ]
