"""The index against a plain scan, its costs, and its count of memory."""

from __future__ import annotations

import fnmatch
import math
import operator
import random
import struct
import tomllib
import tracemalloc
from collections.abc import Callable, Iterator
from functools import cache, partial
from itertools import chain, pairwise
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from packaging.requirements import Requirement

from cluster.base.errors import CommandError
from cluster.extensions.search import hits as hits_module
from cluster.extensions.search import index as index_module
from cluster.extensions.search import runs, serial_dict, vectors, words
from cluster.extensions.search import texts as texts_module
from cluster.extensions.search.hits import Hits
from cluster.extensions.search.index import Index
from cluster.extensions.search.pacing import Work, finished
from cluster.extensions.search.query import Options, parse_query
from cluster.extensions.search.schema import LANGUAGES, parse_definition
from cluster.extensions.search.scorers import SCORERS
from cluster.store.keyspace import block_dict, geohash
from tests.support.costs import counted_calls
from tests.support.examples import examples

SCHEMA = (
    b"i SCHEMA t TEXT u TEXT NOSTEM g TAG INDEXMISSING n NUMERIC p GEO"
    b" v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
)
STEMS = {"running": "run", "runs": "run", "run": "run", "cats": "cat", "cat": "cat", "cart": "cart", "dog": "dog"}
WORDS = list(STEMS)
TAGS = ["red", "reed", "blue", "dark red"]
PARAMS = {b"q": struct.pack("<2f", 1, 2)}
Values = dict[bytes, list[Any]]
Test = Callable[[Values], bool]


def new_index(schema: bytes = SCHEMA) -> Index:
    return Index(parse_definition(schema.split()))


def random_values(rng: random.Random) -> Values:
    makers = {
        b"t": lambda: " ".join(rng.choices([*WORDS, "the"], k=rng.randint(0, 5))).title().encode(),
        b"u": lambda: ", ".join(rng.choices(WORDS, k=2)).encode(),
        b"g": lambda: " , ".join(rng.choices(TAGS, k=rng.randint(1, 2))).upper().encode(),
        b"n": lambda: float(rng.randint(-3, 3)),
        b"p": lambda: (rng.choice([179.0, -179.0, 0.0]) + rng.uniform(-1, 1), rng.uniform(50, 52)),
        b"v": lambda: [rng.randint(-3, 3), rng.randint(-3, 3)],
    }
    return {name: [make() for _ in range(rng.choice([1, 1, 2]))] for name, make in makers.items() if rng.random() < 0.8}


def texts(values: Values, name: bytes) -> list[list[str]]:
    split = [text.decode().lower().replace(",", "").split() for text in values.get(name, [])]
    return [[word for word in words if word != "the"] for words in split]


def tags(values: Values) -> list[str]:
    return [tag.strip() for text in values.get(b"g", []) for tag in text.decode().lower().split(",")]


def distance(values: Values) -> float:
    return min([(x - 1) ** 2 + (y - 2) ** 2 for x, y in values.get(b"v", [])], default=math.inf)


@cache
def edits(one: str, other: str) -> int:
    if not one or not other:
        return len(one + other)
    return min(edits(one[1:], other) + 1, edits(one, other[1:]) + 1, edits(one[1:], other[1:]) + (one[0] != other[0]))


