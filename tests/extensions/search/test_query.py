"""The language of queries: dialects, options, scores and refusals."""

from __future__ import annotations

import struct
from functools import cache
from typing import Any

import pytest

from cluster.base.errors import CommandError
from cluster.extensions.search.hits import Hits
from cluster.extensions.search.index import Index
from cluster.extensions.search.pacing import finished
from cluster.extensions.search.query import NESTING_MAX, Options, parse_query
from cluster.extensions.search.schema import parse_definition

PARAMS = {b"word": b"Hello", b"tag": b"a-b@c", b"empty": b"", b"two": b"2", b"q": struct.pack("<f", 0)}


@cache
def sample() -> Index:
    schema = (
        b"i SCHEMA t TEXT u TEXT INDEXEMPTY g TAG INDEXEMPTY c TAG CASESENSITIVE n NUMERIC p GEO"
        b" v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    )
    index = Index(parse_definition(schema.split()))
    index.put(b"a", {b"t": [b"hello world"], b"u": [b""], b"g": [b"New York, a-b@c"], b"n": [1.0], b"v": [[3]]})
    index.put(b"b", {b"t": [b"hello"], b"u": [b"world of kings"], b"g": [b""], b"n": [2.0], b"v": [[2]]})
    index.put(b"c", {b"t": [rb"goodbye moon foo\-bar"], b"g": [b"to be,1.5"], b"c": [b"Up"], b"v": [[1]]})
    index.put(b"d", {b"t": ["World\nÄrger/hello".encode()], b"g": [rb"x|y,c:\dir"], b"n": [-2.0]})
    return index


def find(text: str, dialect: int = 2, index: Index | None = None, **options: Any) -> Hits:
    index = index or sample()
    return finished(index.search(parse_query(text.encode(), index.definition, PARAMS, dialect, Options(**options))))


def keys(text: str, dialect: int = 2, **options: Any) -> str:
    return b"".join(find(text, dialect, **options).keys()).decode()


@pytest.mark.parametrize(
    ("text", "in_dialect_1", "in_later_ones"),
    [
        ("@t:hello world", "ad", "abd"),
        ("-hello kings", "acd", ""),
        ('hello world | "goodbye" moon', "c", "abcd"),
        ("(@g:{new york})| (@n:[2 2])", "ab", "ab"),
        ("-(@n:[1 1])", "bcd", "bcd"),
        ("@t:'world hello'", "ad", ""),
        ("@u:'king'", "b", ""),
        ("@t:'goo*'", "c", ""),
    ],
)
def test_precedence(text: str, in_dialect_1: str, in_later_ones: str) -> None:
    assert [keys(text, dialect) for dialect in (1, 2, 3, 4)] == [in_dialect_1, *[in_later_ones] * 3]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", ""),
        ("the", ""),
        ("the KING", "b"),
        ('"king"', ""),
        ('"world of kings"', "b"),
        ("'hello world'", "ab"),
        ("äRGER", "d"),
        (r"foo\-bar", "c"),
        ("goodbye,moon", "c"),
        ("$word -kings", "ad"),
        ("~moon", "abcd"),
        ("@u:''", "a"),
        ('@g:{""}', "b"),
        ("@g:{$empty}", "b"),
        ("@g:{$tag}", "a"),
        (r"@g:{a\-b\@c}", "a"),
        ('@g:{"a-b@c" | to  be}', "ac"),
        (r"@g:{new\ y*}", "a"),
        (r"@g:{x\|y} @g:{c\:\\dir}", "d"),
        ("@g:{1.5}", "c"),
        (r"@g:{1\.*}", "c"),
        ("@g:{*ork}", "a"),
        ('@g:{"A-b@"*}', "a"),
        ('@g:{*"@c" | *"x|"*}', "ad"),
        ('@g:{"a-b*"}', ""),
        ("@c:{up}", ""),
        ("@c:{Up}", "c"),
        ("@n:[2]", "b"),
        ("@n:[2. 20e-1]", "b"),
        ("@t :moon", "c"),
        ("@u | t :moon", "c"),
        ("@n:[-$two ($two]", "ad"),
        ("@n:[-INF, +inf]", "abd"),
        ("@n != $two", "acd"),
        ("@n<-1e-3", "d"),
        ("(*)=>[knn $two @v $q EF_RUNTIME 10]=>{$HYBRID_POLICY: BATCHES}", "cb"),
        ("(" * NESTING_MAX + "moon" + " hello|moon)=>{$weight:2}" * NESTING_MAX, "c"),
    ],
)
def test_syntax(text: str, expected: str) -> None:
    assert keys(text) == expected
    assert len(finished(find(text, scorer=b"TFIDF").ranking(9))) == len(expected)


