"""The commands that define and describe indexes, and the values that indexes take from keys."""

from __future__ import annotations

import gc
import json
from pathlib import Path
from typing import Any

import pytest

from cluster.base import clock
from cluster.extensions.search.index import Index
from cluster.extensions.search.loading import Loader
from tests.support.costs import allocated_bytes, counted_calls, traced_memory
from tests.support.fake_clock import FakeClock
from tests.support.replay import replayed, without_replay  # noqa: F401
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode, encode

OK = b"+OK\r\n"
CREATE = "FT.CREATE i PREFIX 1 d: SCHEMA t TAG n NUMERIC"


@pytest.fixture
def bench_settings(tmp_path: Path) -> dict[str, Any]:
    return {"dir": str(tmp_path), "enable_debug_command": "yes"}


def ask(client: HarnessClient, line: str) -> bytes:
    return client.ask(*line.split())


def pairs(words: list[Any]) -> dict[bytes, Any]:
    return dict(zip(words[::2], words[1::2], strict=True))


def info(client: HarnessClient, name: str = "i") -> dict[bytes, Any]:
    return pairs(decode(client.ask("FT.INFO", name)))


def found(client: HarnessClient, query: str = "*", name: str = "i") -> list[bytes]:
    return sorted(decode(client.ask("FT.SEARCH", name, query, "NOCONTENT", "DIALECT", 2))[1:])


def fill(client: HarnessClient, count: int, first: int = 0) -> None:
    client.pipeline(*(("HSET", f"d:{n}", "t", f"t{n // 10}", "n", n) for n in range(first, first + count)))


def tick(bench: ServerHarness) -> None:
    bench.server.timers.run_due(clock.monotonic_ms() + 1)
    bench.run()


def awaited(bench: ServerHarness, client: HarnessClient) -> bytes:
    for _ in range(1000):
        tick(bench)
        if reply := client.read():
            return reply
    raise AssertionError("no reply")


# Definitions --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("ON LIST SCHEMA t TAG", "Invalid rule type"),
        ("PREFIX 3 a", "Bad arguments for PREFIX: Expected an argument"),
        ("PREFIX -1 SCHEMA t TAG", "Bad arguments for PREFIX: Could not convert"),
        ("LANGUAGE klingon SCHEMA t TAG", "Invalid language"),
        ("SCORE 2 SCHEMA t TAG", "Invalid score"),
        ("FILTER @a+ SCHEMA t TAG", ""),
        ("ON JSON SCHEMA $[ AS t TAG", ""),
        ("SOON SCHEMA t TAG", "Unknown argument `SOON`"),
        ("NOHL", "No schema found"),
        ("SCHEMA", "Fields arguments are missing"),
        ("SCHEMA t", "Field `t` does not have a type"),
        ("SCHEMA t DATE", "Invalid field type for field `t`"),
        ("SCHEMA t TAG u AS t TEXT", "Duplicate field in schema - t"),
        ("SCHEMA t TAG SEPARATOR ab", "Tag separator must be a single character"),
        ("SCHEMA t TEXT WEIGHT nan", "Bad arguments for weight"),
        ("SCHEMA t TAG NOINDEX INDEXMISSING", "Field `t` cannot be defined with both"),
        ("SCHEMA v VECTOR FLAT 4 TYPE FLOAT32 DIM 2", "Missing mandatory parameter"),
        ("SCHEMA v VECTOR FLAT 2 M 2", "Bad arguments for algorithm FLAT: M"),
        ("SCHEMA v VECTOR FLAT 1 M", "Bad number of arguments"),
        pytest.param(f"SCHEMA v VECTOR FLAT 2 DIM {'0' * 5000}1", "Bad arguments for vector", id="many digits"),
        ("TEMPORARY 9 SCHEMA t TAG", "TEMPORARY is not supported"),
        ("PAYLOAD_FIELD p SCHEMA t TAG", "PAYLOAD_FIELD is not supported"),
        ("SCHEMA t TEXT PHONETIC dm:en", "PHONETIC is not supported"),
        ("SCHEMA g GEOSHAPE", "GEOSHAPE is not supported"),
    ],
)
def test_a_wrong_definition_is_refused(client: HarnessClient, words: str, message: str) -> None:
    assert ask(client, f"FT.CREATE i {words}").startswith(f"-{message}".encode())
    assert ask(client, "FT._LIST") == b"*0\r\n"


