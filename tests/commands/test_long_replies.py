"""Commands on collections of many batches: their replies, and the memory that those need."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest

from cluster.base.resp.long_replies import BATCH
from cluster.base.resp.replies import ReplyReader
from cluster.commands import geo, sort, sorted_runs, sorted_set_ranges
from cluster.store.keyspace import sets
from cluster.store.sessions import scanning
from tests.support.costs import allocated_bytes
from tests.support.sessions import HarnessClient, ServerHarness

pytestmark = pytest.mark.ci

FEW, MANY = 2 * BATCH + 77, 24 * BATCH
UP, DOWN = range(FEW), range(FEW - 1, -1, -1)


def texts(numbers: Iterable[int]) -> list[bytes]:
    return [b"%d" % number for number in numbers]


def doubled(numbers: Iterable[int]) -> list[bytes]:
    return [text for text in texts(numbers) for _ in range(2)]


def run(client: HarnessClient, *words: bytes) -> bytes:
    """Return a reply without passing it through a socket."""
    client.session.server.dispatcher.run_requests(client.session, [list(words)])
    return client.session.out.pop()


def fill(client: HarnessClient, request: str, numbers: range) -> None:
    """Create the keys that a request names. Each element is its own value or score."""
    words = request.split()
    if "hash" in words:
        run(client, b"HSET", b"hash", *doubled(numbers))
    if "list" in words:
        run(client, b"RPUSH", b"list", *texts(numbers))
    if "set" in words:
        run(client, b"SADD", b"set", *texts(numbers))
        run(client, b"SADD", b"one", b"0")
    if "zset" in words:
        run(client, b"ZADD", b"zset", *doubled(numbers))
    if "*" in words:
        run(client, b"MSET", *doubled(numbers))
    for text in texts(numbers) if "stream" in words else []:
        run(client, b"XADD", b"stream", text + b"-1", b"f", text)
    if "group" in words:
        run(client, b"XGROUP", b"CREATE", b"stream", b"group", b"0")
        run(client, *b"XREADGROUP GROUP group reader STREAMS stream >".split())


@pytest.fixture(autouse=True)
def short_lists(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sorted_runs, "RUN", BATCH)
    monkeypatch.setattr(sort, "RUN", BATCH)
    monkeypatch.setattr(geo, "RUN", BATCH)
    monkeypatch.setattr(sorted_set_ranges, "_DICT_MEMBERS_MAX", BATCH)
    monkeypatch.setattr(sorted_runs, "_BLOCK", 16)
    monkeypatch.setattr(scanning, "STEP_MAX", BATCH)
    monkeypatch.setattr(sets, "_LISTED_MAX", BATCH)


ORDERED = {
    "LRANGE list 1 -1": texts(UP[1:]),
    "LPOP list 1000": texts(UP[:1000]),
    "RPOP list 1000": texts(DOWN[:1000]),
    "RPOP list 9999": texts(DOWN),
    "SORT set DESC LIMIT 3 900": texts(DOWN[3:903]),
    "SORT list ALPHA": sorted(texts(UP)),
    "SORT zset BY nothing DESC GET # GET #": doubled(DOWN),
    "SORT list BY * DESC": texts(DOWN),
    "SORT list BY * ALPHA DESC": sorted(texts(UP), reverse=True),
    "SORT list BY * ALPHA DESC LIMIT 3 900": sorted(texts(UP), reverse=True)[3:903],
    "SORT list BY missing* ALPHA DESC": texts(UP),
    "ZRANGE zset 0 -1 WITHSCORES": doubled(UP),
    "ZREVRANGEBYSCORE zset +inf -inf LIMIT 5 700": texts(DOWN[5:705]),
    "ZPOPMAX zset 1000": doubled(DOWN[:1000]),
    "ZUNION 2 zset zset AGGREGATE MAX WITHSCORES": doubled(UP),
    "ZDIFF 2 zset nothing": texts(UP),
}
UNORDERED = {
    "HGETALL hash": doubled(UP),
    "GEOSEARCH zset FROMMEMBER 0 BYRADIUS 9 km": texts(UP),
    "HKEYS hash": texts(UP),
    "HVALS hash": texts(UP),
    "HRANDFIELD hash 99999": texts(UP),
    "KEYS *": texts(UP),
    "SMEMBERS set": texts(UP),
    "SPOP set 99999": texts(UP),
    "SUNION one set": texts(UP),
    "SINTER set set": texts(UP),
    "SDIFF set one": texts(UP[1:]),
}


def parsed(reply: bytes) -> list[Any]:
    reader = ReplyReader()
    reader.feed(reply)
    return reader.gets()


@pytest.mark.parametrize("request_", [*ORDERED, *UNORDERED])
def test_long_reply_has_every_element(client: HarnessClient, request_: str) -> None:
    fill(client, request_, UP)
    found = parsed(run(client, *request_.encode().split()))
    assert found == ORDERED[request_] if request_ in ORDERED else sorted(found) == sorted(UNORDERED[request_])


def test_mget_and_hmget_of_many_names_keep_their_order_and_nulls(client: HarnessClient) -> None:
    fill(client, "hash *", UP[::2])
    expected = [None if number % 2 else b"%d" % number for number in DOWN]
    assert parsed(run(client, b"MGET", *texts(DOWN))) == expected
    assert parsed(run(client, b"HMGET", b"hash", *texts(DOWN))) == expected


@pytest.mark.parametrize("request_", ["HRANDFIELD hash", "SRANDMEMBER set", "ZRANDMEMBER zset"])
def test_many_repeated_draws_have_the_requested_count(client: HarnessClient, request_: str) -> None:
    fill(client, request_, range(1))
    assert parsed(run(client, *request_.encode().split(), b"-%d" % FEW)) == [b"0"] * FEW


@pytest.mark.parametrize("request_", ["HRANDFIELD hash", "SRANDMEMBER set", "ZRANDMEMBER zset"])
@pytest.mark.parametrize("size", [FEW, 40 * BATCH])
def test_many_different_draws_repeat_no_member(client: HarnessClient, request_: str, size: int) -> None:
    fill(client, request_, range(size))
    first, second = (set(parsed(run(client, *request_.encode().split(), b"600"))) for _ in range(2))
    assert len(first) == 600 and first < set(texts(range(size))) and first != second


@pytest.mark.parametrize(
    ("request_", "copies"), [("SCAN 0 MATCH *", 1), ("SSCAN set 0", 1), ("HSCAN hash 0", 2), ("ZSCAN zset 0", 2)]
)
def test_scan_with_a_huge_count_returns_each_element_once(client: HarnessClient, request_: str, copies: int) -> None:
    fill(client, request_, range(MANY))
    cursor, found = parsed(run(client, *request_.encode().split(), b"COUNT", b"%d" % (2**63 - 1)))
    assert cursor == b"0" and sorted(found) == sorted(copies * texts(range(MANY)))


def test_spop_of_many_members_returns_exactly_those_that_it_removes(client: HarnessClient) -> None:
    fill(client, "set", UP)
    popped = parsed(run(client, *b"SPOP set 600".split()))
    assert len(popped) == 600 and sorted(popped + parsed(run(client, b"SMEMBERS", b"set"))) == sorted(texts(UP))


@pytest.mark.parametrize("options", ["", "ASC", "DESC", "COUNT 700", "COUNT 9 DESC", "COUNT 700 ANY ASC", "COUNT 9999"])
def test_geosearch_orders_many_matches_like_few(
    client: HarnessClient, monkeypatch: pytest.MonkeyPatch, options: str
) -> None:
    fill(client, "zset", UP)
    words = f"GEOSEARCH zset FROMMEMBER 500 BYRADIUS 9000 m WITHDIST WITHHASH {options}".encode().split()
    as_many = run(client, *words)
    monkeypatch.setattr(geo, "RUN", MANY)
    assert as_many == run(client, *words) and len(parsed(as_many)) in (9, 700, FEW)


def test_zmpop_of_many_members_returns_pairs_and_keeps_the_rest(client: HarnessClient) -> None:
    fill(client, "zset", UP)
    popped = parsed(run(client, *b"ZMPOP 1 zset MAX COUNT 1000".split()))
    assert popped == [b"zset", [[text, text] for text in texts(DOWN[:1000])]]
    assert parsed(run(client, *b"ZRANGE zset 0 -1".split())) == texts(UP[:-1000])


@pytest.mark.parametrize(
    "request_",
    [
        "HGETALL hash",
        "SMEMBERS set",
        "SUNION one set",
        "SORT list",
        "LRANGE list 0 -1",
        "ZRANGEBYSCORE zset -inf +inf WITHSCORES",
        "XRANGE stream - +",
        "XREADGROUP GROUP group reader STREAMS stream 0",
        "XPENDING stream group - + 99999",
        "HSCAN hash 0 COUNT 99999",
        "SRANDMEMBER set 9999",
        "SORT list BY missing* ALPHA",
        "GEOSEARCH zset FROMMEMBER 100000000000 BYRADIUS 9 km",
        "GEOSEARCH zset FROMMEMBER 100000000000 BYRADIUS 9 km DESC WITHDIST",
    ],
)
@pytest.mark.usefixtures("without_replay")
@pytest.mark.release(except_for=["HGETALL hash", "SMEMBERS set", "SORT list", "LRANGE list 0 -1", "XRANGE stream - +"])
def test_long_reply_needs_at_most_three_times_its_size(bench: ServerHarness, request_: str) -> None:
    client, words = bench.connect(), request_.encode().split()
    fill(client, request_, range(10**11, 10**11 + MANY))
    size = len(run(client, *words))
    assert allocated_bytes([lambda: run(client, *words)]) < 3 * size
