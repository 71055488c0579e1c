"""The commands and options that are newer than Redis 7.0, compared with Redis 8.0 and Valkey 9.1."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.differential.pair import RawReplies
from tests.support.servers import NEWER_KINDS, OurNode, RealRedis, Server, make_server
from tests.support.waiting import eventually

pytestmark = pytest.mark.newer_servers

_PARAGRAPHS = Path(__file__).with_name("newer_requests.txt").read_text().strip().split("\n\n")
_REQUESTS = dict(paragraph.removeprefix("# ").split("\n", 1) for paragraph in _PARAGRAPHS)


def _requests(topic: str) -> list[list[bytes]]:
    return [[word.encode() for word in shlex.split(request)] for request in re.split("[;\n]", _REQUESTS[topic])]


@pytest.fixture(scope="module", params=NEWER_KINDS)
def servers(request: pytest.FixtureRequest) -> Iterator[tuple[Server, Server]]:
    with OurNode(compatible_with=request.param, strict_compatibility="yes") as ours, make_server(request.param) as real:
        for server in (ours, real):
            server.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        yield ours, real


@pytest.mark.parametrize("protocol", [b"2", b"3"])
@pytest.mark.parametrize("topic", _REQUESTS)
def test_replies_are_equal(servers: tuple[Server, Server], topic: str, protocol: bytes) -> None:
    with closing(RawReplies(servers[0].port)) as ours, closing(RawReplies(servers[1].port)) as real:
        for connection in (ours, real):
            connection.ask(b"HELLO", protocol)
            connection.ask(b"FLUSHALL")
        for request in _requests(topic):
            assert ours.ask(*request) == real.ask(*request), request


def test_clients_have_the_same_fields(servers: tuple[Server, Server]) -> None:
    described = []
    for server in servers:
        with server.raw() as connection:
            for request in ("CLIENT NO-TOUCH ON", "CLIENT CAPA redirect", "CLIENT SETINFO LIB-NAME x", "WATCH a b"):
                connection.ask(*request.split())
            fields = dict(field.split("=") for field in connection.call("CLIENT", "INFO").decode().split())
        exact = ("flags", "capa", "watch", "lib-name", "lib-ver", "tot-net-in", "tot-net-out", "tot-cmds")
        described.append([*fields, *map(fields.get, exact)])
    assert described[0] == described[1]


@pytest.mark.parametrize("change", ["DEL x", "SET x text", "XGROUP DESTROY x g"])
def test_a_blocked_consumer_gets_the_same_error(servers: tuple[Server, Server], change: str) -> None:
    def error_of(server: Server) -> str:
        server.call("FLUSHALL")
        server.call("XGROUP", "CREATE", "x", "g", 0, "MKSTREAM")
        with server.raw() as consumer:
            consumer.send("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "x", ">")
            eventually(lambda: b"blocked_clients:1" in server.call("INFO", "clients"))
            server.call(*change.split())
            return str(consumer.reply())

    assert error_of(servers[0]) == error_of(servers[1])


@pytest.mark.real_redis
@pytest.mark.parametrize("is_ours_master", [True, False], ids=["to Redis 7.0", "from Valkey"])
def test_the_writes_of_valkey_reach_a_replica_of_another_version(is_ours_master: bool) -> None:
    master = OurNode(compatible_with="valkey-9.1") if is_ours_master else make_server("valkey-9.1")
    with master, RealRedis() if is_ours_master else OurNode() as replica, master.raw() as writer:
        master.call("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        replica.call("REPLICAOF", "127.0.0.1", master.port)
        writer.call("WAIT", 1, 0)
        for request in (*_requests("compare-and-set"), *_requests("msetex"), *_requests("polygons")):
            writer.ask(*request)
            writer.call("WAIT", 1, 0)
            for read in ("MGET k a b c", "EXPIRETIME k", "EXPIRETIME a", "ZRANGE t 0 -1 WITHSCORES"):
                assert replica.call(*read.split()) == master.call(*read.split()), request


@pytest.mark.parametrize("is_ours", [True, False], ids=["ours", "Valkey"])
def test_a_replica_redirects_capable_clients(is_ours: bool) -> None:
    node = OurNode(compatible_with="valkey-9.1") if is_ours else make_server("valkey-9.1")
    with node, node.raw() as capable, node.raw() as blocked, OurNode(requirepass="unknown") as master:
        for connection in (capable, blocked):
            connection.call("CLIENT", "CAPA", "redirect")
        blocked.send("BLPOP", "list", 0)
        eventually(lambda: b"blocked_clients:1" in node.call("INFO", "clients"))
        node.call("REPLICAOF", "127.0.0.1", master.port)
        replies = blocked.reply(), capable.ask("GET", "k"), capable.ask("SET", "k", "v")
        assert set(map(str, replies)) == {f"REDIRECT 127.0.0.1:{master.port}"}
        assert node.call("GET", "k") is None
        node.call("REPLICAOF", "NO", "ONE")
        assert capable.call("INCR", "k") == 1