def test_info_shows_the_definition(client: HarnessClient) -> None:
    schema = "a as b text weight 2 nostem sortable t tag separator ; casesensitive indexempty"
    vector = "v vector hnsw 8 type float16 dim 3 distance_metric ip m 4"
    assert ask(client, f"ft.create i on hash prefix 2 x y nohl stopwords 1 Und schema {schema} {vector}") == OK
    shown = info(client)
    assert shown[b"index_options"] == [b"NOHL"]
    assert shown[b"index_definition"] == [b"key_type", b"HASH", b"prefixes", [b"x", b"y"], b"default_score", b"1"]
    assert shown[b"stopwords_list"] == [b"und"]
    assert [b" ".join(b"%d" % w if isinstance(w, int) else w for w in words) for words in shown[b"attributes"]] == [
        b"identifier a attribute b type TEXT WEIGHT 2 SORTABLE NOSTEM",
        b"identifier t attribute t type TAG SEPARATOR ; CASESENSITIVE INDEXEMPTY",
        b"identifier v attribute v type VECTOR algorithm HNSW data_type FLOAT16 dim 3 distance_metric IP M 4"
        b" ef_construction 200",
    ]
    client.ask("HELLO", 3)
    assert decode(client.ask("FT.INFO", "i"))[b"attributes"][0][b"flags"] == [b"SORTABLE", b"NOSTEM"]


def test_info_has_the_positions_that_node_redis_reads(client: HarnessClient) -> None:
    ask(client, "FT.CREATE i STOPWORDS 1 x SCHEMA v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2")
    ask(client, "HSET k v 1")
    names = list(shown := info(client))
    assert (
        names[19:25] == b"hash_indexing_failures indexing percent_indexed gc_stats cursor_stats stopwords_list".split()
    )
    assert float(shown[b"vector_index_sz_mb"]) > float(shown[b"inverted_sz_mb"]) == 0


@pytest.mark.parametrize(
    ("option", "words"),
    [
        ("NOHL", ["a1", "HIGHLIGHT"]),
        ("NOOFFSETS", ["a1", "HIGHLIGHT"]),
        ("NOOFFSETS", ['"a1 a2"']),
        ("NOOFFSETS", ["a1 a2", "SLOP", 0]),
        ("NOOFFSETS", ["(a1 a2)=>{$inorder: true}"]),
        ("NOFIELDS", ["@t:a1"]),
        ("NOFIELDS", ["a1", "INFIELDS", 1, "t"]),
    ],
)
def test_an_option_of_the_index_takes_its_feature_away(client: HarnessClient, option: str, words: list[Any]) -> None:
    ask(client, f"FT.CREATE i {option} SCHEMA t TEXT g TAG")
    client.ask("HSET", "k", "t", "a1 a2", "g", "x")
    assert found(client, "a2 a1 @g:{x}") == [b"k"]
    reply = client.ask("FT.SEARCH", "i", *words)
    assert reply.startswith(b"-") and option.encode() in reply


@pytest.mark.parametrize(("option", "score"), [("", b"3"), ("NOFREQS", b"1")])
def test_nofreqs_counts_a_word_once(client: HarnessClient, option: str, score: bytes) -> None:
    ask(client, f"FT.CREATE i {option} SCHEMA t TEXT")
    ask(client, "HSET k t x,x,x")
    assert decode(ask(client, "FT.SEARCH i x NOCONTENT WITHSCORES SCORER DISMAX")) == [1, b"k", score]


