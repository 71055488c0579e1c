"""The rules of long queries and of changed hits, on one node. Here a query pauses at every opportunity."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from cluster.base import clock
from cluster.extensions.search import loading, long_queries, parts, pieces, steps
from cluster.extensions.search.long_queries import LongQueries
from tests.extensions.search.test_results import REDUCERS, ask, decoded, shop
from tests.support.fake_clock import FakeClock
from tests.support.sessions import HarnessClient, ServerHarness

__all__ = ["shop"]

KEYS = "FT.AGGREGATE i @kind:{x|y} LOAD 1 __key"
COUNT = "FT.AGGREGATE i * GROUPBY 0 REDUCE COUNT 0 AS n"
COUNTED = [1, ["n", "12"]]


class Pauses:
    """The time slices of a server's long queries, one for each call."""

    def __init__(self, bench: ServerHarness, time: FakeClock) -> None:
        assert bench.server.search is not None
        self.bench, self.time, self.other = bench, time, bench.connect()
        self.queries: LongQueries = bench.server.search.queries

    def begin(self, line: str, pieces: int = 3) -> HarnessClient:
        client = self.bench.connect()
        assert ask(client, line) is False
        self.go_on(pieces)
        assert not client.read()
        return client

    def go_on(self, pieces: int = 1) -> None:
        for _ in range(pieces):
            self.time.pass_ms(1)
            self.bench.server.timers.run_due(clock.monotonic_ms())
            self.bench.run()

    def reply(self, client: HarnessClient, meanwhile: Callable[[], object] = lambda: None) -> Any:
        for _ in range(5000):
            if reply := client.read():
                return decoded(reply)
            meanwhile()
            self.go_on()
        raise AssertionError("no reply")


@pytest.fixture
def pauses(still_time: FakeClock, bench: ServerHarness, shop: HarnessClient, monkeypatch: pytest.MonkeyPatch) -> Pauses:
    bench.server.time_slices.query_slice_ms = 0
    for module in (pieces, steps):
        monkeypatch.setattr(module, "BATCH", 5)
    return Pauses(bench, still_time)


def test_pauses_change_no_reply_and_a_transaction_makes_none(pauses: Pauses, shop: HarnessClient) -> None:
    for line in (
        "FT.SEARCH i thing WITHSCORES LIMIT 2 9",
        "FT.SEARCH i * SORTBY cost DESC LIMIT 6 9",
        "FT.SEARCH i '*=>[KNN 7 @v $b]' PARAMS 2 b BLOB DIALECT 2 SORTBY name LIMIT 1 4",
        "FT.AGGREGATE i * ADDSCORES FILTER exists(@cost) APPLY @cost%4 AS m SORTBY 3 @m DESC @kind LIMIT 1 9",
    ):
        ask(shop, "MULTI")
        ask(shop, line)
        (expected,) = ask(shop, "EXEC")
        assert len(expected) > 4
        assert pauses.reply(pauses.begin(line)) == expected


@pytest.mark.slow
def test_batches_change_no_order_and_no_reducer(pauses: Pauses) -> None:
    for reducer, expected in REDUCERS.items():
        client = pauses.begin(f"FT.AGGREGATE i * APPLY 1 AS one GROUPBY 0 REDUCE {reducer} AS r")
        assert pauses.reply(client) == [1, ["r", expected]], reducer
    for line, numbers in (("cost DESC", range(11, -1, -1)), ("name DESC", [*range(1, 12, 2), *range(0, 12, 2)])):
        client = pauses.begin(f"FT.SEARCH i * NOCONTENT LIMIT 0 12 SORTBY {line}")
        assert pauses.reply(client) == [12, *(f"h:{number}" for number in numbers)]


@pytest.mark.ci
def test_long_query_returns_each_document_once_although_it_changes_at_every_yield(pauses: Pauses) -> None:
    def write() -> None:
        pauses.other.pipeline(*(("HINCRBY", f"h:{number}", "price", 1) for number in range(12)))

    reply = pauses.reply(pauses.begin(KEYS), write)
    assert reply == [8, *(["__key", f"h:{number}"] for number in range(12) if number % 3 < 2)]