@pytest.mark.parametrize(
    ("text", "options", "expected"),
    [
        ("king", {"verbatim": True}, ""),
        ("the moon", {"keeps_stop_words": True}, ""),
        ("world", {"in_fields": (b"u",)}, "b"),
        ("world", {"in_keys": (b"d", b"a", b"c", b"none")}, "ad"),
        ("hello world", {"slop": 0}, "ab"),
        ("hello world", {"slop": 1}, "abd"),
        ("world hello", {"in_order": True}, "d"),
        ("kingen", {"language": b"German"}, "b"),
        ("hello", {"filters": (b"@n:[(1 5]",)}, "b"),
    ],
)
def test_options(text: str, options: dict[str, Any], expected: str) -> None:
    assert keys(text, **options) == expected


def test_each_distance_has_its_name() -> None:
    hits = find("@v:[VECTOR_RANGE 4 $q]=>{$YIELD_DISTANCE_AS: near} | @n:[1 1]=>[KNN 9 @v $q]")
    assert [hits.distances(key) for key in (b"b", b"a")] == [{b"near": 4, b"__v_score": 4}, {b"__v_score": 9}]


@pytest.mark.parametrize(
    ("text", "dialect", "message"),
    [
        ("inside:out", 2, "Syntax error at offset 6 near inside"),
        ("(hello", 2, "Syntax error at offset 1 near hello"),
        ("hello *", 2, "Syntax error"),
        ("@g:{}", 2, "Syntax error"),
        ("@g:{a-b}", 2, "Syntax error"),
        ("@n:[1 x]", 2, "Syntax error"),
        ("@g:{1.*}", 2, "Syntax error"),
        ("@t|:moon", 2, "Syntax error"),
        ("@n:[1 1e]", 2, "Syntax error"),
        ("@n:[1e+ 2]", 1, "Syntax error"),
        ("moon=>{$weight: 2e}", 2, "Invalid value (2e) for `weight`"),
        ("@t:(@n:[0 10])", 2, "Syntax error"),
        ("%%%%a%%%%", 2, "Syntax error"),
        ("(*)", 1, "Syntax error"),
        ("w'h?llo'", 1, "Syntax error"),
        ("$word", 1, "Syntax error"),
        ("*=>[KNN 1 @v $q]", 1, "Syntax error"),
        ("a @none:b", 2, "Unknown field at offset 2 near none"),
        ("@n:{1}", 2, "Expected a TAG field"),
        ("$none", 2, "No such parameter `none`"),
        ("@n:[$word 1]", 2, "Invalid numeric value (Hello) for parameter `word`"),
        ("@t:''", 2, "Use `INDEXEMPTY` in field creation"),
        ("ismissing(@t)", 2, "'ismissing' requires field 't'"),
        ("@p:[0 0 1 au]", 2, "Invalid GeoFilter unit"),
        ("@p:[WITHIN $q]", 3, "WITHIN is not supported"),
        ("moon=>{$phonetic: true}", 2, "$phonetic is not supported"),
        ("moon=>{$colour: 1}", 2, "Invalid attribute colour"),
        ("moon=>{$weight: -1}", 2, "Invalid value (-1) for `weight`"),
        ("*=>[KNN 1 @v $two]", 2, "Error parsing vector similarity query: query vector blob size (1)"),
        ("*=>[KNN 1 @v $q AS n]", 2, "Property `n` already exists in schema"),
        ("*=>[KNN 1 @v $q SPEED 1]", 2, "Error parsing vector similarity parameters: Invalid option speed"),
    ],
)
def test_refusals(text: str, dialect: int, message: str) -> None:
    with pytest.raises(CommandError) as refusal:
        find(text, dialect)
    assert refusal.value.message.decode().startswith(message)