@pytest.mark.slow
def test_no_expired_field_matches_before_the_sweep(client: HarnessClient, still_time: FakeClock) -> None:
    ask(client, "DEBUG SET-ACTIVE-EXPIRE 0")
    ask(client, CREATE)
    fill(client, 1100)
    client.pipeline(*(("HPEXPIRE", f"d:{n}", 10, "FIELDS", 1, "n") for n in range(1100)))
    ask(client, "HPEXPIRE d:0 20 FIELDS 1 t")
    still_time.pass_ms(11)
    assert found(client, "@n:[0 inf]") == []
    assert b"d:0" in found(client, "@t:{t0}")
    still_time.pass_ms(10)
    assert b"d:0" not in found(client, "@t:{t0}")
    assert info(client)[b"max_doc_id"] == 2200  # One indexing for each value that comes or expires, no other.


@pytest.mark.isolated
def test_a_page_costs_nothing_for_keys_that_expire_later(client: HarnessClient, still_time: FakeClock) -> None:
    ask(client, CREATE)
    fill(client, 1000)
    ask(client, "PEXPIRE d:0 10")
    found(client)
    with counted_calls(900):
        assert ask(client, "FT.SEARCH i * LIMIT 0 0") == b"*1\r\n:1000\r\n"
    still_time.pass_ms(11)
    assert ask(client, "FT.SEARCH i * LIMIT 0 0") == b"*1\r\n:999\r\n"


def test_sortby_takes_numbers_from_the_index(client: HarnessClient, monkeypatch: pytest.MonkeyPatch) -> None:
    ask(client, CREATE)
    fill(client, 20)
    monkeypatch.delattr(Loader, "load")
    assert decode(ask(client, "FT.SEARCH i * NOCONTENT SORTBY n DESC LIMIT 0 2")) == [20, b"d:19", b"d:18"]
    ask(client, "FT.CREATE j ON JSON SCHEMA $.n AS n NUMERIC")
    client.ask("JSON.MSET", "a", "$", '{"n":[10,1]}', "b", "$", '{"n":[9,20]}')
    assert decode(ask(client, "FT.SEARCH j * NOCONTENT SORTBY n")) == [2, b"b", b"a"]


def test_a_query_leaves_no_cycle(client: HarnessClient) -> None:
    ask(client, "FT.CREATE i SCHEMA t TEXT")
    ask(client, "HSET k t word")
    ask(client, "FT.SEARCH i word")
    gc.collect()
    ask(client, "FT.SEARCH i word|wo* HIGHLIGHT")
    assert gc.collect() == 0


@pytest.mark.isolated
@pytest.mark.parametrize(
    "words", [["|".join(["-x*"] * 1000), "LIMIT", 0, 0], ["x" + " ~x" * 100, "LIMIT", 0, 1]], ids=["match", "score"]
)
@pytest.mark.slow
def test_the_time_limit_ends_the_work(client: HarnessClient, still_time: FakeClock, words: list[Any]) -> None:
    ask(client, "FT.CREATE i SCHEMA t TEXT")
    client.pipeline(*(("HSET", n, "t", "x") for n in range(3000)))
    found(client)
    client.ask("INFO", "memory")  # The node measures new values once.
    still_time.per_look_ms = 1
    with counted_calls(20_000 if words[-1] else 200_000):
        assert client.ask("FT.SEARCH", "i", *words, "TIMEOUT", 20, "DIALECT", 2) == b"-Timeout limit was reached\r\n"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("run HIGHLIGHT", ["a", "<b>Running</b>, <b>runs</b> & the Café", "b", "<b>run</b> far", "g", "run"]),
        ("run VERBATIM HIGHLIGHT RETURN 1 title", ["title", "Running, runs & the Café"]),
        (
            "café|far HIGHLIGHT FIELDS 1 title TAGS [ ] RETURN 2 title b",
            ["title", "Running, runs & the [Café]", "b", "run far"],
        ),
        ("fa*|-run HIGHLIGHT RETURN 3 b AS c", ["c", "run <b>far</b>"]),
    ],
)
def test_highlight_marks_the_words_of_the_query(client: HarnessClient, line: str, expected: list[str]) -> None:
    ask(client, "FT.CREATE i SCHEMA a AS title TEXT b TEXT g TAG")
    client.ask("HSET", "k", "a", "Running, runs & the Café", "b", "run far", "g", "run")
    assert decode(ask(client, f"FT.SEARCH i {line}"))[2] == [word.encode() for word in expected]


