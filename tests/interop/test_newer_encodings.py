"""Lists and sets change their encoding when those of Redis 8.0 and Valkey 9.1 do."""

from __future__ import annotations

import pytest

from cluster.base.compat.table import REDIS_8_0, VALKEY_9_1
from tests.support.differential.pair import Pair

pytestmark = pytest.mark.newer_servers


def numbers(first: int, stop: int, prefix: str = "") -> str:
    return " ".join(f"{prefix}{number}" for number in range(first, stop))


STORIES = [
    "CONFIG SET list-max-listpack-size 4; RPUSH k a b c d; LMOVE k k LEFT RIGHT; RPUSH k e; RPOP k; COPY k o; RPOP k;"
    "DEBUG RELOAD; LINSERT k AFTER b x; LMOVE o k LEFT LEFT; LTRIM k 0 0; RPUSH k 1 2 3 4; SORT k ALPHA STORE o",
    "RPUSH k a b c; LSET k 0 x; RPUSH k d; LSET k 0 y",
    f"CONFIG SET list-max-listpack-size -1; RPUSH k {'x' * 3000} a b; RPUSH k {'y' * 2000}; BRPOP k 0; DEBUG RELOAD;"
    f"RPUSH o {'z' * 5000}; DEBUG RELOAD; LSET o 0 short; LSET k 1 {'w' * 2000}; LPOP k 2",
    f"CONFIG SET list-max-listpack-size -2; RPUSH k {numbers(0, 2000)}; RPUSH k {numbers(0, 700)};"
    f"RPUSH k {numbers(0, 400)}; LTRIM k 0 2000; LTRIM k 0 1000",
    f"SADD k 1 2; SADD k a; SADD k {'x' * 65}; SREM k {'x' * 65}; COPY k o; DEBUG RELOAD; SADD k {numbers(0, 127)};"
    f"SMOVE o k a; SADD o b; SMOVE o k b; SREM k 5 6 7; SINTERSTORE o k k; SADD o {'x' * 65}; DEBUG RELOAD",
    f"SADD k {numbers(0, 200)}; SADD k a; SREM k {numbers(0, 199)}; SADD o {numbers(0, 200, 'm')}; SPOP o 199",
    "CONFIG SET set-max-intset-entries 2; SADD k 1 2 3; SADD o 1 2; SADD o 3; CONFIG SET set-max-listpack-entries 2;"
    "SADD k 3; SADD k 4",
]


@pytest.mark.parametrize("compat_mode", [REDIS_8_0, VALKEY_9_1])
def test_lists_and_sets_are_converted_alike(compat_mode: str) -> None:
    with Pair(compat_mode=compat_mode, followed=False) as pair:
        for story in STORIES:
            for request in ("FLUSHALL", *story.split(";")):
                for side in pair.sides:
                    assert not side.observer.ask(*request.encode().split()).startswith(b"-")
                for key in (b"k", b"o"):
                    ours, theirs = (side.observer.ask(b"OBJECT", b"ENCODING", key) for side in pair.sides)
                    assert ours == theirs, (story[:40], request[:40], key)