@pytest.mark.parametrize("line", ["SEARCH i @kind:{x} NOCONTENT", "SEARCH i @kind:{x} NOCONTENT SORTBY name"])
def test_the_next_hits_replace_those_that_are_gone(pauses: Pauses, line: str) -> None:
    client = pauses.begin(f"FT.{line} LIMIT 0 2", 0)
    pauses.other.pipeline(("DEL", "h:0"), ("HSET", "h:6", "kind", "y"), ("HSET", "h:3", "price", 99))
    _, *keys = pauses.reply(client)
    assert sorted(keys) == ["h:3", "h:9"]


def test_keys_expire_as_of_the_arrival(pauses: Pauses) -> None:
    ask(pauses.other, "HPEXPIRE h:11 1000 FIELDS 1 kind")
    client = pauses.begin("FT.AGGREGATE i @kind:{z} APPLY upper(@kind) AS k GROUPBY 1 @k REDUCE COUNT 0 AS n", 0)
    pauses.time.pass_ms(2000)
    assert ask(pauses.other, "PING") == "PONG"
    assert pauses.reply(client) == [1, ["k", "Z", "n", "4"]]


def test_a_query_pauses_while_it_hides_expired_fields(pauses: Pauses) -> None:
    pauses.other.pipeline(*(("HPEXPIRE", f"h:{number}", 10, "FIELDS", 1, "kind") for number in range(12)))
    pauses.time.pass_ms(11)
    assert pauses.bench.server.search is not None
    documents = list(pauses.bench.server.search.followers[b"i"].index.by_number)
    client = pauses.begin(KEYS)
    assert 0 < sum(document.is_current for document in documents) < 12
    assert pauses.reply(client) == [0]


@pytest.mark.parametrize(
    ("event", "expected"),
    [
        ("FT.DROPINDEX i", "-i: no such index"),
        ("FLUSHALL", "-i: no such index"),
        ("SWAPDB 0 1", [0]),
        ("FT.ALTER i SCHEMA ADD more TAG", COUNTED),
        ("ACL SETUSER default resetkeys ~other", "-NOPERM"),
    ],
)
def test_a_query_begins_again_on_other_ground(pauses: Pauses, event: str, expected: Any) -> None:
    client = pauses.begin(COUNT)
    assert ask(pauses.other, event) == "OK"
    assert pauses.reply(client)[: len(expected)] == expected


def test_queries_restart_at_a_role_change(pauses: Pauses) -> None:
    clients = [pauses.begin(COUNT, 1) for _ in range(long_queries.PAUSED_MAX + 1)]
    pauses.bench.server.sessions.unblock_all()
    assert (pauses.queries.paused, pauses.queries.waiting) == ([], {})
    assert [pauses.reply(client) for client in clients] == [COUNTED] * len(clients)


@pytest.mark.parametrize("event", ["leaves", "is killed"])
def test_a_query_ends_with_its_client(pauses: Pauses, event: str) -> None:
    clients = [pauses.begin(COUNT, 1) for _ in range(long_queries.PAUSED_MAX + 1)]
    if event == "leaves":
        for client in clients:
            client.close()
    else:
        ask(pauses.other, "CLIENT KILL TYPE normal")
    pauses.bench.run()
    assert (pauses.queries.paused, pauses.queries.waiting) == ([], {})


def test_few_queries_have_rows_and_none_pays_for_the_time_of_others(pauses: Pauses) -> None:
    clients = [pauses.begin(f"{COUNT} TIMEOUT 5", 1) for _ in range(10)]
    assert len(pauses.queries.paused) == long_queries.PAUSED_MAX
    assert [query.budget.used_bytes for query in pauses.queries.waiting] == [0] * 6
    assert [pauses.reply(client) for client in clients] == [COUNTED] * 10


