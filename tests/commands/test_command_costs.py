"""Tests of the cost of commands on small and large values. It may grow only if Redis documents that.

The requests below need little data: their arguments and replies have the same length for large and small values.
According to the complexity in COMMAND DOCS, their cost stays the same or grows with the logarithm. Each request is
sent twice, and the second one is measured. The first one may convert the value into a form that can be changed in
place, which needs one copy.

All other commands are in ``_GROWS`` or ``_HAS_NO_SIZE``. A new command must be added to one of them, or to the
requests.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import cluster.store.sessions.registry
from cluster.store.keyspace.reclaim import RECLAIMER
from tests.support.costs import allocated_bytes, counted_calls
from tests.support.sessions import HarnessClient, ServerHarness

SMALL, LARGE = 600, 9_600
"""The numbers of elements in the two values. A string has STRING_FACTOR times as many bytes."""
STRING_FACTOR = 100
_CALLS_MORE = 60
"""The allowed difference in calls, for a logarithm and for the element's place in a node or bucket."""
_BYTES_MORE = 48 << 10

Request = tuple[str | bytes | int, ...]


def _in_batches(client: HarnessClient, name: Request, size: int, element: Callable[[int], Request]) -> None:
    for start in range(0, size, 1000):
        words = [word for number in range(start, min(start + 1000, size)) for word in element(number)]
        client.ask(*name, *words)


def _string(client: HarnessClient, size: int) -> None:
    client.ask("SET", "k", b"1" * size * STRING_FACTOR)


def _changed_string(client: HarnessClient, size: int) -> None:
    _string(client, size)
    client.ask("SETRANGE", "k", 0, "2")


def _hash(client: HarnessClient, size: int) -> None:
    _in_batches(client, ("HSET", "k"), size, lambda number: (f"m{number}", number))


def _expiring_hash(client: HarnessClient, size: int) -> None:
    for start in range(0, size, 100):
        pairs = [word for number in range(start, start + 100) for word in (f"m{number}", str(number))]
        client.ask("HSETEX", "k", "EX", 9000 + start, "FIELDS", 100, *pairs)


def _set(client: HarnessClient, size: int) -> None:
    client.ask("SADD", "few", "m1", "m2", "x")
    _in_batches(client, ("SADD", "k"), size, lambda number: (f"m{number}",))


def _sorted_set(client: HarnessClient, size: int) -> None:
    client.ask("ZADD", "few", 1, "m1", 2, "m2", 3, "x")
    _in_batches(client, ("ZADD", "k"), size, lambda number: (number, f"m{number}"))


def _places(client: HarnessClient, size: int) -> None:
    _in_batches(client, ("GEOADD", "k"), size, lambda number: (number / 100, number / 200, f"m{number}"))


def _list(client: HarnessClient, size: int) -> None:
    _in_batches(client, ("RPUSH", "k"), size, lambda number: (f"m{number}",))