def random_leaf(rng: random.Random) -> tuple[str, Test]:
    """Return a query, and the function that tests a document without an index."""
    word, other, tag = rng.choice(WORDS), rng.choice(WORDS), rng.choice(TAGS)
    low, high, slop = rng.randint(-3, 3), rng.randint(-3, 3), rng.randint(0, 2)
    glob = rng.choice([word[:2] + "*", "*" + word[-2:], "*" + word[1:3] + "*"])
    wild = rng.choice(["c?t*", "*n*n*", "r*s", "???", "re*d", "*"])
    sign, compare = rng.choice([(">", operator.gt), ("<=", operator.le), ("==", operator.eq)])
    longitude, radius_km = rng.choice([180, 0]), rng.choice([60, 150, 9000])

    def has(accepts: Callable[[str], bool], *names: bytes) -> Test:
        return lambda values: any(accepts(each) for name in names for text in texts(values, name) for each in text)

    def has_pair(accepts: Callable[[int], bool]) -> Test:
        return lambda values: any(
            (one, two) == (word, other) and accepts(second - first)
            for text in texts(values, b"t")
            for first, one in enumerate(text)
            for second, two in enumerate(text)
        )

    def is_near(point: tuple[float, float]) -> bool:
        return geohash.distance_m(longitude, 51, *geohash.place_of(geohash.score_of(*point))) <= radius_km * 1000

    stemmed, exact = has(lambda each: STEMS[each] == STEMS[word], b"t"), has(word.__eq__, b"u")
    leaves: list[tuple[str, Test]] = [
        (word, lambda values: stemmed(values) or exact(values)),
        (f"@u:{word}", exact),
        (glob, has(lambda each: fnmatch.fnmatch(each, glob), b"t", b"u")),
        (f"@t:w'{wild}'", has(lambda each: fnmatch.fnmatch(each, wild), b"t")),
        (f"@u|t:%{word}%", has(lambda each: edits(each, word) <= 1, b"t", b"u")),
        (f"@u:%%{word}%%", has(lambda each: edits(each, word) <= 2, b"u")),
        (f'@t:"{word} {other}"', has_pair(lambda gap: gap == 1)),
        (f'@t:("{word}" "{other}")=>{{$slop:{slop}}}', has_pair(lambda gap: abs(gap) <= slop + 1)),
        (f'@t:("{word}" "{other}")=>{{$slop:{slop}; $inorder:true}}', has_pair(lambda gap: 0 < gap <= slop + 1)),
        (f"@g:{{{tag} | blue}}", lambda values: tag in tags(values) or "blue" in tags(values)),
        (f"@g:{{{tag}}}", lambda values: tag in tags(values)),
        ("@g:{re*}", lambda values: any(each.startswith("re") for each in tags(values))),
        (f"@g:{{w'{wild}'}}", lambda values: bool(fnmatch.filter(tags(values), wild))),
        ("ismissing(@g)", lambda values: b"g" not in values),
        (f"@n:[({low} {high}]", lambda values: any(low < each <= high for each in values.get(b"n", []))),
        (f"@n{sign}{low}", lambda values: any(compare(each, low) for each in values.get(b"n", []))),
        (f"@p:[{longitude} 51 {radius_km} km]", lambda values: any(map(is_near, values.get(b"p", [])))),
        (f"@v:[VECTOR_RANGE {5 * slop} $q]", lambda values: distance(values) <= 5 * slop),
        ("*", lambda values: True),
    ]
    return rng.choice(leaves)


def random_query(rng: random.Random, depth: int) -> tuple[str, Test]:
    if not depth:
        return random_leaf(rng)
    (one, first), (other, second) = random_query(rng, depth - 1), random_query(rng, rng.randrange(depth))
    queries: list[tuple[str, Test]] = [
        (f"({one}) ({other})", lambda values: first(values) and second(values)),
        (f"({one})|({other})", lambda values: first(values) or second(values)),
        (f"({one}) -({other})", lambda values: first(values) and not second(values)),
        (f"-({one})", lambda values: not first(values)),
        (f"({one})=>{{$weight:2}} ~({other})", first),
    ]
    return rng.choice(queries)


def write_at_random(rng: random.Random, index: Index, stored: dict[bytes, Values]) -> None:
    """Remove a key, replace it, or change one of its fields. Only a change moves it to the end."""
    key, choice, values = b"%d" % rng.randrange(25), rng.random(), random_values(rng)
    assert (key in index) == (key in stored)
    if choice < 0.2:
        stored.pop(key, None)
        index.remove(key)
        return
    if choice < 0.5 and key in stored:
        values = stored[key] | dict(rng.sample(list(values.items()), min(1, len(values))))
    if values != stored.get(key):
        stored.pop(key, None)
        stored[key] = values
    index.put(key, values)