def test_alter_indexes_the_new_field_of_old_documents(client: HarnessClient, still_time: FakeClock) -> None:
    ask(client, CREATE)
    ask(client, "HSET d:1 u x")
    assert ask(client, "FT.ALTER i SCHEMA ADD t TEXT").startswith(b"-Duplicate field")
    assert ask(client, "FT.ALTER i SCHEMA ADD sortable u TAG").startswith(b"-The field `sortable`")
    assert ask(client, "FT.ALTER i SCHEMA ADD u TAG") == OK
    assert found(client, "@u:{x}") == [b"d:1"]


def test_an_alias_moves_and_ends_with_its_index(client: HarnessClient) -> None:
    ask(client, CREATE)
    ask(client, "FT.CREATE j SCHEMA t TAG")
    assert ask(client, "FT.ALIASADD a i") == OK
    assert ask(client, "FT.ALIASADD a j") == b"-Alias already exists\r\n"
    assert ask(client, "FT.ALIASADD i j").startswith(b"-Alias conflicts")
    assert ask(client, "FT.CREATE a SCHEMA t TAG") == b"-Index already exists\r\n"
    assert ask(client, "FT.ALIASUPDATE a j") == OK
    assert info(client, "a")[b"index_name"] == b"j"
    assert ask(client, "FT.DROPINDEX a") == OK
    assert ask(client, "FT.ALIASDEL a") == b"-Alias does not exist\r\n"
    assert decode(ask(client, "FT._LIST")) == [b"i"]


def test_the_commands_of_a_redis_master_may_repeat(client: HarnessClient) -> None:
    for line in ("CREATEIFNX i SCHEMA t TAG", "ALTERIFNX i SCHEMA ADD u TAG", "ALIASADDIFNX a i"):
        assert ask(client, f"FT._{line}") == ask(client, f"FT._{line}") == OK
    assert len(info(client, "a")[b"attributes"]) == 2
    for line in ("ALIASDELIFX a", "DROPINDEXIFX i", "DROPIFX i"):
        assert ask(client, f"FT._{line}") == ask(client, f"FT._{line}") == OK
    assert ask(client, "FT._LIST") == b"*0\r\n"


def test_indexes_belong_to_database_0_and_end_with_its_flush(bench: ServerHarness, client: HarnessClient) -> None:
    ask(client, CREATE)
    other = bench.connect()
    ask(other, "SELECT 1")
    assert ask(other, "FT.CREATE j SCHEMA t TAG") == b"-Cannot create index on db != 0\r\n"
    assert ask(other, "FT.SEARCH i *") == b"-i: no such index\r\n"
    ask(other, "HSET d:1 t x")
    assert found(client) == []
    ask(other, "FLUSHDB")
    assert decode(ask(client, "FT._LIST")) == [b"i"]
    ask(other, "FLUSHALL")
    assert ask(client, "FT.INFO i") == b"-Unknown index name\r\n"
    assert not bench.server.keyspace.observed


