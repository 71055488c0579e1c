"""The replies of FT.SEARCH, FT.AGGREGATE and FT.CURSOR."""

import json
import shlex
import struct
from typing import Any

import hiredis
import msgspec
import pytest

from cluster.base import clock
from cluster.extensions.search.cluster.shard import QUERIES
from cluster.extensions.search.pacing import finished
from cluster.extensions.search.parts import Budget, Part
from tests.support.sessions import HarnessClient, ServerHarness

BLOB = struct.pack("<f", 4.25)


def words_of(line: str) -> list[bytes]:
    return [BLOB if word == "BLOB" else word.encode() for word in shlex.split(line)]


def decoded(data: bytes) -> Any:
    reader = hiredis.Reader(encoding="latin-1")
    reader.feed(data)
    reply = reader.gets()
    return f"-{reply}" if isinstance(reply, Exception) else reply


def ask(client: HarnessClient, line: str) -> Any:
    return decoded(client.ask(*words_of(line)))


@pytest.fixture
def shop(client: HarnessClient) -> HarnessClient:
    """Twelve hashes in the index `i`, and two documents in `j`."""
    schema = "name TEXT SORTABLE kind TAG price AS cost NUMERIC place GEO v VECTOR FLAT 6 TYPE FLOAT32 DIM 1"
    assert ask(client, f"FT.CREATE i PREFIX 1 h: SCHEMA {schema} DISTANCE_METRIC L2") == "OK"
    for number in range(12):
        fields = ["name", f"{'aB'[number % 2]} thing", "kind", "xyz"[number % 3], "v", struct.pack("<f", number)]
        client.ask("HSET", f"h:{number}", *fields, "place", f"{number},0", *(["price", number] if number else []))
    ask(client, "FT.CREATE j ON JSON SCHEMA $.n AS n NUMERIC $.tags[*] AS tags TAG")
    client.ask("JSON.SET", "a", "$", json.dumps({"n": 1.5, "tags": ["p", "q"], "ok": True, "no": None}))
    client.ask("JSON.SET", "b", "$", json.dumps({"n": 2**60 + 1}))
    return client


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("i * LIMIT 0 0", [12]),
        ("i * limit 10 5 return 0", [12, "h:10", "h:11"]),
        ("i * RETURN 5 cost AS c kind absent LIMIT 0 2", [12, "h:0", ["kind", "x"], "h:1", ["c", "1", "kind", "y"]]),
        ("i * SORTBY cost DESC NOCONTENT WITHSORTKEYS LIMIT 10 2", [12, "h:1", "#1", "h:0", None]),
        ("i * SORTBY @cost NOCONTENT LIMIT 9 3", [12, "h:10", "h:11", "h:0"]),
        ("i * SORTBY name NOCONTENT WITHSORTKEYS LIMIT 5 2", [12, "h:10", "$a thing", "h:1", "$b thing"]),
        ("i * FILTER cost (1 +inf GEOFILTER place 0 0 400 km NOCONTENT", [2, "h:2", "h:3"]),
        ("i * INKEYS 2 h:5 other NOCONTENT WITHSCORES WITHPAYLOADS", [1, "h:5", "1", None]),
        ("i things NOCONTENT LIMIT 0 0 WITHCOUNT TIMEOUT 0", [12]),
        ("i things VERBATIM", [0]),
        (
            "i '*=>[KNN 2 @v $b AS d]' PARAMS 2 b BLOB DIALECT 2 SORTBY d DESC RETURN 1 d LIMIT 0 1",
            [2, "h:5", ["d", "0.5625"]],
        ),
        ("j '@n:[2 +inf]'", [1, "b", ["$", '{"n":1152921504606846977}']]),
        (
            "j * SORTBY n DESC LIMIT 0 1 DIALECT 3",
            [2, "b", ["n", "[1152921504606846977]", "$", '[{"n":1152921504606846977}]']],
        ),
        (
            "j @tags:{p} RETURN 5 n tags $.tags $.ok $.no",
            [1, "a", ["n", "1.5", "tags", "p", "$.tags", '["p","q"]', "$.ok", "1", "$.no", None]],
        ),
        ("j @tags:{p} RETURN 1 tags DIALECT 4", [1, "a", ["tags", '["p","q"]']]),
        ("i * SORTBY absent", "-Property `absent` not loaded nor in schema"),
        ("i * EXPLAINSCORE", "-EXPLAINSCORE is not supported"),
        ("i * FORMAT EXPAND", "-FORMAT EXPAND is not supported"),
        ("i * GROUPBY 0", "-Unknown argument `GROUPBY`"),
        ("i * FILTER cost 0 1]|*", "-Bad arguments for FILTER: Could not convert argument to expected type"),
        ("i * LIMIT 0", "-Bad arguments for LIMIT: Expected an argument, but none provided"),
    ],
)
def test_search(shop: HarnessClient, line: str, expected: object) -> None:
    assert ask(shop, f"FT.SEARCH {line}") == expected


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("i * LOAD 4 @__key @cost AS c LIMIT 1 1", [12, ["__key", "h:1", "c", "1"]]),
        ("i * ADDSCORES LIMIT 0 1", [12, ["__score", "1"]]),
        ("i * LIMIT 0 1 SORTBY 4 @kind DESC @cost DESC", [12, ["kind", "z", "cost", "11"]]),
        ("i * SORTBY 1 @cost MAX 1 APPLY @cost/4 AS part", [12, ["cost", "1", "part", "0.25"]]),
        ("i * SORTBY 1 @cost APPLY 1 AS one LIMIT 11 5", [12, ["one", "1"]]),
        ("i * FILTER 'exists(@cost) && @cost > $n' PARAMS 2 n 9 LIMIT 1 1", [2, ["cost", "11"]]),
        ("i * GROUPBY 1 @name REDUCE COUNT 0 LIMIT 1 1", [2, ["name", "b thing", "__generated_aliascount", "6"]]),
        ("i * GROUPBY 1 @kind REDUCE SUM 1 cost AS s FILTER @s>20 GROUPBY 0 REDUCE MIN 1 @s AS m", [1, ["m", "22"]]),
        ("""i * APPLY "split('p,q')" AS t GROUPBY 1 @t""", [2, ["t", "p"], ["t", "q"]]),
        ("i nothing GROUPBY 0 REDUCE COUNT 0", [0]),
        ("j @tags:{p} LOAD 1 @n APPLY @n*2 AS twice DIALECT 3", [1, ["n", "[1.5]", "twice", "3"]]),
        ("i * APPLY @absent AS a", "-Property `absent` not loaded nor in schema"),
        ("i * GROUPBY 1 @kind SORTBY 1 @cost", "-Property `cost` not loaded nor in pipeline"),
        ("i * GROUPBY 1 @kind REDUCE COUNT 0 AS kind", "-Property `kind` specified more than once"),
        ("i * GROUPBY 0 REDUCE COLLECT 0", "-No such reducer `COLLECT`"),
    ],
)
def test_aggregate(shop: HarnessClient, line: str, expected: object) -> None:
    assert ask(shop, f"FT.AGGREGATE {line}") == expected