@pytest.fixture
def small_pieces() -> Iterator[None]:
    """Give an index of a few documents the blocks and the pauses of a large one."""
    with (
        patch.object(texts_module, "BLOCK_ENTRIES", 3),
        patch.object(serial_dict, "BLOCK_ENTRIES", 3),
        patch.object(block_dict, "BLOCK_ENTRIES", 3),
        patch.object(vectors, "_BATCH_ROWS", 4),
        patch.multiple(runs, _BATCH_MIN=2, BATCH_MAX=4),
    ):
        yield


def with_writes(work: Work[Any], write: Callable[[], None], rng: random.Random) -> Any:
    """Run work, and write at some of its pauses."""
    share = rng.choice([0, 0.1, 0.5])
    while True:
        try:
            next(work)
        except StopIteration as end:
            return end.value
        if rng.random() < share:
            write()


@settings(max_examples=examples(50), suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.integers(0, 2**32))
@pytest.mark.slow
@pytest.mark.usefixtures("small_pieces")
def test_every_query_finds_what_a_scan_finds(seed: int) -> None:
    rng = random.Random(seed)
    index = new_index()
    empty_bytes = index.memory_bytes
    stored: dict[bytes, Values] = {}
    write = partial(write_at_random, rng, index, stored)
    for _ in range(50):
        write()
        write()
        text, test = random_query(rng, rng.randint(0, 3))
        admits = rng.choice([None, lambda key: not key.endswith(b"1")])
        query = parse_query(text.encode(), index.definition, PARAMS, 2)
        hits = with_writes(index.search(query, admits), write, rng)
        expected = scanned(stored, test, admits)
        best = with_writes(hits.ranking(3), write, rng)
        assert (list(hits.keys()), len(hits)) == (expected, len(expected)), text
        assert best == sorted(expected, key=lambda key: -hits.score(key))[:3], text
        assert list(filter(hits.still_matches, stored)) == scanned(stored, test, admits), text

        count = rng.choice([0, 3, 100])
        query = parse_query(f"({text})=>[KNN {count} @v $q AS d]".encode(), index.definition, PARAMS, 2)
        hits = with_writes(index.search(query, admits), write, rng)
        pairs = [(key, distance(stored[key])) for key in scanned(stored, test, admits) if b"v" in stored[key]]
        nearest = sorted(pairs, key=operator.itemgetter(1))[:count]
        assert [(key, hits.distances(key)[b"d"]) for key in hits.keys()] == nearest, text  # noqa: SIM118
    for key in list(index.keys()):
        index.remove(key)
    assert index.memory_bytes == empty_bytes
    assert (len(index.vocabulary.field_counts), index.record_count, len(index)) == (0, 0, 0)


@pytest.mark.usefixtures("small_pieces")
def test_the_tables_of_an_index_grow_and_shrink_in_blocks() -> None:
    index, keys = new_index(b"i SCHEMA t TEXT g TAG h TAG INDEXMISSING"), [b"k%d" % number for number in range(30)]
    for score, key in enumerate(keys):
        index.put(key, {b"t": [b"common " + key], b"g": [b"all," + key]}, float(score))
    texts, tags, _ = index.structures
    ordered = [index.by_number, index.missing[b"h"], texts.rows, texts.owners, tags.documents_with("all")]
    hashed = [index.documents, index.scores, index.vocabulary.field_counts, texts._postings, texts._unsorted]
    assert min(len(table.blocks) for table in [*ordered, *hashed, tags._postings]) >= 10
    for key in keys[:4] + keys[9:15] + keys[-3:]:
        index.remove(key)
    index.put(b"k5", {b"t": [b"common k5"], b"g": [b"all,k5"]}, 0.5)
    assert all(block for table in ordered for block in table.blocks)
    for text in (b"*", b"common", b"comm*", b"@g:{all}", b"ismissing(@h)", b"common @g:{all} ismissing(@h)"):
        assert list(found(index, text).keys()) == [keys[4], *keys[6:9], *keys[15:-3], b"k5"], text


