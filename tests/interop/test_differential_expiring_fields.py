"""Random requests for expiring hash fields: the same replies, events and counters as from Redis 8 and Valkey 9.

Times are far ahead or have passed, so no field expires during a run. A replica of the other family follows our node.
"""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.differential.servers import release_of
from tests.support.every_type import FAR_MS
from tests.support.examples import scaled
from tests.support.replication import follow, in_sync
from tests.support.servers import Kind, OurNode, make_server
from tests.support.wire import RawConnection, ReplyError

pytestmark = pytest.mark.newer_servers

REQUESTS = scaled(1500)
KEYS = ("h", "h", "h", "i", "text")
FIELDS = ("a", "b", "c", "d", "e", "7", "")
TEXTS = ("1", "2", "1.5", "x")
ODD_WORDS = ("x", "0", "-1", "2", "fields", "nx", "XX", "gt", "LT", "FNX", "fxx", "KEEPTTL", "persist", "EXAT")
TIMES = {
    "EX": (0, -1, 2**63 - 1),
    "PX": (0, "soon", 2**63 - 1),
    "EXAT": (1, 2**62, *(FAR_MS // 1000 + step for step in range(6))),
    "PXAT": (0, *(FAR_MS + 300 * step for step in range(8))),
}
EXPIRE = {"EX": "HEXPIRE", "PX": "HPEXPIRE", "EXAT": "HEXPIREAT", "PXAT": "HPEXPIREAT"}


def random_request(rng: random.Random) -> list[Any]:
    key, fields = rng.choice(KEYS), rng.choices(FIELDS, k=rng.randint(1, 3))
    pairs = [word for field in fields for word in (field, rng.choice(TEXTS))]
    unit = rng.choice(("EX", "PX", *("EXAT", "PXAT") * 4))
    time, named = rng.choice(TIMES[unit]), ["FIELDS", len(fields), *fields]
    condition = rng.choice(([], [], [], ["FNX"], ["FXX"], ["NX"], ["XX"]))
    newer: list[list[Any]] = [
        [EXPIRE[unit], key, time, *rng.sample(("NX", "XX", "GT", "LT"), rng.choice((0, 0, 1, 1, 2))), *named],
        ["HSETEX", key, *condition, *rng.choice(([], ["KEEPTTL"], [unit, time], [unit, time])), *named[:2], *pairs],
        ["HGETEX", key, *rng.choice(([], ["PERSIST"], [unit, time])), *named],
        [rng.choice(("HPERSIST", "HGETDEL", "HEXPIRETIME", "HPEXPIRETIME")), key, *named],
    ]
    older: list[list[Any]] = [
        ["HSET", key, *pairs],
        [rng.choice(("HDEL", "HMGET")), key, *fields],
        [rng.choice(("HGET", "HEXISTS", "HSTRLEN")), key, fields[0]],
        [rng.choice(("HSETNX", "HINCRBY", "HINCRBYFLOAT")), key, fields[0], 1],
        rng.choice(
            (
                ["COPY", "h", "i", "REPLACE"],
                ["RENAME", "i", "h"],
                ["HLEN", key],
                ["HSET", key, "e", "long" * 20],
                ["DEL", "h"],
            )
        ),
    ]
    if rng.random() < 0.35:
        return rng.choice(older)
    request = rng.choice(newer)
    if rng.random() < 0.25 and unit.endswith("AT"):
        place = rng.randrange(2, len(request))
        request[place : place + rng.randint(0, 1)] = rng.choices(ODD_WORDS, k=rng.randint(0, 2))
    return request


def lacks_the_word_fields(request: list[Any]) -> bool:
    """Return whether a command without options has another word in the place of FIELDS."""
    return request[0] in ("HPERSIST", "HGETDEL", "HEXPIRETIME", "HPEXPIRETIME") and str(request[2]).upper() != "FIELDS"


def contents(connection: RawConnection, key: str, *, in_order: bool = False) -> list[Any]:
    flat = connection.call("HGETALL", key)
    times = connection.call("HPEXPIRETIME", key, "FIELDS", len(flat) // 2, *flat[::2]) if flat else []
    rows = list(zip(flat[::2], flat[1::2], times, strict=True))
    return rows if in_order else sorted(rows)


def outcome(connection: RawConnection, listener: RawConnection, request: list[Any]) -> list[Any]:
    reply = connection.ask(*request)
    connection.call("PUBLISH", "__end", "")
    events = list(iter(lambda: listener.reply()[2:], [b"__end", b""]))
    encoding = connection.call("OBJECT", "ENCODING", "h")
    rows = contents(connection, "h", in_order=encoding != b"hashtable")
    return [str(reply) if isinstance(reply, ReplyError) else reply, events, encoding, rows]


@pytest.mark.parametrize(
    ("version", "other", "counter"),
    [("redis-8.0", "valkey-9.1", "expired_subkeys"), ("valkey-9.1", "redis-8.0", "expired_fields")],
)
@pytest.mark.scaled
def test_random_requests(version: Kind, other: Kind, counter: str) -> None:
    options: dict[str, Any] = {"notify_keyspace_events": "EA"}
    rng = random.Random(1)
    with (
        make_server(version, **options) as real,
        OurNode(compatible_with=version, repl_diskless_sync_delay=0, **options) as ours,
        make_server(other) as replica,
        real.raw() as to_real,
        real.raw() as real_events,
        ours.raw() as to_ours,
        ours.raw() as our_events,
        replica.raw() as to_replica,
    ):
        follow(replica, ours)
        for connection, listener in ((to_real, real_events), (to_ours, our_events)):
            connection.call("SET", "text", "x")
            listener.call("PSUBSCRIBE", "__*")
        takes_any_word = release_of(real) == "valkey-9.1.0"  # Valkey 9.1.2 checks the word FIELDS, and 9.1.0 does not.
        for number in range(REQUESTS):
            request = random_request(rng)
            if takes_any_word and lacks_the_word_fields(request):
                assert str(to_ours.ask(*request)).startswith(("ERR syntax error", "ERR wrong number of arg")), request
            else:
                assert outcome(to_ours, our_events, request) == outcome(to_real, real_events, request), request
            if number % 100 == 0:
                in_sync(ours, replica)
                assert contents(to_replica, "h") == contents(to_ours, "h")
        assert ours.info("stats")[counter] == real.info("stats")[counter]
        assert ours.info("keyspace") == real.info("keyspace")
        assert replica.info("stats")["unexpected_error_replies"] == "0"
