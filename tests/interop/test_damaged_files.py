"""Snapshots with damaged values. redis-server and our node load the same data from them, except for the damage."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest
import redis

from cluster.base.native.listpack_entries import encode_listpack
from cluster.store.persistence.rdb_format import RdbType
from tests.store.persistence.compact_samples import stored, stream, stream_node
from tests.store.persistence.rdb_samples import rdb
from tests.store.persistence.test_damaged_values import ENTRIES, NODE, raw_intset, with_count
from tests.support.servers import OurNode, RealRedis, Server

pytestmark = pytest.mark.real_redis

TWICE = stored(encode_listpack([b"a", b"1", b"b", b"2", b"a", b"3"]))
VALUES = {
    b"length": (RdbType.STREAM_LISTPACKS, stream([NODE], 5, 5, 3)),
    b"order": (
        RdbType.STREAM_LISTPACKS,
        stream([stream_node((5, 1), [b"f"], [ENTRIES[0], ENTRIES[2], ENTRIES[1]])], 3, 5, 3),
    ),
    b"hash": (RdbType.HASH_LISTPACK, TWICE),
    b"zset": (RdbType.ZSET_LISTPACK, TWICE),
    b"list": (RdbType.LIST_QUICKLIST_2, b"\x01\x02" + stored(with_count(encode_listpack([b"x", b"y"]), 9))),
    b"intset": (RdbType.SET_INTSET, stored(raw_intset(5, -1, 3))),
    b"sound": (RdbType.STRING, stored(b"v")),
}
QUESTIONS: dict[str, Callable[[redis.Redis[bytes]], Any]] = {
    "entries of the stream": lambda client: client.xrange("length"),
    "one entry of it": lambda client: client.xrange("length", "5-2", "5-2"),
    "entries in any order": lambda client: sorted(client.xrange("order")),
    "fields": lambda client: client.hmget("hash", "a", "b", "c"),
    "scores": lambda client: client.zmscore("zset", ["a", "b", "c"]),
    "elements": lambda client: client.lrange("list", 0, 1),
    "members": lambda client: client.smembers("intset"),
    "the sound key": lambda client: client.get("sound"),
    "keys": lambda client: sorted(client.keys()),
    "encodings": lambda client: [client.object("encoding", key) for key in sorted(VALUES)],
}


@pytest.fixture(scope="module")
def both() -> Iterator[tuple[redis.Redis[bytes], redis.Redis[bytes]]]:
    snapshot = rdb(*(bytes((code,)) + stored(key) + body for key, (code, body) in VALUES.items()))
    servers: list[Server] = [RealRedis(), OurNode()]
    for server in servers:
        (server.directory / "dump.rdb").write_bytes(snapshot)
    with servers[0] as real, servers[1] as ours, real.client() as theirs, ours.client() as mine:
        yield theirs, mine


@pytest.mark.parametrize("question", QUESTIONS)
def test_both_answer_alike(both: tuple[redis.Redis[bytes], redis.Redis[bytes]], question: str) -> None:
    real, ours = both
    assert QUESTIONS[question](ours) == QUESTIONS[question](real)


def test_what_was_wrong_is_right_here(both: tuple[redis.Redis[bytes], redis.Redis[bytes]]) -> None:
    real, ours = both
    counts = [
        (client.xlen("length"), client.hlen("hash"), client.zcard("zset"), client.llen("list")) for client in both
    ]
    assert counts == [(5, 3, 3, 9), (3, 2, 2, 2)]
    assert [client.sismember("intset", "5") for client in (real, ours)] == [0, 1]
    assert [entry_id for entry_id, _fields in ours.xrange("order")] == [b"5-1", b"5-2", b"5-3"]