@pytest.mark.parametrize("huge", [2**63 - 1, 2**64, 10**20 - 1])
@pytest.mark.parametrize(
    "line",
    [
        "FT.AGGREGATE i * SORTBY 1 @cost MAX {}",
        "FT.AGGREGATE i * SORTBY 1 @cost LIMIT {0} {0}",
        "FT.AGGREGATE i * GROUPBY 1 @kind REDUCE RANDOM_SAMPLE 2 @kind {}",
        "FT.AGGREGATE i * LOAD 1 @cost WITHCURSOR COUNT {0} MAXIDLE {0}",
        "FT.SEARCH i * SORTBY cost LIMIT 0 {}",
        "FT.SEARCH i 'b thing' SLOP {0} TIMEOUT {0}",
        "FT.SEARCH i '*=>[KNN {} @v $b]' PARAMS 2 b BLOB DIALECT 2",
    ],
)
def test_a_count_beyond_a_machine_word_acts_like_any_large_one(shop: HarnessClient, line: str, huge: int) -> None:
    assert ask(shop, line.format(huge)) == ask(shop, line.format(10**10))


REDUCERS = {
    "SUM 1 @cost": "66",
    "MIN 1 @cost": "1",
    "MAX 1 @cost": "11",
    "AVG 1 @cost": "6",
    "STDDEV 1 @cost": "3.31662479036",
    "QUANTILE 2 @cost 0.5": "6",
    "COUNT_DISTINCT 1 @kind": "3",
    "COUNT_DISTINCTISH 1 @name": "2",
    "TOLIST 1 @kind": ["x", "y", "z"],
    "FIRST_VALUE 1 @kind": "x",
    "FIRST_VALUE 4 @kind BY @cost DESC": "z",
    "RANDOM_SAMPLE 2 @one 2": ["1", "1"],
}


def over_shards(bench: ServerHarness, client: HarnessClient, line: str, shards: str = "012") -> Any:
    """Return the reply for parts that have travelled, each with the keys of one remainder."""
    assert bench.server.search is not None
    argv, database = words_of(line), client.session.db
    definition, index = bench.server.search.find(argv[1], database)
    request, parts = QUERIES[argv[0].upper()](argv, definition), []
    for shard in shards:
        work = request.run(index, database, lambda key, own=int(shard): int(key[2:]) % 3 == own, Budget())  # type: ignore[misc]
        part = finished(work)
        parts.append(msgspec.msgpack.decode(msgspec.msgpack.encode(part), type=Part))
    return decoded(finished(request.finish(parts, client.session, Budget())))


@pytest.mark.slow
def test_reducers_give_the_same_on_one_node_and_over_shards(bench: ServerHarness, shop: HarnessClient) -> None:
    for reducer, expected in REDUCERS.items():
        line = f"FT.AGGREGATE i * APPLY 1 AS one GROUPBY 0 REDUCE {reducer} AS r"
        assert ask(shop, line) == over_shards(bench, shop, line) == [1, ["r", expected]], reducer