@pytest.mark.parametrize(
    ("scorer", "expected"),
    [
        (None, pytest.approx(0.229, abs=0.001)),
        (b"BM25STD.NORM", 1),
        (b"TFIDF", 1),
        (b"TFIDF.DOCNORM", 1 / 7),
        (b"BM25", 0.22471909420069797),
        (b"DISMAX", 2),
        (b"DOCSCORE", 1),
    ],
)
def test_scores_are_those_that_redis_py_expects_of_redis(scorer: bytes | None, expected: float) -> None:
    index = Index(parse_definition([b"i", b"SCHEMA", b"t", b"TEXT"]))
    index.put(b"short", {b"t": [b"The quick brown fox jumps over the lazy dog"]})
    index.put(b"long", {b"t": [b"quick quick" + b"".join(b" w%d" % number for number in range(12))]})
    hits = find("quick", index=index, scorer=scorer)
    assert hits.score(finished(hits.ranking(1))[0]) == expected


def test_weights_and_the_score_of_a_document_change_the_order() -> None:
    assert finished(find("moon|kings").ranking(1)) == [b"b"]
    assert finished(find("moon=>{$weight: 5}|kings").ranking(1)) == [b"c"]
    index = Index(parse_definition([b"i", b"SCHEMA", b"t", b"TEXT", b"u", b"TEXT", b"WEIGHT", b"5"]))
    index.put(b"low", {b"t": [b"x"]}, 0.5)
    index.put(b"light", {b"t": [b"x"]})
    index.put(b"heavy", {b"u": [b"x"]})
    assert finished(find("x", index=index).ranking(3)) == [b"heavy", b"light", b"low"]
    assert finished(find("*", index=index).ranking(3)) == [b"light", b"heavy", b"low"]


@pytest.mark.parametrize("scorer", [b"BM25STD", b"BM25STD.NORM", b"TFIDF", b"DISMAX"])
@pytest.mark.parametrize(
    ("text", "best"),
    [
        ("@g:{new york} | @g:{to be}", b"a"),
        ("@g:{new york}=>{$weight: 1} | @g:{to be}=>{$weight: 50}", b"c"),
        ("@g:{new york}=>{$weight: 0.1} | @g:{to be}", b"c"),
        ("~@g:{to*}", b"c"),
        ("hello ~@n:[-2 -2]=>{$weight: 9}", b"d"),
        ("~@n==2", b"b"),
        ("~-hello", b"c"),
        ("@n:[1 1] | @v:[VECTOR_RANGE 1 $q]=>{$weight: 3}", b"c"),
    ],
)
def test_a_boost_ranks_a_clause_without_words(text: str, best: bytes, scorer: bytes) -> None:
    assert finished(find(text, scorer=scorer).ranking(1)) == [best]


def test_normalized_scores_keep_their_proportions() -> None:
    plain, normalized = find("hello|moon"), find("hello|moon", scorer=b"BM25STD.NORM")
    ranked = finished(plain.ranking(9))
    expected = [plain.score(key) / plain.score(ranked[0]) for key in ranked]
    assert [normalized.score(key) for key in finished(normalized.ranking(9))] == pytest.approx(expected)


@pytest.mark.parametrize("text", ["οδός", "ΟΔΌΣ", "ΚΟΣ*", "istanbul", "@g:{izmir}", "über izmit", "ÜBER İZMİT"])
def test_letter_case_does_not_matter_beyond_ascii(text: str) -> None:
    index = Index(parse_definition("i STOPWORDS 1 Über SCHEMA t TEXT NOSTEM g TAG".encode().split()))
    index.put(b"k", {b"t": ["ΟΔΌΣ κοσμος İstanbul İzmit".encode()], b"g": ["İZMİR".encode()]})
    assert len(find(text, index=index)) == 1
