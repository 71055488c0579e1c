"""The parser of search queries, with the evaluation of what it accepts."""

from __future__ import annotations

import contextlib
from zlib import crc32

from cluster.base.errors import CommandError
from cluster.extensions.search.index import Index
from cluster.extensions.search.pacing import finished
from cluster.extensions.search.query import Options, parse_query
from cluster.extensions.search.schema import parse_definition
from tests.fuzz.target import MANY, Target

_SCHEMA = (
    b"i SCHEMA t TEXT INDEXEMPTY u TEXT NOSTEM g TAG INDEXMISSING n NUMERIC p GEO"
    b" v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC COSINE"
)
_PARAMS = {b"q": b"\0\0\x80?", b"n": b"2", b"e": b"", b"w": b"a*\\"}


def queries_target() -> Target:
    index = Index(parse_definition(_SCHEMA.split()))
    index.put(b"a", {b"t": [b"hello worlds", b""], b"g": [b"a b,c"], b"n": [1.0], b"p": [(1, 2)], b"v": [[1]]})
    index.put(b"b", {b"t": [b"world"], b"u": [b"hello hello"], b"n": [2.0, 3.0], b"v": [[0], [-1]]})

    def run(data: bytes, text: bytes, dialect: int) -> list[bytes]:
        options = Options(scorer=(b"BM25STD", b"TFIDF", b"DISMAX")[crc32(data) % 3])
        query = parse_query(text, index.definition, _PARAMS, dialect, options)
        return sorted(finished(finished(index.search(query)).ranking(MANY)))

    def parse(data: bytes) -> object:
        return len(run(data, data, 2))

    def compare(data: bytes) -> None:
        with contextlib.suppress(CommandError):
            run(data, data, 1)
        with contextlib.suppress(CommandError):
            # An intersection with a small part tests the documents, and does not list them.
            listed = run(data, data, 2)
            options = Options(in_keys=(b"a",))
            query = parse_query(data, index.definition, _PARAMS, 2, options)
            assert query.knn or list(finished(index.search(query)).keys()) == [key for key in listed if key == b"a"]

    samples = (
        b'hello -"hello worlds" | ~@t|u:(wor* *ld %%helo%%)',
        b"(hello world)=>{$weight: 2; $slop: $n; $inorder: true} w'h?l*o'",
        rb'@g:{a\ b | "c" | $w | c*} | ismissing(@g) @t:""',
        b"@n:[(1 +inf] @n!=-$n | @p:[1 2 30 km]",
        b"@v:[VECTOR_RANGE 0.5 $q]=>{$YIELD_DISTANCE_AS: d}",
        b"(*)=>[KNN $n @v $q EF_RUNTIME 5 AS d]",
    )
    tokens = (
        *rb"""( ) { } [ ] | - ~ % * " ' \ => $ $e @ @t: @g:{ : ; w' inf 1e999 1e-320""".split(),
        b" ",
        b"\xff",
    )
    return Target("queries", samples, tokens, parse, (CommandError,), compare)