def test_only_the_oldest_query_grows_while_memory_is_short(pauses: Pauses, monkeypatch: pytest.MonkeyPatch) -> None:
    clients = [pauses.begin(COUNT, 6) for _ in range(2)]
    oldest, younger = (query.budget for query in pauses.queries.paused)
    monkeypatch.setattr(parts, "RESULT_BYTES_MAX", 10**6)
    oldest.used_bytes = younger.used_bytes = 600_000
    assert pauses.reply(clients[0]) == COUNTED
    assert younger.used_bytes == 600_000
    assert pauses.reply(clients[1]) == COUNTED


def test_the_time_slices_add_up_for_the_time_limit_and_the_slow_log(pauses: Pauses) -> None:
    client = pauses.begin(f"{COUNT} TIMEOUT 20")
    ask(pauses.other, "CONFIG SET slowlog-log-slower-than 20000")
    pauses.time.per_look_ms = 1
    assert pauses.reply(client) == "-Timeout limit was reached"
    assert [entry[3][0] for entry in ask(pauses.other, "SLOWLOG GET")] == ["FT.AGGREGATE"]


def test_a_cursor_reads_in_batches(pauses: Pauses) -> None:
    first, number = pauses.reply(pauses.begin(f"{KEYS} WITHCURSOR COUNT 4"))
    second, same = pauses.reply(pauses.begin(f"FT.CURSOR READ i {number}", 1))
    assert (len({row[1] for row in first[1:] + second[1:]}), same) == (8, number)
    assert ask(pauses.other, f"FT.CURSOR READ i {number}") == [[0], 0]  # Only a short page ends a cursor.


def test_a_paused_read_of_a_cursor_never_begins_again(pauses: Pauses, monkeypatch: pytest.MonkeyPatch) -> None:
    first, number = pauses.reply(pauses.begin(f"{KEYS} WITHCURSOR COUNT 4"))
    client = pauses.begin(f"FT.CURSOR READ i {number}", 1)
    with monkeypatch.context() as patch:
        patch.setattr(pauses.bench.server.conditions, "refuses_data", True)
        pauses.go_on()
    second, _ = pauses.reply(client)
    assert len({row[1] for row in first[1:] + second[1:]}) == 8


def test_a_cursor_read_continues_through_a_role_change(pauses: Pauses) -> None:
    first, number = pauses.reply(pauses.begin(f"{KEYS} WITHCURSOR COUNT 4"))
    client = pauses.begin(f"FT.CURSOR READ i {number}", 1)
    pauses.bench.server.sessions.unblock_all()
    second, same = pauses.reply(client)
    assert (len({row[1] for row in first[1:] + second[1:]}), same) == (8, number)


def test_sorting_and_grouping_by_sortable_fields_read_no_key(
    client: HarnessClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask(client, "FT.CREATE h SCHEMA t TEXT SORTABLE n NUMERIC SORTABLE NOINDEX")
    ask(client, "FT.CREATE j ON JSON SCHEMA $.t AS t TAG SORTABLE $.n AS n NUMERIC SORTABLE")
    for number, text in enumerate("bAb"):
        client.ask("HSET", f"h{number}", "t", text, "n", number)
        client.ask("JSON.SET", f"j{number}", "$", f'{{"t":"{text}","n":{number}}}')
    client.pipeline(("HSET", "h3", "n", 7), ("JSON.SET", "j3", "$", '{"n":7}'))
    for reader in ("hash_fields", "json_root"):
        monkeypatch.delattr(loading, reader)
    for name, least in (("h", "a"), ("j", "A")):
        assert ask(client, f"FT.SEARCH {name} * SORTBY t NOCONTENT") == [4, *(name + number for number in "1023")]
        groups = ask(client, f"FT.AGGREGATE {name} * GROUPBY 1 @t REDUCE SUM 1 @n AS s DIALECT 3")
        assert groups == [3, ["t", "b", "s", "2"], ["t", least, "s", "1"], ["t", None, "s", "7"]]