def _stream(client: HarnessClient, size: int) -> None:
    for number in range(1, size):
        client.ask("XADD", "k", f"{number}-1", "field", "text")
    client.ask("XGROUP", "CREATE", "k", "g", 0)
    client.ask("XREADGROUP", "GROUP", "g", "c", "COUNT", size // 2, "STREAMS", "k", ">")


def _keys(client: HarnessClient, size: int) -> None:
    _in_batches(client, ("MSET",), size, lambda number: (f"key{number}", "v"))


_OF_ANY_VALUE: list[Request] = [
    ("TYPE", "k"),
    ("TTL", "k"),
    ("PTTL", "k"),
    ("EXPIRETIME", "k"),
    ("PEXPIRETIME", "k"),
    ("EXPIRE", "k", 1000),
    ("PEXPIRE", "k", 1_000_000),
    ("EXPIREAT", "k", 1 << 33),
    ("PEXPIREAT", "k", 1 << 43),
    ("PERSIST", "k"),
    ("OBJECT", "ENCODING", "k"),
    ("OBJECT", "REFCOUNT", "k"),
    ("OBJECT", "IDLETIME", "k"),
    ("MEMORY", "USAGE", "k"),
    ("TOUCH", "k"),
    ("EXISTS", "k"),
    ("WATCH", "k"),
    ("RENAMENX", "k", "k"),
    ("RENAME", "k", "k"),
]
_OF_STRINGS: list[Request] = [
    ("STRLEN", "k"),
    ("GETBIT", "k", 77),
    ("GETRANGE", "k", 5, 9),
    ("SUBSTR", "k", -5, -2),
    ("BITCOUNT", "k", 1, 5),
    ("BITPOS", "k", 1, 1, 5),
    ("BITFIELD", "k", "GET", "u8", 9),
    ("BITFIELD_RO", "k", "GET", "u8", 9),
    ("INCR", "k"),
    ("DECR", "k"),
    ("INCRBY", "k", 2),
    ("DECRBY", "k", 2),
    ("INCRBYFLOAT", "k", "1.5"),
    ("SETNX", "k", "v"),
    ("MSETNX", "k", "v"),
    ("APPEND", "k", "x"),
    ("SETBIT", "k", 9, 1),
    ("SETRANGE", "k", 9, "xyz"),
    ("BITFIELD", "k", "INCRBY", "u8", 9, 1),
]
_REQUESTS: list[tuple[Callable[[HarnessClient, int], None], list[Request]]] = [
    (_string, [*_OF_ANY_VALUE, *_OF_STRINGS]),
    (_changed_string, [*_OF_ANY_VALUE, *_OF_STRINGS]),
    (
        _expiring_hash,
        [
            ("HMGET", "k", "m5", "x"),
            ("HSCAN", "k", 0),
            ("HRANDFIELD", "k"),
            ("HTTL", "k", "FIELDS", 1, "m5"),
            ("HEXPIRE", "k", 8000, "FIELDS", 1, "m5"),
            ("HSETEX", "k", "EX", 8000, "FIELDS", 1, "m6", 1),
            ("HGETEX", "k", "EX", 8000, "FIELDS", 1, "m7"),
        ],
    ),
    (
        _hash,
        [
            *_OF_ANY_VALUE,
            ("HGET", "k", "m5"),
            ("HMGET", "k", "m5", "x"),
            ("HLEN", "k"),
            ("HEXISTS", "k", "m5"),
            ("HSTRLEN", "k", "m5"),
            ("HRANDFIELD", "k"),
            ("HRANDFIELD", "k", 3),
            ("HRANDFIELD", "k", -3),
            ("HSCAN", "k", 0),
            ("HSET", "k", "m5", "1"),
            ("HMSET", "k", "m5", "1"),
            ("HSETNX", "k", "m5", "1"),
            ("HINCRBY", "k", "m5", 1),
            ("HINCRBYFLOAT", "k", "m5", "1.5"),
            ("HDEL", "k", "m6"),
        ],
    ),
    (
        _set,
        [
            *_OF_ANY_VALUE,
            ("SCARD", "k"),
            ("SORT", "k", "BY", "nosort", "DESC", "LIMIT", 2, 3),
            ("SISMEMBER", "k", "m5"),
            ("SMISMEMBER", "k", "m5", "x"),
            ("SRANDMEMBER", "k"),
            ("SRANDMEMBER", "k", 3),
            ("SRANDMEMBER", "k", -3),
            ("SSCAN", "k", 0),
            ("SINTER", "k", "few"),
            ("SINTERCARD", 2, "k", "few"),
            ("SINTERSTORE", "to", "k", "few"),
            ("SADD", "k", "x"),
            ("SREM", "k", "m6"),
            ("SMOVE", "k", "to", "m7"),
            ("SPOP", "k"),
            ("SPOP", "k", 3),
        ],
    ),
    (
        _sorted_set,
        [
            *_OF_ANY_VALUE,
            ("ZCARD", "k"),
            ("SORT", "k", "BY", "nosort", "DESC", "LIMIT", 2, 3),
            ("ZSCORE", "k", "m5"),
            ("ZMSCORE", "k", "m5", "x"),
            ("ZRANK", "k", "m500"),
            ("ZREVRANK", "k", "m500"),
            ("ZCOUNT", "k", 100, "+inf"),
            ("ZLEXCOUNT", "k", "-", "+"),
            ("ZRANGE", "k", 5, 9),
            ("ZREVRANGE", "k", 5, 9),
            ("ZRANGEBYSCORE", "k", 100, "+inf", "LIMIT", 0, 3),
            ("ZREVRANGEBYSCORE", "k", 100, "-inf", "LIMIT", 0, 3),
            ("ZRANGEBYLEX", "k", "-", "+", "LIMIT", 0, 3),
            ("ZREVRANGEBYLEX", "k", "+", "-", "LIMIT", 0, 3),
            ("ZRANGESTORE", "to", "k", 5, 9),
            ("ZRANDMEMBER", "k"),
            ("ZRANDMEMBER", "k", 3),
            ("ZRANDMEMBER", "k", -3),
            ("ZSCAN", "k", 0),
            ("ZINTER", 2, "k", "few"),
            ("ZINTERCARD", 2, "k", "few"),
            ("ZINTERSTORE", "to", 2, "k", "few"),
            ("ZADD", "k", 7.5, "m5"),
            ("ZINCRBY", "k", 100, "m5"),
            ("ZREM", "k", "m6"),
            ("ZPOPMIN", "k"),
            ("ZPOPMAX", "k"),
            ("ZMPOP", 1, "k", "MIN"),
            ("BZPOPMIN", "k", 0),
            ("BZPOPMAX", "k", 0),
            ("BZMPOP", 0, 1, "k", "MAX"),
            ("ZREMRANGEBYRANK", "k", 0, 1),
            ("ZREMRANGEBYSCORE", "k", 100, 101),
            ("ZREMRANGEBYLEX", "k", "[m200", "[m201"),
        ],
    ),
    (
        _places,
        [
            ("GEOPOS", "k", "m5"),
            ("GEOHASH", "k", "m5"),
            ("GEODIST", "k", "m5", "m6"),
            ("GEOADD", "k", 5, 5, "m5"),
            ("GEOSEARCH", "k", "FROMLONLAT", 1, 0.5, "BYRADIUS", 1, "km"),
            ("GEOSEARCHSTORE", "to", "k", "FROMLONLAT", 1, 0.5, "BYRADIUS", 1, "km"),
            ("GEORADIUS", "k", 1, 0.5, 1, "km"),
            ("GEORADIUS_RO", "k", 1, 0.5, 1, "km"),
            ("GEORADIUSBYMEMBER", "k", "m100", 1, "km"),
            ("GEORADIUSBYMEMBER_RO", "k", "m100", 1, "km"),
        ],
    ),
    (
        _list,
        [
            *_OF_ANY_VALUE,
            ("LLEN", "k"),
            ("SORT", "k", "BY", "nosort", "DESC", "LIMIT", 2, 3),
            ("LINDEX", "k", 0),
            ("LINDEX", "k", -1),
            ("LRANGE", "k", 0, 5),
            ("LRANGE", "k", -5, -1),
            ("LPOS", "k", "m20"),
            ("LSET", "k", 0, "x"),
            ("LSET", "k", -1, "x"),
            ("LINSERT", "k", "BEFORE", "m20", "x"),
            ("LTRIM", "k", 1, -2),
            ("LPUSH", "k", "x"),
            ("RPUSH", "k", "x"),
            ("LPUSHX", "k", "x"),
            ("RPUSHX", "k", "x"),
            ("LPOP", "k"),
            ("RPOP", "k", 3),
            ("LMPOP", 1, "k", "LEFT"),
            ("BLPOP", "k", 0),
            ("BRPOP", "k", 0),
            ("BLMPOP", 0, 1, "k", "LEFT"),
            ("LMOVE", "k", "k", "LEFT", "RIGHT"),
            ("BLMOVE", "k", "k", "LEFT", "RIGHT", 0),
            ("RPOPLPUSH", "k", "k"),
            ("BRPOPLPUSH", "k", "k", 0),
        ],
    ),
    (
        _stream,
        [
            *_OF_ANY_VALUE,
            ("XLEN", "k"),
            ("XRANGE", "k", "-", "+", "COUNT", 3),
            ("XREVRANGE", "k", "+", "-", "COUNT", 3),
            ("XREAD", "COUNT", 3, "STREAMS", "k", 100),
            ("XREADGROUP", "GROUP", "g", "c", "COUNT", 2, "STREAMS", "k", ">"),
            ("XREADGROUP", "GROUP", "g", "c", "COUNT", 2, "STREAMS", "k", 0),
            ("XPENDING", "k", "g"),
            ("XPENDING", "k", "g", "-", "+", 3),
            ("XINFO", "STREAM", "k"),
            ("XINFO", "GROUPS", "k"),
            ("XINFO", "CONSUMERS", "k", "g"),
            ("XACK", "k", "g", "5-1"),
            ("XCLAIM", "k", "g", "d", 0, "7-1"),
            ("XAUTOCLAIM", "k", "g", "d", 0, 0, "COUNT", 3),
            ("XDEL", "k", "9-1"),
            ("XTRIM", "k", "MAXLEN", "~", 1 << 40),
            ("XADD", "k", "MAXLEN", "~", 1 << 40, "*", "field", "text"),
            ("XSETID", "k", "99999999999999-1"),
            ("XGROUP", "CREATECONSUMER", "k", "g", "e"),
            ("XGROUP", "DELCONSUMER", "k", "g", "e"),
            ("XGROUP", "SETID", "k", "g", "$"),
            ("XGROUP", "CREATE", "k", "h", "$"),
        ],
    ),
    (
        _keys,
        [
            ("DBSIZE",),
            ("RANDOMKEY",),
            ("SCAN", 0),
            ("INFO", "memory"),
            ("INFO", "keyspace"),
            ("MEMORY", "STATS"),
            ("MEMORY", "DOCTOR"),
            ("GET", "key5"),
            ("MGET", "key5", "x"),
            ("GETEX", "key5"),
            ("GETSET", "key5", "v"),
            ("SET", "key5", "v"),
            ("SETEX", "key5", 10, "v"),
            ("PSETEX", "key5", 10_000, "v"),
            ("MSET", "key5", "v"),
            ("MOVE", "key6", 1),
            ("COPY", "key7", "to"),
            ("GETDEL", "key8"),
            ("DEL", "key9"),
            ("UNLINK", "key10"),
        ],
    ),
]

_GROWS = {
    *("bitop", "dump", "hgetall", "hkeys", "hvals", "keys", "lcs", "lrem", "migrate", "restore", "sdiff", "sdiffstore"),
    *("smembers", "sort_ro", "sunion", "sunionstore", "xgroup|destroy", "zdiff", "zdiffstore", "zunion"),
    "zunionstore",
}
_GROUPS = ["bitmap", "geo", "generic", "hash", "hyperloglog", "list", "set", "sorted-set", "stream", "string"]
_HAS_NO_SIZE = {"wait", "pfadd", "pfcount", "pfmerge", "pfdebug", "pfselftest"}
_NEEDS_A_POLICY = {"object|freq"}


@pytest.fixture
def benches() -> Iterator[tuple[HarnessClient, HarnessClient]]:
    with ServerHarness() as small, ServerHarness() as large:
        yield small.connect(), large.connect()
    while RECLAIMER.drain(1_000_000):
        pass


def _cost(client: HarnessClient, request: Request) -> tuple[int, int]:
    """Return the calls and allocated bytes of the second and third of equal requests."""
    client.ask(*request)
    count_memory = client.session.db.keyspace.table_bytes  # Otherwise it depends on the time which pass does this.
    count_memory()
    with counted_calls() as calls:
        client.ask(*request)
        count_memory()
    return calls.count, allocated_bytes([lambda: client.ask(*request)])


@pytest.mark.isolated
@pytest.mark.parametrize(("fill", "requests"), _REQUESTS, ids=[fill.__name__[1:] for fill, _ in _REQUESTS])
@pytest.mark.slow
def test_no_cost_grows_that_does_not_grow_in_redis(
    benches: tuple[HarnessClient, HarnessClient], fill: Callable[[HarnessClient, int], None], requests: list[Request]
) -> None:
    small, large = benches
    fill(small, SMALL)
    fill(large, LARGE)
    grown = []
    for request in requests:
        few_calls, few_bytes = _cost(small, request)
        calls, size = _cost(large, request)
        if calls > 1.5 * few_calls + _CALLS_MORE or size > few_bytes + _BYTES_MORE:
            grown.append(f"{request}: {few_calls} → {calls} calls, {few_bytes} → {size} bytes")
    assert not grown, "\n".join(grown)


def test_every_command_with_a_value_is_counted() -> None:
    """Each command is in the requests above, or its documented cost grows."""
    path = Path(cluster.store.sessions.registry.__file__).parent / "command_docs.json"
    names = set()
    for name, docs in json.loads(path.read_bytes()):
        if docs["group"] in _GROUPS:
            names |= {name, *(each for each in docs.get("subcommands", ()) if not each.endswith("|help"))}
    counted = {str(request[0]).lower() for _fill, requests in _REQUESTS for request in requests}
    counted |= {
        f"{request[0]}|{request[1]}".lower() for _fill, requests in _REQUESTS for request in requests if request[1:]
    }
    assert names - counted == _GROWS | _HAS_NO_SIZE | _NEEDS_A_POLICY