# Values -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("field", "value", "query"),
    [
        ("$.f AS f TAG", "a,b", r"@f:{a\,b}"),
        ("$.f AS f TAG SEPARATOR ,", "a,b", "@f:{b}"),
        ("$.f AS f TAG", ["a", None, "b"], "@f:{b}"),
        ("$.f AS f TAG", True, "@f:{true}"),
        ("$.f AS f TAG", None, "*"),
        ("$.g AS f TAG INDEXMISSING", "a", "ismissing(@f)"),
        ("$.f[*].x AS f NUMERIC", [{"x": 1}, {"x": 7.5}], "@f:[7 8]"),
        ("$.f AS f TEXT", ["one", "two"], "two"),
        ("$.f AS f GEO", "13.4,52.5", "@f:[13.4 52.5 1 km]"),
        ("$.f AS f VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2", [1, 2.5], "*"),
        ("$.f AS f VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2", [1], None),
        ("$.f AS f VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2", [1, "2"], None),
        ("$.f AS f TAG", 1, None),
        ("$.f AS f TEXT", {}, None),
        ("$.f AS f TEXT", True, None),
        ("$.f AS f NUMERIC", "1", None),
        ("$.f AS f NUMERIC", [1, [2]], None),
        ("$.f AS f GEO", "north", None),
    ],
)
def test_a_json_value_is_indexed_or_counts_as_a_failure(
    client: HarnessClient, field: str, value: object, query: str | None
) -> None:
    assert ask(client, f"FT.CREATE i ON JSON SCHEMA {field}") == OK
    assert client.ask("JSON.SET", "d", "$", json.dumps({"f": value})) == OK
    assert found(client, query or "*") == ([b"d"] if query else [])
    assert info(client)[b"hash_indexing_failures"] == (query is None)


def test_a_wrong_value_takes_a_hash_out_and_is_shown(client: HarnessClient) -> None:
    ask(client, CREATE)
    ask(client, "HSET d:1 t x n 1")
    ask(client, "HSET d:1 n one")
    assert found(client) == []
    assert info(client)[b"Index Errors"][1::2] == [1, b"Invalid numeric value: 'one'", b"d:1"]


@pytest.mark.isolated
@pytest.mark.parametrize("has_times", [False, True])
def test_a_large_hash_is_returned_whole_and_a_write_reads_only_the_schema(
    client: HarnessClient, has_times: bool
) -> None:
    ask(client, CREATE)
    client.ask("HSET", "d:1", "t", "y", *range(8000))
    if has_times:
        ask(client, "HEXPIRE d:1 1000 FIELDS 1 0")
    with counted_calls(500):  # The hash has 4,001 fields. A new field's cost would depend on the hash seed.
        ask(client, "HSET d:1 t z")
    # Copying the fields needs few calls, but over 200 KB. The client's buffer takes 64 KB.
    assert allocated_bytes([lambda: ask(client, "HSET d:1 t x")]) < 120_000
    assert len(decode(ask(client, "FT.SEARCH i @t:{x}"))[2]) == 8002


def test_the_filter_chooses_documents(client: HarnessClient) -> None:
    rule = "@age>9 && startswith(@__key,'d')"
    assert client.ask("FT.CREATE", "i", "FILTER", rule, "SCHEMA", "n", "AS", "age", "NUMERIC") == OK
    client.pipeline(("HSET", "d1", "n", 10), ("HSET", "d2", "n", 9), ("HSET", "d3", "t", "x"), ("HSET", "e", "n", 10))
    assert found(client) == [b"d1"]


def test_skipinitialscan_leaves_out_older_keys(client: HarnessClient) -> None:
    ask(client, "HSET d:1 t x")
    ask(client, "FT.CREATE i SKIPINITIALSCAN SCHEMA t TAG")
    ask(client, "HSET d:2 t x")
    assert found(client) == [b"d:2"]


