"""The limits of indexes and queries."""

from __future__ import annotations

import contextlib
import itertools
from functools import partial
from typing import Any
from unittest.mock import Mock, patch

import pytest

from cluster.base.errors import CommandError
from cluster.extensions.search import matching, runs
from cluster.extensions.search.index import Index
from cluster.extensions.search.pacing import finished
from cluster.extensions.search.query import parse_query
from cluster.extensions.search.schema import parse_definition
from tests.extensions.search import test_cluster as search_cluster
from tests.limits.rows import MIB, capped, error_in, refused, row
from tests.support.sessions import ServerHarness


def refused_query(name: str, text: bytes, **smaller_limits: int) -> None:
    """Register a row that a search query exceeds."""

    @row(name)
    def find() -> None:
        index = Index(parse_definition([b"i", b"SCHEMA", b"t", b"TEXT", b"NOSTEM"]))
        for number in range(101):
            index.put(b"%d" % number, {b"t": [b"word%d" % number]})
        module = runs if "STEPS_MAX" in smaller_limits else matching
        with patch.dict(vars(module), smaller_limits), pytest.raises(CommandError) as refusal:
            finished(index.search(parse_query(text, index.definition, {b"p": b"x" * MIB}, 2)))
        assert refusal.value.message.startswith(error_in(name).encode())


refused_query("text of a query, including the values of the `$` parameters that it uses as search terms", b"$p")
refused_query("tokens in a query", b'"%b"' % (b"x " * 32_768))
refused_query("nesting of a query", b"-" * 65 + b"x")
refused_query("wildcard or fuzzy word", b"w'%b'" % (b"*" * 257))
refused_query("indexed terms that one pattern matches", b"word*", EXPANSIONS_MAX=100)
refused_query("work of a query", b"*x|" * 10 + b"x", STEPS_MAX=1000)


INDEX = ("FT.CREATE", "i", "SCHEMA", "t", "TAG")
VECTOR = ("VECTOR", "FLAT", 6, "TYPE", "INT8", "DISTANCE_METRIC", "L2", "DIM", 32769)
TAGS = [word for number in range(1024) for word in (number, "TAG")]
refused("definition of an index", "FT.CREATE", "j", "SCHEMA", "x" * MIB, "TAG", before=INDEX)
refused("fields of an index", "FT.ALTER", "i", "SCHEMA", "ADD", *TAGS, before=INDEX)
refused("dimensions of a vector field", "FT.ALTER", "i", "SCHEMA", "ADD", "v", *VECTOR, before=INDEX)
refused("alias of an index", "FT.ALIASADD", "x" * 65537, "i", before=INDEX)


@row("indexes and aliases together")
def _index_names() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        client.ask(*INDEX)
        for number in range(9999):
            bench.server.search.set_alias(b"%d" % number, b"i")
        reply = capped(lambda: client.ask("FT.CREATE", "j", *INDEX[2:]))
    assert reply.startswith(b"-" + error_in("indexes and aliases together").encode())


def refused_result(
    name: str, *options: str | int, command: str = "FT.AGGREGATE", earlier: int = 0, **patches: Any
) -> None:
    """Register a row that a query exceeds after ``earlier`` runs. ``patches`` lower limits, to save time."""

    @row(name)
    def ask() -> None:
        with ServerHarness() as bench, contextlib.ExitStack() as stack:
            client, request = bench.connect(), (command, "i", "*", *options)
            client.pipeline(("FT.CREATE", "i", "SCHEMA", "t", "TAG"), ("HSET", "a", "t", "x"), ("HSET", "b", "t", "y"))
            client.ask(command, "i", "*")
            assert b"-" not in client.pipeline(*[request] * earlier)
            for target, value in patches.items():
                stack.enter_context(patch("cluster.extensions.search." + target.replace("__", "."), value))
            reply = capped(lambda: client.ask(*request))
        assert reply.startswith(b"-" + error_in(name).encode()), reply