def scanned(stored: dict[bytes, Values], test: Test, admits: Callable[[bytes], bool] | None) -> list[bytes]:
    return [key for key, values in stored.items() if test(values) and (admits is None or admits(key))]


def found(index: Index, text: bytes, scorer: bytes | None = None) -> Hits:
    return finished(index.search(parse_query(text, index.definition, PARAMS, 2, Options(scorer=scorer))))


@pytest.mark.slow
@pytest.mark.parametrize("scorer", SCORERS)
@pytest.mark.usefixtures("small_pieces")
def test_a_batch_has_the_scores_of_single_documents(scorer: bytes) -> None:
    rng = random.Random(scorer)
    schema = SCHEMA.replace(b"u TEXT", b"u TEXT WEIGHT 0.5")
    index = new_index(rng.choice([schema, schema.replace(b"SCHEMA", b"NOFREQS SCHEMA")]))
    for number in range(50):
        index.put(b"%d" % (number % 30), random_values(rng), rng.choice([1.0, 0.5]))
    for text in [b"runs | cat", b"ca* | (dog run)", *(random_query(rng, 2)[0].encode() for _ in range(15))]:
        single, batch = found(index, text, scorer), found(index, text, scorer)
        expected = {key: single.score(key) for key in single.keys()}  # noqa: SIM118
        with patch.object(index_module, "LARGE_DOCUMENTS", 0), patch.object(hits_module, "BATCH_MIN", 1):
            best = finished(batch.ranking(5))
        assert {key: batch.score(key) for key in expected} == pytest.approx(expected, rel=1e-12), text
        assert best == sorted(expected, key=lambda key: -batch.score(key))[:5], text


@pytest.mark.parametrize("text", [b"*", b"@g:{all}", b"common"])
@pytest.mark.parametrize("scorer", [b"BM25STD", b"BM25"])
def test_hits_outlast_their_documents(text: bytes, scorer: bytes) -> None:
    index, keys = new_index(), [b"%d" % number for number in range(5)]
    for number, key in enumerate(keys):
        index.put(key, values_of(number))
    with patch.object(hits_module, "_COPIED_MAX", 0):
        hits = found(index, text, scorer)
    index.put(b"0", values_of(9))
    assert [document.is_current for document in hits.documents()] == [False, True, True, True, True]
    for key in keys:
        index.remove(key)
    assert (finished(hits.ranking(9)), hits.document(b"0").value(index.field_ids[b"n"])) == (keys, (0.0,))
    assert hits.score(b"0") > 0


@pytest.mark.isolated
def test_a_write_costs_only_for_the_fields_that_it_changes() -> None:
    index, values = new_index(), values_of(1) | {b"t": [b" ".join(b"w%d" % number for number in range(1000))]}
    index.put(b"k", values)
    document = index.documents[b"k"]
    with counted_calls(at_most=60):
        index.put(b"k", values)
    assert index.documents[b"k"] is document
    with counted_calls(at_most=300):
        index.put(b"k", values | {b"n": [7.0]})
    assert finished(found(index, b"w999 @n:[7 7] @g:{all}").ranking(1)) == [b"k"]
    index.put(b"k", values, 0.5)
    assert found(index, b"*").score(b"k") == 0.5


