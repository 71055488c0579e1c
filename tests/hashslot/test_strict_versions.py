"""Tests of ``strict=True``: a server refuses what its version lacks."""

from __future__ import annotations

from typing import Any

import pytest

import hashslot
from tests.support.real_servers import newer_program

OF_REDIS_8 = (
    "HEXPIRE hash 10 FIELDS 1 field",
    "VCARD vectors",
    "CLIENT SETINFO lib-name shop",
    "CLIENT KILL MAXAGE 99999",
    "ZRANK ranks member WITHSCORE",
    "HSCAN hash 0 NOVALUES",
    "XREAD STREAMS stream +",
)
OF_VALKEY = ("SET key value IFEQ old", "DELIFEQ key old", "SHUTDOWN FAILOVER", "ZSCAN ranks 0 NOSCORES")
OF_SENTINELS = ("SENTINEL FAILOVER unknown COORDINATED", "CLIENT KILL MAXAGE 99999")


def ask(server: hashslot.Server, *words: str) -> Any:
    try:
        return server.call(*words)
    except hashslot.ReplyError as refusal:
        return f"-{refusal}"


def answers(server: hashslot.Server, request: str) -> list[Any]:
    """Return the replies to a request alone, in a script and in a transaction."""
    server.call("HSET", "hash", "field", "value")
    words = request.split()
    requests = [words, ["EVAL", "return redis.pcall(unpack(ARGV))", "0", *words]]
    if words[0] != "SHUTDOWN":
        requests += [["MULTI"], words, ["EXEC"]]
    return [repr(ask(server, *each)) for each in requests]


def arities(server: hashslot.Server) -> set[tuple[bytes, int]]:
    return {(row[0], row[1]) for command in server.call("COMMAND") for row in (command, *command[9])}


@pytest.mark.parametrize("strict", [True, False])
def test_only_a_strict_server_lacks_the_additions_of_redis_8(strict: bool) -> None:
    with hashslot.Node(version="redis-7.0", strict=strict) as servers:
        (server,) = servers.nodes
        server.call("HSET", "hash", "field", "value")
        assert {str(ask(server, *request.split())).startswith("-ERR") for request in OF_REDIS_8} == {strict}
        assert (server.call("COMMAND", "INFO", "hexpire") == [None]) == strict


@pytest.mark.slow
@pytest.mark.real_redis
@pytest.mark.parametrize(
    ("version", "program"),
    [
        ("redis-7.0", "redis-server"),
        pytest.param("redis-8.0", newer_program("redis-server"), marks=pytest.mark.newer_servers, id="redis-8.0"),
        pytest.param("valkey-9.1", newer_program("valkey-server"), marks=pytest.mark.newer_servers, id="valkey-9.1"),
    ],
)
def test_a_strict_server_answers_like_the_real_one(version: str, program: str) -> None:
    with hashslot.Sentinel(0, 1, version=version, strict=True) as ours, hashslot.Sentinel(0, 1, server=program) as real:
        for request in (*OF_REDIS_8, *OF_VALKEY):
            assert answers(ours.nodes[0], request) == answers(real.nodes[0], request), request
        for request in OF_SENTINELS:
            assert ask(ours.nodes[1], *request.split()) == ask(real.nodes[1], *request.split()), request
        for one, other in zip(ours.nodes, real.nodes, strict=True):
            assert arities(one) <= arities(other)
