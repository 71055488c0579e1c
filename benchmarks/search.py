"""CPU time of search: how a tag query scales with ten times the documents, and full text against SQLite's FTS5."""

from __future__ import annotations

import itertools
import random
import sqlite3
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial

from benchmarks.figures import Progress, Row, Section
from benchmarks.throughput import cpu_seconds, redis_benchmark
from tests.support.servers import OurNode, Server
from tests.support.wire import encode

DOCUMENTS = 10_000
REQUESTS = 20_000
QUERY = ["FT.SEARCH", "items", "@group:{g77}"]
TEXTS = 20_000
INDEXING = "indexing a text"
RANKED = {"ranked query, a common word": slice(5, 6), "ranked query, eight common words": slice(10, 18)}
"""The words of each query, by their rank in the vocabulary."""
SORTABLE = "grouping and sorting by a SORTABLE tag"
SORTED_DOCUMENTS = 5000
_BATCH = 500
_RANKED_REQUESTS = 25


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    return Section(
        command="`redis-benchmark -c 50` for tags; one client and 20,000 texts of 50 words for full text",
        unit="µs",
        rows=[
            _tag_row(repetitions, scale, progress),
            *_text_rows(min(repetitions, 3), scale, progress),
            _sortable_row(repetitions, scale, progress),
        ],
        remark="The highest acceptable ratio is 5 for indexing, and 2 for a query. Both sides stem and rank by BM25.",
    )


def _tag_row(repetitions: int, scale: float, progress: Progress) -> Row:
    """Ask both nodes in turn."""
    requests = int(REQUESTS * scale)
    with OurNode() as small, OurNode() as large:
        times: dict[Server, list[float]] = {small: [], large: []}
        _fill(small, int(DOCUMENTS * scale))
        _fill(large, int(10 * DOCUMENTS * scale))
        for _ in range(repetitions):
            for node, samples in times.items():
                before = cpu_seconds(node)
                redis_benchmark(node, QUERY, 1, requests)
                samples.append((cpu_seconds(node) - before) / requests * 1e6)
                progress(f"{samples[-1]:.0f} µs")
    return Row("tag query", times[large], times[small])


def _text_rows(repetitions: int, scale: float, progress: Progress) -> list[Row]:
    """Index the same texts on both sides. Their words come from a skewed vocabulary of 50,000."""
    rng = random.Random(1)
    syllables = [one + other for one in "bdfgklmnprtvz" for other in "aiou"]
    words = list(dict.fromkeys("".join(rng.choices(syllables, k=rng.randint(3, 4))) + "k" for _ in range(52_000)))[
        :50_000
    ]
    weights = list(itertools.accumulate(1 / (rank + 10) for rank in range(len(words))))
    texts = [" ".join(rng.choices(words, cum_weights=weights, k=50)) for _ in range(int(TEXTS * scale))]
    ours, theirs = [], []
    for _ in range(repetitions):
        ours.append(_our_times(texts, words))
        theirs.append(_times_of_fts5(texts, words))
        progress(f"{ours[-1][0]:.0f} µs for a text")
    return [
        Row(
            name,
            [times[place] for times in ours],
            [times[place] for times in theirs],
            {"sqlite": sqlite3.sqlite_version},
        )
        for place, name in enumerate([INDEXING, *RANKED])
    ]


def _sortable_row(repetitions: int, scale: float, progress: Progress) -> Row:
    """Measure the time for each JSON document, with an embedding of 1,536 numbers and with one of a single number."""
    count = int(SORTED_DOCUMENTS * scale)
    times: dict[int, list[float]] = {1536: [], 1: []}
    for size, samples in times.items():
        with OurNode() as node:

            def ask(node: Server = node) -> None:
                assert node.call("FT.AGGREGATE", "i", "*", "GROUPBY", 1, "@kind", "REDUCE", "COUNT", 0)[0] == 20
                assert node.call("FT.SEARCH", "i", "*", "SORTBY", "kind", "NOCONTENT")[0] == count

            node.call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$.kind", "AS", "kind", "TAG", "SORTABLE")
            embedding = [number / 8 for number in range(size)]
            _send(node, [encode("JSON.SET", n, "$", f'{{"kind":"k{n % 20}","v":{embedding}}}') for n in range(count)])
            samples += [_microseconds(partial(cpu_seconds, node), ask, 5) / count for _ in range(repetitions)]
            progress(f"{samples[-1]:.0f} µs for a document")
    return Row(SORTABLE, times[1536], times[1])


def _microseconds(clock: Callable[[], float], work: Callable[[], object], times: int = 1) -> float:
    before = clock()
    for _ in range(times):
        work()
    return (clock() - before) / times * 1e6


def _our_times(texts: list[str], words: list[str]) -> list[float]:
    """Return the time for each row. The time to write the hashes without an index is subtracted."""
    with OurNode() as node:
        clock = partial(cpu_seconds, node)

        def written(prefix: str) -> float:
            requests = [encode("HSET", f"{prefix}{number}", "body", text) for number, text in enumerate(texts)]
            return _microseconds(clock, partial(_send, node, requests)) / len(texts)

        bare = written("bare:")
        node.call("FT.CREATE", "texts", "PREFIX", 1, "text:", "SKIPINITIALSCAN", "SCHEMA", "body", "TEXT")
        times = [written("text:") - bare]
        assert node.call("FT.SEARCH", "texts", "*", "LIMIT", 0, 0) == [len(texts)]
        for ranks in RANKED.values():
            ask = partial(node.call, "FT.SEARCH", "texts", "|".join(words[ranks]), "NOCONTENT", "DIALECT", 2)
            times.append(_microseconds(clock, ask, _RANKED_REQUESTS))
    return times


def _times_of_fts5(texts: list[str], words: list[str]) -> list[float]:
    with closing(sqlite3.connect(":memory:")) as table:

        def write() -> None:
            table.executemany("insert into texts values (?)", zip(texts))
            table.commit()

        def ask(query: str) -> None:
            table.execute("select rowid from texts where texts match ? order by rank limit 10", [query]).fetchall()

        table.execute("create virtual table texts using fts5(body, tokenize=porter)")
        times = [_microseconds(time.process_time, write) / len(texts)]
        for ranks in RANKED.values():
            times.append(_microseconds(time.process_time, partial(ask, " OR ".join(words[ranks])), _RANKED_REQUESTS))
    return times


def _send(node: Server, requests: Sequence[bytes]) -> None:
    with node.raw() as connection:
        for first in range(0, len(requests), _BATCH):
            batch = requests[first : first + _BATCH]
            connection.sendall(b"".join(batch))
            for _ in batch:
                connection.reply()


def _fill(node: Server, count: int) -> None:
    node.call("FT.CREATE", "items", "PREFIX", 1, "item:", "SCHEMA", "group", "TAG", "price", "NUMERIC")
    _send(node, [encode("HSET", f"item:{n}", "group", f"g{n // 10}", "price", n) for n in range(count)])
    assert node.call(*QUERY)[0] == 10