def test_a_document_counts_once_for_a_word_in_several_fields() -> None:
    index = new_index()
    index.put(b"a", {b"t": [b"cat cat"], b"u": [b"cat"]})
    index.put(b"b", {b"u": [b"cat"]})
    assert (index.vocabulary.count("cat"), len(index.vocabulary.field_counts)) == (2, 1)
    index.put(b"a", {b"t": [b"cat cat"], b"u": [b"dog"]})
    assert (index.vocabulary.count("cat"), len(index.vocabulary.field_counts)) == (2, 2)


def test_another_language_gives_other_stems() -> None:
    index = new_index()
    for language, count in ("english", 0), ("german", 1), ("english", 0):
        index.put(b"k", {b"t": [b"Kindern"]}, 1.0, language)
        assert len(found(index, b"kind")) == count


def test_new_fields_are_empty_until_a_key_is_put_again() -> None:
    index, values = new_index(b"i SCHEMA t TEXT"), values_of(1)
    for key in b"a", b"b":
        index.put(key, values)
    index.extend(parse_definition(SCHEMA.replace(b"NUMERIC", b"NUMERIC SORTABLE").split()))
    index.put(b"a", values)
    assert finished(found(index, b"common", b"TFIDF").ranking(9)) == [b"b", b"a"]
    assert finished(
        found(index, b"common (@n:[1 1] | @p:[0 0 9 km] | @g:{al*} | @v:[VECTOR_RANGE 9 $q])").ranking(9)
    ) == [b"a"]
    assert [index.sort_value(each, index.field_ids[b"n"]) for each in index.by_number] == [None, 1.0]
    index.put(b"b", {b"t": values[b"t"]})
    assert finished(found(index, b"ismissing(@g)").ranking(9)) == [b"b"]


def test_a_sortable_field_keeps_its_first_value() -> None:
    index = new_index(b"i SCHEMA a TEXT SORTABLE b TAG SORTABLE UNF c TAG SORTABLE NOINDEX d TEXT n NUMERIC SORTABLE")
    values: Values = {name: ["Ä,B".encode(), b"x"] for name in (b"a", b"b", b"c", b"d")}
    for number in 1.0, 2.0:
        index.put(b"k", values | {b"n": [number]})
        stored = [index.sort_value(index.documents[b"k"], field_id) for field_id in range(5)]
        assert stored == ["ä,b".encode(), "Ä,B".encode(), "ä,b".encode(), None, number]


