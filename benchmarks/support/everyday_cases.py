"""The requests that applications send: caches, sessions, locks, queues, rankings, rate limits and scripts.

Semicolons separate requests. `#` stands for a number from 1 to 20,000, and `%` for one from 00 to 99. Both keep their
values within one run of a case.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import attrs


@attrs.frozen
class Case:
    """The requests for one task of an application."""

    requests: str
    data: str = ""
    """Runs once for each number before the measurement."""
    greeting: str = ""
    """Runs on each connection before the measurement."""


_STRINGS: Final = "SET k:# value EX 600"
_HASHES: Final = "HSET h:# a 1 b 2 c 3"
_RANKING: Final = "ZADD z # m#"
_PLACES: Final = "GEOADD g 13.# 52.# m#"
_COUNT: Final = "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 60) end return n"
_UNLOCK: Final = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0"

GROUPS: Final[Mapping[str, Mapping[str, Case]]] = {
    "strings and keys": {
        "SET": Case("SET k:# value"),
        "GET": Case("GET k:#", _STRINGS),
        "SET EX": Case(_STRINGS),
        "SET NX PX": Case("SET l:# token NX PX 30000"),
        "GETEX": Case("GETEX k:# EX 600", _STRINGS),
        "EXPIRE": Case("EXPIRE k:# 600", _STRINGS),
        "TTL": Case("TTL k:#", _STRINGS),
        "EXISTS": Case("EXISTS k:#", _STRINGS),
        "SET and DEL": Case("SET k:# value; DEL k:#"),
        "MGET": Case("MGET" + " {t}#" * 10, "SET {t}# value"),
        "INCRBYFLOAT": Case("INCRBYFLOAT f:# 1.5"),
        "SETBIT": Case("SETBIT b # 1"),
        "BITFIELD": Case("BITFIELD b INCRBY u8 # 1"),
        "PFADD": Case("PFADD p #"),
        "SCAN": Case("SCAN 0 MATCH k:1* COUNT 100", _STRINGS),
    },
    "collections": {
        "HGET": Case("HGET h:# b", _HASHES),
        "HMGET": Case("HMGET h:# a c", _HASHES),
        "HGETALL": Case("HGETALL h:#", _HASHES),
        "HINCRBY": Case("HINCRBY h:# a 1", _HASHES),
        "HINCRBYFLOAT": Case("HINCRBYFLOAT h:# a 1.5", _HASHES),
        "HSET and HDEL": Case("HSET h:# d 4; HDEL h:# d", _HASHES),
        "capped list": Case("LPUSH l:% #; LTRIM l:% 0 49"),
        "SMEMBERS": Case("SMEMBERS s:%", "SADD s:% m%#"),
        "SADD and SREM": Case("SADD s:% m#; SREM s:% m#"),
        "SINTER": Case("SINTER {s}% {s}07", "SADD {s}% m#"),
        "ZINCRBY": Case("ZINCRBY z 1 m#", _RANKING),
        "ZSCORE": Case("ZSCORE z m#", _RANKING),
        "top ten": Case("ZREVRANGE z 0 9 WITHSCORES", _RANKING),
        "ZRANGEBYSCORE": Case("ZRANGEBYSCORE z # +inf LIMIT 0 10", _RANKING),
        "ZCOUNT": Case("ZCOUNT z # +inf", _RANKING),
        "GEOADD": Case(_PLACES),
        "GEOSEARCH": Case("GEOSEARCH g FROMLONLAT 13.# 52.# BYRADIUS 200 m ASC COUNT 10", _PLACES),
    },
    "transactions, scripts, queues and PUBLISH": {
        "counter in MULTI": Case("MULTI; INCR c:#; EXPIRE c:# 60; EXEC"),
        "sliding window": Case("MULTI; ZREMRANGEBYSCORE w:% 0 #; ZADD w:% # m#; ZCARD w:%; EXPIRE w:% 60; EXEC"),
        "WATCH": Case("WATCH k:#; GET k:#; MULTI; SET k:# new; EXEC", _STRINGS),
        "rate limit in a script": Case(f'EVAL "{_COUNT}" 1 r:#'),
        "lock with a script": Case(f'SET l:# t NX; EVAL "{_UNLOCK}" 1 l:# t'),
        "queue": Case("LPUSH q #; BRPOP q 1"),
        "reliable queue": Case("LPUSH {q}a #; LMOVE {q}a {q}b RIGHT LEFT; LREM {q}b 1 #"),
        "XADD": Case("XADD x MAXLEN ~ 10000 * a # b 2"),
        "consumer group": Case(
            "XADD x * a #; XREADGROUP GROUP g c COUNT 1 STREAMS x >",
            greeting="DEL x; XGROUP CREATE x g $ MKSTREAM",
        ),
        "PUBLISH": Case("PUBLISH c:# hello"),
        "SPUBLISH": Case("SPUBLISH c:# hello"),
    },
    "settings and reports": {
        "as an ACL user": Case(
            "GET k:#; SET k:# value", _STRINGS, "ACL SETUSER app on nopass ~k:* +@read +@write; AUTH app x"
        ),
        "with keyspace events": Case(_STRINGS, greeting="CONFIG SET notify-keyspace-events KEA"),
        "with tracking": Case("GET k:#", _STRINGS, "HELLO 3; CLIENT TRACKING ON"),
        "CLUSTER SLOTS": Case("CLUSTER SLOTS"),
        "INFO": Case("INFO"),
    },
}
CASES: Final = {name: case for group in GROUPS.values() for name, case in group.items()}