@pytest.mark.usefixtures("exceptions_in_bench")
@pytest.mark.usefixtures("without_replay")
def test_an_exception_in_an_index_does_not_fail_the_write(
    bench: ServerHarness, client: HarnessClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask(client, CREATE)
    monkeypatch.setattr(Index, "put", lambda *_: 1 / 0)
    assert ask(client, "HSET d:1 t x") == b":1\r\n"
    assert info(client)[b"hash_indexing_failures"] == bench.server.statistics.internal_errors == 1


# Work in steps ------------------------------------------------------------------------------------------------


@pytest.fixture
def building(client: HarnessClient, still_time: FakeClock) -> None:
    """Create an index over 300 keys while the clock runs so fast that each slice indexes only a few."""
    fill(client, 300)
    still_time.per_look_ms = 1
    assert ask(client, CREATE) == OK
    assert info(client)[b"indexing"] == 1


@pytest.mark.slow
@pytest.mark.usefixtures("building")
def test_a_query_waits_for_the_whole_index_while_others_are_served(bench: ServerHarness, client: HarnessClient) -> None:
    assert client.pipeline(("FT.SEARCH", "i", "*", "LIMIT", 0, 0, "TIMEOUT", 0), ("PING",)) == b""
    assert ask(bench.connect(), "HSET d:new t x") == b":1\r\n"
    assert awaited(bench, client) == b"*1\r\n:301\r\n+PONG\r\n"


@pytest.mark.usefixtures("building")
def test_a_waiting_query_learns_that_its_index_is_gone(bench: ServerHarness, client: HarnessClient) -> None:
    assert ask(client, "FT.SEARCH i *") == b""
    ask(bench.connect(), "FT.DROPINDEX i")
    assert awaited(bench, client) == b"-i: no such index\r\n"


@pytest.mark.slow
@pytest.mark.usefixtures("building")
def test_dd_deletes_in_steps_also_what_others_add(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock
) -> None:
    other = bench.connect()
    ask(other, "HSET kept t x")
    assert ask(client, "FT.DROPINDEX i DD") == b""
    while (size := decode(ask(other, "DBSIZE"))) == 301:
        tick(bench)
    assert 1 < size < 301
    still_time.per_look_ms = 0
    fill(other, 200, first=300)
    still_time.per_look_ms = 1
    assert awaited(bench, client) == OK
    assert decode(ask(other, "KEYS *")) == [b"kept"]


# Costs --------------------------------------------------------------------------------------------------------


@pytest.mark.isolated
def test_a_key_outside_all_prefixes_costs_the_same_with_many_indexes(client: HarnessClient) -> None:
    counts = []
    for first, last in ((10, 11), (11, 99)):
        client.pipeline(*(("FT.CREATE", n, "PREFIX", 1, n, "SCHEMA", "t", "TAG") for n in range(first, last)))
        with counted_calls() as calls:
            client.send(encode("SET", "other", "x") * 100)
        counts.append(calls.count)
    assert counts[1] < counts[0] * 1.1


@pytest.mark.isolated
def test_a_tag_query_and_a_write_cost_the_same_in_ten_times_the_documents(client: HarnessClient) -> None:
    ask(client, CREATE)
    counts = []
    for first, count in ((0, 100), (100, 900)):
        fill(client, count, first)
        assert len(found(client, "@t:{t5}")) == 10
        with counted_calls() as calls:
            found(client, "@t:{t5}")
            fill(client, 10)
        counts.append(calls.count)
    assert counts[1] < counts[0] * 1.2


@pytest.mark.slow
def test_the_counted_memory_is_close_to_the_real_one_and_returns(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock
) -> None:
    ask(client, CREATE)
    fill(client, 1000)
    ask(client, "FT.DROPINDEX i")
    tick(bench)
    before = bench.server.memory.used_bytes()
    gc.collect()  # Empties Python's lists of free tuples and floats, which the trace would miss.
    with traced_memory() as allocated:
        ask(client, CREATE)
        real = allocated()
        counted = bench.server.memory.used_bytes() - before
        assert real * 0.7 < counted < real * 1.5
        assert b"search_used_memory_indexes:%d\r\n" % counted in ask(client, "INFO memory")
        assert pairs(decode(ask(client, "MEMORY STATS")))[b"search.indexes"] == counted
        ask(client, "FT.DROPINDEX i")
        tick(bench)
        gc.collect()
        assert allocated() < real / 2
    assert bench.server.memory.used_bytes() == before


@pytest.mark.slow
def test_eviction_makes_room_for_the_index(bench: ServerHarness, client: HarnessClient) -> None:
    ask(client, CREATE)
    limit = bench.server.memory.used_bytes() + 100_000
    ask(client, f"CONFIG SET maxmemory {limit} maxmemory-policy allkeys-random maxmemory-eviction-tenacity 100")
    fill(client, 600)
    assert 50 < info(client)[b"num_docs"] == decode(ask(client, "DBSIZE")) < 600
    assert bench.server.memory.used_bytes() < limit + 2000