def values_of(number: int) -> Values:
    return {
        b"t": [b"common %d w%dx" % (number % 7, number)],
        b"g": [b"all,id%d,group%d" % (number, number // 10)],
        b"n": [float(number)],
        b"p": [(number / 100, 0.0)],
        b"v": [[number, 0]],
    }


@cache
def filled(count: int) -> Index:
    index = new_index()
    for number in range(count):
        index.put(b"key:%d" % number, values_of(number))
    return index


@pytest.mark.isolated
@pytest.mark.parametrize(
    "text",
    [
        b"*",
        b"@g:{all}",
        b"@g:{group5}",
        b"@n:[50 59]",
        b"@p:[0.5 0 5 km]",
        b"@n:[-inf inf] @g:{group5}",
        b"@g:{all} -@n:[1000 inf] common @g:{group5}",
        b"@g:{id*} *x (%common% | @n>3) @g:{group5}",
        b"@v:[VECTOR_RANGE 1e9 $q] @g:{group5}",
        b"@g:{group5}=>[KNN 3 @v $q]",
    ],
)
@pytest.mark.slow
def test_a_query_costs_by_its_result(text: bytes) -> None:
    costs = []
    for index in filled(200), filled(2000):
        query = parse_query(text, index.definition, PARAMS, 2)
        finished(index.search(query))
        with counted_calls() as calls:
            hits = finished(index.search(query))
            assert finished(hits.ranking(10))
        costs.append((calls.count, hits._search._steps))
    assert costs[1][0] < 1.5 * costs[0][0]
    assert costs[1][1] <= 1.5 * costs[0][1]


@pytest.mark.slow
def test_the_count_of_memory_is_near_the_truth() -> None:
    filled(200)  # Imports numpy.
    tracemalloc.start()
    try:
        index = new_index(SCHEMA.replace(b"t TEXT", b"t TEXT NOSTEM"))
        for number in range(500):
            index.put(b"key:%d" % number, values_of(number))
        traced_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert 0.75 < index.memory_bytes / traced_bytes < 1.33


@pytest.mark.slow
def test_the_memory_of_texts_is_counted_and_returns() -> None:
    rng, index = random.Random(1), new_index(b"i SCHEMA t TEXT")
    vocabulary = [b"word%dx%b" % (number, rng.choice([b"", b"ings"])) for number in range(1500)]
    index.put(b"0", {b"t": [b"loads the stemmer"]})
    tracemalloc.start()
    try:
        for number in range(400):
            index.put(b"%d" % number, {b"t": [b" ".join(rng.choices(vocabulary, k=40))]})
        counted_bytes, full_bytes = index.memory_bytes, tracemalloc.get_traced_memory()[0]
        for number in range(400):
            index.remove(b"%d" % number)
        empty_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert 0.8 < counted_bytes / full_bytes < 1.25
    assert empty_bytes < full_bytes / 30


@pytest.mark.slow
@pytest.mark.parametrize(
    "text", [b"common", b'"common 3"', b"-common", b"%w10x%", b"common ~(3 | w1*)", b"@p:[0 0 9999 km]"]
)
def test_a_long_query_pauses(text: bytes) -> None:
    index = filled(2000)
    hits = Hits(index, parse_query(text, index.definition, PARAMS, 2), None, lambda: None)
    with patch.object(runs, "BATCH_STEPS", 500):
        steps = [0, *(hits._search._steps for _ in chain(hits.match(), hits.ranking(10))), hits._search._steps]
    assert max(after - before for before, after in pairwise(steps)) < len(index) + 100


@pytest.mark.slow
def test_a_query_pauses_within_the_documents_of_one_word() -> None:
    index = filled(2000)
    hits = Hits(index, parse_query(b"common", index.definition, PARAMS, 2), None, lambda: None)
    with patch.object(runs, "BATCH_STEPS", 500):
        steps = [0, *(hits._search._steps for _ in hits.match())]
    assert len(hits) == 2000
    assert max(after - before for before, after in pairwise(steps)) <= 500


@pytest.mark.slow
@pytest.mark.parametrize("is_batch", [False, True])
def test_a_frequency_may_need_more_than_16_bits(is_batch: bool) -> None:
    index, counts = new_index(b"i SCHEMA t TEXT"), {b"a": 256, b"b": 65_537, b"c": 1}
    for key, count in counts.items():
        index.put(key, {b"t": [b"x " * count]})
    hits = found(index, b"x", b"DISMAX")
    with patch.object(Hits, "_is_batch", return_value=is_batch):
        assert finished(hits.ranking(3)) == [b"b", b"a", b"c"]
    assert {key: hits.score(key) for key in counts} == counts


def test_a_frequency_saturates_instead_of_spilling_into_the_next_document() -> None:
    index = new_index(b"i SCHEMA t TEXT")
    with patch.object(texts_module, "FREQUENCY_BITS", 3), patch.object(texts_module, "FREQUENCY_MAX", 7):
        index.put(b"many", {b"t": [b"x " * 9]})
        index.put(b"other", {b"t": [b"y"]})
        hits = found(index, b"x", b"DISMAX")
        assert finished(hits.ranking(2)) == [b"many"] and hits.score(b"many") == 7


@pytest.mark.slow
def test_a_document_of_megabytes_with_60000_different_words_is_indexed() -> None:
    index = new_index(b"i SCHEMA t TEXT")
    index.put(b"k", {b"t": [b" ".join(b"%072d" % number for number in range(60_000)) + b" last"]})
    assert finished(found(index, b"last", b"DISMAX").ranking(1)) == [b"k"]


@pytest.mark.parametrize("values", [{b"v": [b"short"]}, {b"v": [[1]]}, {b"v": [[10**400, 1]]}, {b"p": [(0.0, 89.0)]}])
def test_a_value_that_does_not_fit_removes_the_key(values: Values) -> None:
    index = new_index()
    index.put(b"k", values_of(1))
    with pytest.raises(CommandError):
        index.put(b"k", values_of(2) | values)
    assert (len(index), index.memory_bytes) == (0, new_index().memory_bytes)


@pytest.mark.parametrize(("metric", "expected"), [(b"L2", 13), (b"IP", -7), (b"COSINE", 0.2)])
@pytest.mark.parametrize(
    ("element", "code"),
    [(b"FLOAT64", "d"), (b"FLOAT32", "f"), (b"FLOAT16", "e"), (b"BFLOAT16", ""), (b"INT8", "b"), (b"UINT8", "B")],
)
def test_distances(metric: bytes, expected: float, element: bytes, code: str) -> None:
    def blob(*numbers: int) -> bytes:
        return b"".join(struct.pack("<" + code, each) if code else struct.pack("<f", each)[2:] for each in numbers)

    index = new_index(b"i SCHEMA v VECTOR HNSW 6 TYPE %b DIM 2 DISTANCE_METRIC %b" % (element, metric))
    index.put(b"hash", {b"v": [blob(3, 4)]})
    index.put(b"json", {b"v": [[3, 4.0]]})
    hits = finished(index.search(parse_query(b"*=>[KNN 2 @v $q]", index.definition, {b"q": blob(0, 2)}, 2)))
    assert hits.distances(b"hash") == hits.distances(b"json") == {b"__v_score": pytest.approx(expected)}


@pytest.mark.parametrize(("element", "number"), [(b"INT8", 128), (b"INT8", -129), (b"INT8", 0.5), (b"UINT8", -1)])
def test_a_number_that_is_no_element_of_the_type_is_refused(element: bytes, number: float) -> None:
    index = new_index(b"i SCHEMA v VECTOR FLAT 6 TYPE %b DIM 2 DISTANCE_METRIC L2" % element)
    index.put(b"k", {b"v": [[0, 127]]})
    with pytest.raises(CommandError, match="does not fit"):
        index.put(b"k", {b"v": [[0, number]]})


def test_a_word_that_is_no_utf_8_has_a_stem() -> None:
    assert words.stem_of("\udcffcats", "english") == "\udcffcat"


@pytest.mark.parametrize(
    ("machine", "has_wheel"),
    [
        ({}, True),
        ({"sys_platform": "darwin", "platform_machine": "arm64"}, True),
        ({"sys_platform": "freebsd14", "platform_machine": "arm64"}, False),
        ({"platform_machine": "riscv64"}, False),
        ({"python_version": "3.16"}, False),
        ({"implementation_name": "pypy"}, False),
    ],
)
def test_pystemmer_is_required_only_where_it_has_a_wheel(machine: dict[str, str], has_wheel: bool) -> None:
    project = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text())["project"]
    (marker,) = [each.marker for each in map(Requirement, project["dependencies"]) if each.name == "pystemmer"]
    usual = {
        "implementation_name": "cpython",
        "python_version": "3.15",
        "sys_platform": "linux",
        "platform_machine": "x86_64",
    }
    assert marker is not None
    assert marker.evaluate(usual | machine) == has_wheel


def test_every_language_has_a_stemmer() -> None:
    index = new_index()
    for language in LANGUAGES:
        index.put(
            language.encode(), {b"t": ["Kindern ψυχές \udcffabc".encode(errors="surrogateescape")]}, 1.0, language
        )
    assert b"german" in finished(finished(index.search(parse_query(b"kind", index.definition, {}, 2))).ranking(99))
