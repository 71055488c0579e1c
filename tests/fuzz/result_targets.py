"""The parsers of expressions, and of the options of FT.SEARCH and FT.AGGREGATE."""

from __future__ import annotations

import contextlib
from random import Random
from types import SimpleNamespace
from typing import Any

import msgspec

from cluster.base.errors import CommandError
from cluster.base.resp.encode import RESP2
from cluster.extensions.search.cluster.shard import QUERIES
from cluster.extensions.search.expressions import compile_expression
from cluster.extensions.search.index import Index
from cluster.extensions.search.pacing import finished
from cluster.extensions.search.parts import Budget, Part
from cluster.extensions.search.requests import encode_value
from cluster.extensions.search.schema import parse_definition
from cluster.extensions.search.values import Row
from tests.fuzz.target import MANY, Target
from tests.support.sessions import ServerHarness

_ROW: Row = {b"n": 1e9, b"s": b"1.5,2 \xff", b"list": [b"a", 2.0, [None]], b"null": None}


def expression_target() -> Target:
    def parse(data: bytes) -> object:
        expression = compile_expression(data, {b"p": b"3"})
        return min(len(expression.names), MANY), type(expression.evaluate(_ROW))

    def compare(data: bytes) -> None:
        with contextlib.suppress(CommandError):
            value = compile_expression(data, {b"p": b"3"}).evaluate(_ROW)
            enclosed = compile_expression(b"( %b )" % data, {b"p": b"3"}).evaluate(_ROW)
            assert encode_value(value, RESP2) == encode_value(enclosed, RESP2)

    samples = (
        b"-@n ^ 2 % 7 / $p + floor(log(@n)) * exp(1)",
        b"!exists(@x) && @list >= @null || case(@n != 'a', 1, NULL)",
        b"""format("%s%%", substr(upper(@s), -4, 2))""",
        b"split(@s, ', ', '1')",
        b"parsetime(timefmt(month(@n), '%F %z'), '%F %z') + dayofyear(1)",
        b"geodistance('1,2', 3, 4) + contains(@s, 'a')",
    )
    tokens = (b"@n", b"@s", b"@list", b"@null", b"inf", b"(0/0)", b"1e308", b"-", b"(" * 32, b")", b",", b"%Y", b"\\")
    return Target("expression", samples, tokens, parse, (CommandError,), compare)


def request_target() -> Target:
    definition = parse_definition(b"i SCHEMA t TAG SORTABLE n NUMERIC g GEO".split())
    index = Index(definition)
    with ServerHarness() as bench:
        for key, tag, number in ((b"a", b"x", b"1"), (b"b", b"x,y", b"inf"), (b"c", b"", b"-inf")):
            bench.connect().ask("HSET", key, "t", tag, "n", number)
            index.put(key, {b"t": [tag], b"n": [float(number)]})
        database = bench.server.keyspace.databases[0]

    def reply(data: bytes, travels: bool) -> bytes:
        command, *options = data.split(b" ")
        argv = [b"FT.SEARCH" if command == b"S" else b"FT.AGGREGATE", b"i", b"*", *options, b"TIMEOUT", b"0"]
        if any(word.upper() == b"WITHCURSOR" for word in argv):
            return b""  # A cursor needs a server.
        request = QUERIES[argv[0].upper()](argv, definition)
        part = finished(request.run(index, database, None, Budget(), is_only_shard=not travels))
        if travels:
            part = msgspec.msgpack.decode(msgspec.msgpack.encode(part), type=Part)
        client: Any = SimpleNamespace(encoder=RESP2, server=SimpleNamespace(rng=Random(0)))
        return finished(request.finish([part], client, Budget(), is_only_shard=not travels))

    def compare(data: bytes) -> None:
        with contextlib.suppress(CommandError):
            assert reply(data, False) == reply(data, True)

    samples = (
        b"S RETURN 4 n AS m t SORTBY n DESC LIMIT 1 2 WITHSORTKEYS WITHSCORES FILTER n (0 inf",
        b"A LOAD 2 @t __key APPLY split(@t) AS l GROUPBY 1 @l REDUCE STDDEV 1 @n AS d REDUCE TOLIST 1 @l SORTBY 1 @d",
        b"A LOAD * ADDSCORES FILTER @n>$p PARAMS 2 p 0 SORTBY 1 @t MAX 2 LIMIT 0 1 DIALECT 3",
        b"A GROUPBY 0 REDUCE QUANTILE 2 @n 0.5 REDUCE FIRST_VALUE 4 @t BY @n DESC REDUCE RANDOM_SAMPLE 2 @t 2",
    )
    tokens = (
        b" GROUPBY 1 @t",
        b" REDUCE AVG 1 @n",
        b" LIMIT 1 1",
        b" APPLY 0/0 AS n",
        b" SORTBY 1 @n",
        b"9" * 20,
        b" 0",
    )
    return Target("aggregate", samples, tokens, lambda data: reply(data, False)[:3], (CommandError,), compare)