@pytest.mark.parametrize(
    "line",
    [
        "FT.SEARCH i * SORTBY cost DESC LIMIT 3 4",
        "FT.SEARCH i '*=>[KNN 4 @v $b]' PARAMS 2 b BLOB DIALECT 2 SORTBY cost LIMIT 1 2",
        "FT.SEARCH i '*=>[KNN 4 @v $b]' PARAMS 2 b BLOB DIALECT 2 LIMIT 1 2",
        "FT.AGGREGATE i '*=>[KNN 4 @v $b]' PARAMS 2 b BLOB DIALECT 2 GROUPBY 1 @kind REDUCE SUM 1 @cost",
        "FT.AGGREGATE i * FILTER exists(@cost) SORTBY 2 @cost DESC LIMIT 2 3",
    ],
)
def test_shards_give_the_reply_of_one_node(bench: ServerHarness, shop: HarnessClient, line: str) -> None:
    expected = ask(shop, line)
    assert len(expected) > 3
    assert over_shards(bench, shop, line) == expected


@pytest.mark.parametrize(
    "line", ["SEARCH i * NOCONTENT", "SEARCH i * NOCONTENT SORTBY name", "AGGREGATE i * LOAD 1 __key SORTBY 1 @name"]
)
def test_pages_of_ties_neither_repeat_nor_skip(bench: ServerHarness, shop: HarnessClient, line: str) -> None:
    orders = ("012", "210", "102")  # Another node may answer each page.
    pages = [over_shards(bench, shop, f"FT.{line} LIMIT {4 * page} 4", orders[page])[1:] for page in range(3)]
    assert len({str(result) for page in pages for result in page}) == 12


def test_resp3_has_maps(shop: HarnessClient) -> None:
    shop.ask("HELLO", 3)
    frame = {"attributes": [], "format": "STRING", "total_results": 12, "warning": []}
    result = {"extra_attributes": {"kind": "x"}, "values": []}
    found = {"id": "h:0", "score": 1.0} | result
    assert ask(shop, "FT.SEARCH i * WITHSCORES RETURN 1 kind LIMIT 0 1") == frame | {"results": [found]}
    assert ask(shop, "FT.AGGREGATE i * LOAD 1 kind LIMIT 0 1 WITHCURSOR") == [frame | {"results": [result]}, 0]


def test_an_expired_key_is_neither_counted_nor_found(shop: HarnessClient, monkeypatch: pytest.MonkeyPatch) -> None:
    shop.ask("EXPIRE", "h:0", 100)
    monkeypatch.setattr(clock.SHIFT, "ahead_ms", 200_000)
    assert ask(shop, "FT.SEARCH i * NOCONTENT LIMIT 0 1") == [11, "h:1"]


def test_a_cursor_gives_each_row_once_and_counts_as_memory(bench: ServerHarness, shop: HarnessClient) -> None:
    before = bench.server.memory.used_bytes()
    first, number = ask(shop, "FT.AGGREGATE i * LOAD 1 __key WITHCURSOR COUNT 2")
    assert bench.server.memory.used_bytes() > before + 2000
    second, same = ask(shop, f"FT.CURSOR READ i {number} COUNT 6")
    third, end = ask(shop, f"FT.CURSOR read i {number}")
    assert [row[1] for row in first[1:] + second[1:] + third[1:]] == [f"h:{each}" for each in range(12)]
    assert (len(second), same, end) == (7, number, 0)
    assert bench.server.memory.used_bytes() == before


@pytest.mark.parametrize("ending", ["FT.CURSOR DEL i {}", "FLUSHALL", "idle"])
def test_a_cursor_ends(bench: ServerHarness, shop: HarnessClient, ending: str) -> None:
    _, number = ask(shop, "FT.AGGREGATE i * WITHCURSOR MAXIDLE 60000 COUNT 1")
    if ending == "idle":
        bench.server.timers.run_due(clock.monotonic_ms() + 60_000)
    else:
        assert ask(shop, ending.format(number)) == "OK"
    ask(shop, "FT.CREATE i SCHEMA name TEXT")
    assert ask(shop, f"FT.CURSOR READ i {number}") == f"-Cursor not found, id: {number}"
    assert bench.server.search is not None
    assert bench.server.search.cursors.memory_bytes == 0


def test_a_renamed_command_stays_the_same_query(bench: ServerHarness, shop: HarnessClient) -> None:
    bench.server.commands.rename(b"ft.search", b"find")
    ask(shop, "ACL SETUSER default resetkeys ~h:*")
    assert ask(shop, "FIND i * LIMIT 0 0") == [12]
    assert ask(shop, "FIND j *").startswith("-NOPERM")


def test_queries_run_in_transactions_and_scripts(shop: HarnessClient) -> None:
    assert ask(shop, """EVAL "return redis.call('FT.SEARCH', 'i', '*', 'LIMIT', 0, 0)" 0""") == [12]
    shop.pipeline(("MULTI",), ("DEL", "h:0"), ("FT.AGGREGATE", "i", "*", "LIMIT", 0, 0))
    assert ask(shop, "EXEC") == [1, [11]]
