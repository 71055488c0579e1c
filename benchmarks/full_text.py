"""CPU time of full-text indexing and ranked queries, beside SQLite's FTS5 in this process."""

from __future__ import annotations

import itertools
import random
import sqlite3
import statistics
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import Final

from benchmarks.everyday import Batch, exchange
from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.turns import alternate, cost_us, paired_row
from tests.support.servers import OurNode
from tests.support.wire import encode

TEXTS: Final = 20_000
WORDS: Final = 50_000
TURN_TEXTS: Final = 100
QUERY_ROUNDS: Final = 30
RANKED: Final = {"ranked query, a common word": slice(5, 6), "ranked query, eight common words": slice(10, 18)}
"""The words of each query, by their rank in the vocabulary."""


def measure(scale: float, progress: Progress) -> Section:
    """Index the same texts on both sides, and query them. Their words come from a skewed vocabulary."""
    rng = random.Random(1)
    syllables = [one + other for one in "bdfgklmnprtvz" for other in "aiou"]
    candidates = ("".join(rng.choices(syllables, k=rng.randint(3, 4))) + "k" for _ in range(WORDS + 2000))
    words = list(dict.fromkeys(candidates))[:WORDS]
    weights = list(itertools.accumulate(1 / (rank + 10) for rank in range(len(words))))
    texts = [" ".join(rng.choices(words, cum_weights=weights, k=50)) for _ in range(int(TEXTS * scale))]
    with OurNode() as node, closing(_fts5()) as table:
        rows = _indexing_rows(node, table, texts)
        progress(f"{len(texts):,} texts are indexed")
        rows += [_query_row(name, node, table, words[ranks]) for name, ranks in RANKED.items()]
    return Section(
        command=f"alternating turns with {len(texts):,} texts of 50 words; SQLite's table is in memory",
        unit="µs",
        rows=rows,
        remark=(
            "Both sides stem and rank by BM25. Indexing is the mean of all turns, because FTS5 merges its segments "
            "only now and then. Hashslot's time to write the hashes without an index is subtracted."
        ),
    )


def _fts5() -> sqlite3.Connection:
    table = sqlite3.connect(":memory:")
    table.execute("create virtual table texts using fts5(body, tokenize=porter)")
    return table


def _indexing_rows(node: OurNode, table: sqlite3.Connection, texts: list[str]) -> list[Row]:
    """Each HSET is visible to other clients at once, so FTS5 with a commit for each text does the same work."""
    parts = [texts[first : first + TURN_TEXTS] for first in range(0, len(texts), TURN_TEXTS)]

    def write_hashes(prefix: str, number: int) -> float:
        requests = [encode("HSET", f"{prefix}{number}:{n}", "body", text) for n, text in enumerate(parts[number])]
        return cost_us(node, partial(exchange, [connection], [Batch(b"".join(requests), len(requests))]))

    def insert_in_one_transaction(number: int) -> None:
        table.executemany("insert into texts values (?)", zip(parts[number]))
        if number == len(parts) - 1:
            table.commit()

    def insert_and_commit_each(number: int) -> None:
        for text in parts[number]:
            second_table.execute("insert into texts values (?)", [text])
            second_table.commit()

    node.call("FT.CREATE", "texts", "PREFIX", 1, "text:", "SCHEMA", "body", "TEXT")
    with node.raw() as connection, closing(_fts5()) as second_table:
        turns: dict[str, Callable[[int], float]] = {
            "bare": partial(write_hashes, "bare:"),
            "indexed": partial(write_hashes, "text:"),
            "one commit": lambda number: _own_us(partial(insert_in_one_transaction, number)) / TURN_TEXTS,
            "many commits": lambda number: _own_us(partial(insert_and_commit_each, number)) / TURN_TEXTS,
        }
        means = {name: statistics.mean(costs) for name, costs in alternate(turns, len(parts)).items()}
    assert node.call("FT.SEARCH", "texts", "*", "LIMIT", 0, 0) == [len(texts)]
    ours, notes = [means["indexed"] - means["bare"]], {"sqlite": sqlite3.sqlite_version}
    return [
        Row("indexing a text", ours, [means["one commit"]], notes),
        Row("indexing a text, a commit for each", ours, [means["many commits"]], notes),
    ]


def _query_row(name: str, node: OurNode, table: sqlite3.Connection, words: list[str]) -> Row:
    request = Batch(encode("FT.SEARCH", "texts", "|".join(words), "NOCONTENT", "DIALECT", 2), 1)
    query = "select rowid from texts where texts match ? order by rank limit 10"
    with node.raw() as connection:
        turns: dict[str, Callable[[int], float]] = {
            "ours": lambda _: cost_us(node, partial(exchange, [connection], [request])),
            "FTS5": lambda _: _own_us(lambda: table.execute(query, [" OR ".join(words)]).fetchall()),
        }
        costs = alternate(turns, QUERY_ROUNDS)
    return paired_row(name, costs["ours"], costs["FTS5"], sqlite=sqlite3.sqlite_version)


def _own_us(work: Callable[[], object]) -> float:
    before = time.process_time()
    work()
    return (time.process_time() - before) * 1e6
