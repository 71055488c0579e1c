"""A property test through real commands: after any changes, each query finds what a scan of the keys finds.

A query that pauses during the changes finds each key that has matched all the time, and none that has never matched.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.base import clock
from cluster.store.keyspace.expiry import expire_due
from tests.support.examples import examples
from tests.support.fake_clock import FakeClock
from tests.support.sessions import ServerHarness
from tests.support.wire import decode

Content = dict[str, Any]
Step = tuple[Any, ...]

SCHEMA = {
    "t": "TAG INDEXMISSING",
    "n": "NUMERIC",
    "w": "TEXT",
    "g": "GEO",
    "v": "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
}
QUERIES: dict[str, Callable[[Content], bool]] = {
    "*": lambda _: True,
    "@t:{a}": lambda content: content.get("t") == "a",
    "-@t:{b}": lambda content: content.get("t") != "b",
    "ismissing(@t)": lambda content: "t" not in content,
    "@n:[1 (3]": lambda content: 1 <= content.get("n", 0) < 3,
    "@w:red | @n:[3 +inf]": lambda content: "red" in content.get("w", "") or content.get("n", 0) >= 3,
    '@w:"red fox"': lambda content: content.get("w") == "red fox",
    "@g:[10 10 50 km]": lambda content: content.get("g") == "10,10",
    "@v:[VECTOR_RANGE 1.5 $zero]": lambda content: content.get("v", [9])[0] <= 1,
}

FORMS = ["FT.SEARCH NOCONTENT", "FT.SEARCH NOCONTENT SORTBY n", "FT.AGGREGATE LOAD 1 __key"]

paused_queries = st.tuples(st.sampled_from(["HASH", "JSON"]), st.sampled_from(list(QUERIES)), st.sampled_from(FORMS))
keys = st.sampled_from(["d:1", "d:2", "d:3", "d:long:4", "other"])
names = st.sampled_from(sorted(SCHEMA))
contents = st.fixed_dictionaries(
    {"filler": st.sampled_from(["x", "x" * 100])},  # A hash with the long one is not packed.
    optional={
        "t": st.sampled_from("ab"),
        "n": st.sampled_from([0, 1, 2, 3, "wrong"]),
        "w": st.sampled_from(["red fox", "fox red", "blue"]),
        "g": st.sampled_from(["10,10", "20,20"]),
        "v": st.sampled_from([[0], [1], [2]]),
    },
)


def step(*words: object) -> st.SearchStrategy[Step]:
    return st.tuples(*(word if isinstance(word, st.SearchStrategy) else st.just(word) for word in words))


writes = st.one_of(step("write_hash", keys, contents), step("write_json", keys, contents))
changes = st.one_of(
    step("HDEL", keys, names),
    step("HINCRBY", keys, "n", 1),
    step("HSETNX", keys, "t", "a"),
    step("HPEXPIRE", keys, st.sampled_from([0, 5000]), "FIELDS", 2, names, "filler"),
    step("HSETEX", keys, "PX", 5000, "FIELDS", 1, "t", "b"),
    step("HGETDEL", keys, "FIELDS", 1, names),
    step("JSON.DEL", keys, st.sampled_from(["$", "$.t", "$.n"])),
    step("JSON.NUMINCRBY", keys, "$.n", 1),
    step("JSON.MERGE", keys, "$", '{"t":"a","w":"blue"}'),
    step(st.sampled_from(["DEL", "UNLINK", "PERSIST"]), keys),
    step("PEXPIRE", keys, st.sampled_from([0, 5000])),
    step("RENAME", keys, keys),
    step("COPY", keys, keys, "REPLACE"),
    step("COPY", keys, keys, "DB", 1, "REPLACE"),
    step("MOVE", keys, 1),
    step("SET", keys, "text"),
    step("SUNIONSTORE", keys, "none"),
    step("EVAL", "redis.call('HSET', KEYS[1], 't', 'a')", 1, keys),
    step("SWAPDB", 0, 1),
    step("DEBUG", "RELOAD"),
    step("DEBUG", "RELOAD", "NOSAVE", "NOFLUSH", "MERGE"),
    step("restore", keys, keys),
    step("move_back", keys),
    step("flush", st.sampled_from(["FLUSHDB", "FLUSHALL"])),
    step(st.sampled_from(["wait", "sweep", "evict", "define", "alter", "slice"])),
)


class Story:
    """A server with an index over hashes and one over JSON. Its methods in lower case are steps."""

    def __init__(self, bench: ServerHarness, time: FakeClock) -> None:
        self.bench, self.time, self.client = bench, time, bench.connect()
        self.define()
        self.call("SAVE")

    def call(self, *words: Any) -> Any:
        reply = self.client.ask(*words)
        for _ in range(100):
            if reply:
                return decode(reply)
            self.slice()
            reply = self.client.read()
        raise AssertionError(f"no reply to {words}")

    def slice(self) -> None:
        self.time.per_look_ms = 1
        self.bench.server.timers.run_due(clock.monotonic_ms() + 1)
        self.time.per_look_ms = 0
        self.bench.run()

    def define(self, first_count: int = len(SCHEMA)) -> None:
        """Create the indexes anew. The clock races, so that the next steps meet incomplete ones."""
        for kind, path in (("HASH", "{0}"), ("JSON", "$.{0} AS {0}")):
            fields = [f"{path.format(name)} {options}" for name, options in SCHEMA.items()]
            lines = [f"FT.CREATE {kind} ON {kind} PREFIX 2 d: d:long SCHEMA {' '.join(fields[:first_count])}"]
            self.call("FT.DROPINDEX", kind)
            for line in lines + [f"FT.ALTER {kind} SCHEMA ADD {field}" for field in fields[first_count:]]:
                self.time.per_look_ms = 4
                assert self.call(*line.split()) == b"OK"
                self.time.per_look_ms = 0

    def alter(self) -> None:
        self.define(2)

    def write_hash(self, key: str, content: Content) -> None:
        texts = {name: struct.pack("<f", *value) if name == "v" else value for name, value in content.items()}
        self.call("HSET", key, *(word for pair in texts.items() for word in pair))

    def write_json(self, key: str, content: Content) -> None:
        self.call("JSON.SET", key, "$", json.dumps(content))

    def restore(self, source: str, target: str) -> None:
        self.call("RESTORE", target, 0, self.call("DUMP", source) or b"", "REPLACE")

    def move_back(self, key: str) -> None:
        self.client.pipeline(("SELECT", 1), ("MOVE", key, 0), ("SELECT", 0))

    def flush(self, command: str) -> None:
        self.call(command)
        self.define()

    def wait(self) -> None:
        self.time.pass_ms(6000)

    def sweep(self) -> None:
        self.wait()
        self.call("PING")
        expire_due(self.bench.server.keyspace, 1000)

    def evict(self) -> None:
        limit = self.bench.server.memory.used_bytes() - 1
        self.call("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-random")
        self.call("SET", "pressure", "x")
        self.call("CONFIG", "SET", "maxmemory", 0)

    def scanned(self, kind: str) -> dict[bytes, Content]:
        """Read all documents of a kind that an index must have."""
        documents = {}
        for key in self.call("KEYS", "d:*"):
            reply = self.call("HGETALL" if kind == "HASH" else "JSON.GET", key)
            if reply and not isinstance(reply, Exception):
                content = content_of(reply) if kind == "HASH" else json.loads(reply)
                if content.get("n") != "wrong":
                    documents[key] = content
        return documents

    def perform(self, name: str, *arguments: Any) -> None:
        if name.islower():
            getattr(self, name)(*arguments)
        else:
            self.call(name, *arguments)

    def matching(self, kind: str, query: str) -> set[bytes]:
        return {key for key, content in self.scanned(kind).items() if QUERIES[query](content)}

    def check_during(self, steps: list[Step], kind: str, query: str, form: str) -> None:
        """Perform the steps in the pauses of a query."""
        time_slices, reader = self.bench.server.time_slices, self.bench.connect()
        command, *options = form.split()
        self.call("FT.SEARCH", kind, "*")  # The index is complete afterwards.
        states = [self.matching(kind, query)]
        ample_ms, time_slices.query_slice_ms = time_slices.query_slice_ms, 0
        data = reader.ask(command, kind, query, *options, "PARAMS", 2, "zero", bytes(4), "DIALECT", 2)
        time_slices.query_slice_ms = ample_ms
        assert not data
        for each in steps:
            self.perform(*each)
            states.append(self.matching(kind, query))
            self.time.pass_ms(1)
            self.bench.server.timers.run_due(clock.monotonic_ms())
        for _ in range(200):
            self.bench.run()
            if data := reader.read():
                break
            self.slice()
        reply = decode(data)
        if isinstance(reply, Exception):
            assert any(name in ("define", "flush") for name, *_ in steps), reply
            return
        found = [row[-1] if isinstance(row, list) else row for row in reply[1:]]
        assert reply[0] == len(found) == len(set(found))
        assert set.intersection(*states) <= set(found) <= set.union(*states)

    def check(self) -> None:
        options = ("NOCONTENT", "PARAMS", 2, "zero", bytes(4), "DIALECT", 2)
        for kind in ("HASH", "JSON"):
            replies = {query: self.call("FT.SEARCH", kind, query, *options) for query in QUERIES}
            documents = self.scanned(kind)
            for query, holds in QUERIES.items():
                expected = sorted(key for key, content in documents.items() if holds(content))
                assert [replies[query][0], *sorted(replies[query][1:])] == [len(expected), *expected], (kind, query)


def content_of(words: list[bytes]) -> Content:
    return {
        name.decode(): struct.unpack("<f", text) if name == b"v" else int(text) if text.isdigit() else text.decode()
        for name, text in zip(words[::2], words[1::2], strict=True)
    }


@pytest.mark.slow
@settings(max_examples=examples(60), deadline=None)
@given(
    st.lists(writes, min_size=4, max_size=6),
    st.lists(st.lists(writes | changes, max_size=8), max_size=4),
    paused_queries,
)
def test_each_query_finds_what_a_scan_finds(first: list[Step], rounds: list[list[Step]], paused: Step) -> None:
    time = FakeClock()
    with (
        patch.multiple(clock.SOURCE, monotonic_ns=time.monotonic_ns, unix_ns=time.time_ns),
        TemporaryDirectory() as directory,
        ServerHarness(dir=directory, logfile=f"{directory}/log", enable_debug_command="yes") as bench,
    ):
        story = Story(bench, time)
        for number, steps in enumerate((first, *rounds)):
            if number % 2:
                story.check_during(steps, *paused)
            else:  # These steps also meet incomplete indexes.
                for each in steps:
                    story.perform(*each)
            story.check()
        assert bench.server.statistics.internal_errors == 0, Path(directory, "log").read_text()