def _split_into(count: int) -> str:
    return f"split('{','.join('x' * count)}')"


_SLOW_CLOCK = Mock(monotonic_ms=partial(next, itertools.count(0, 2000)))
refused_result(
    "running time of a query, not counting the time in which the node serves other clients",
    "LOAD",
    "*",
    "TIMEOUT",
    10**6,
    parts__clock=_SLOW_CLOCK,
)
refused_result("memory for the result rows of a query", "LOAD", "*", parts__RESULT_BYTES_MAX=500)
refused_result("arguments of a query", *["VERBATIM"] * 98, requests__ARGUMENTS_MAX=100)
refused_result("offset and count of `LIMIT`", "LIMIT", 0, 1_000_001)
refused_result("arguments of `RETURN`", "RETURN", 3073, *"t" * 3073, command="FT.SEARCH")
refused_result("properties of `LOAD`", "LOAD", 1025, *[f"@p{number}" for number in range(1025)])
refused_result("properties of `GROUPBY`", "GROUPBY", 1025, *["@t"] * 1025)
refused_result("steps of `FT.AGGREGATE`", *["FILTER", "1"] * 65)
refused_result("properties of `SORTBY` in `FT.AGGREGATE`", "SORTBY", 9, *["@t"] * 9)
refused_result(
    "groups of `GROUPBY` that contain the same row (see below)",
    "APPLY",
    _split_into(101),
    "AS",
    "a",
    "APPLY",
    "@a",
    "AS",
    "b",
    "GROUPBY",
    2,
    "@a",
    "@b",
)
refused_result("size of `RANDOM_SAMPLE`", "GROUPBY", 0, "REDUCE", "RANDOM_SAMPLE", 2, "@t", 1001)
refused_result("expression of `APPLY` or `FILTER`", "FILTER", "1+" * 512 + "1")
refused_result("nesting of an expression", "FILTER", "(" * 65 + "1" + ")" * 65)
refused_result(
    "string that a function in an expression takes or builds", *["APPLY", "format('%s%s', @t, @t)", "AS", "t"] * 21
)
refused_result("strings that `split` returns", "APPLY", _split_into(10_001))
refused_result(
    "time string, time format, or separators of `split` in an expression", "APPLY", f"split(@t, '{',' * 257}')"
)
refused_result("specifiers in the template of `format`", "APPLY", f"format('{'%%' * 10_001}')")
refused_result("cursors of an index", "WITHCURSOR", "COUNT", 1, earlier=128)
refused_result("memory of all cursors", "WITHCURSOR", "COUNT", 1, earlier=2, cursors__CURSOR_BYTES_MAX=500)


@row("time that a query waits for the build of its index after a restart or a full sync")
def _build() -> None:
    """tests/extensions/search/test_builds.py also tries transactions, and the builds without a limit."""
    world = search_cluster.start(1, enable_debug_command="yes")
    with patch("cluster.extensions.search.follower.Follower.build", lambda *_: False):
        search_cluster.ask(world.nodes[0], search_cluster.CREATE)
        assert search_cluster.ask(world.nodes[0], ["DEBUG", "RELOAD"]) == b"OK"
        began_ms = world.now_ms
        assert search_cluster.ask(world.nodes[0], search_cluster.SEARCH).startswith("LOADING The index i")
    assert 4000 <= world.now_ms - began_ms < 4100


@row("time that a query in a cluster waits for another shard")
def _other_shards() -> None:
    """tests/extensions/search/test_cluster.py also tries the 10 s and the connections."""
    world = search_cluster.start(2)
    first, second = world.nodes
    search_cluster.ask(first, search_cluster.CREATE)
    second.kill()
    began_ms = world.now_ms
    assert search_cluster.ask(first, search_cluster.SEARCH).startswith("CLUSTERDOWN The result would lack")
    assert 1000 <= world.now_ms - began_ms < 2000
