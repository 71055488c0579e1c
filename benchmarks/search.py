"""Processor time of a tag query with ten results, in a small index and in one with ten times the documents."""

from __future__ import annotations

from benchmarks.figures import Progress, Row, Section
from benchmarks.throughput import cpu_seconds, redis_benchmark
from tests.support.servers import OurNode, Server
from tests.support.wire import encode

DOCUMENTS = 10_000
REQUESTS = 20_000
QUERY = ["FT.SEARCH", "items", "@group:{g77}"]
_BATCH = 500


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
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
    return Section(
        command="`redis-benchmark -c 50`, hashes with a tag and a number",
        unit="µs",
        rows=[Row("tag query", times[large], times[small])],
        remark="The comparison is with Hashslot and a tenth of the documents. The highest acceptable ratio is 2.",
    )


def _fill(node: Server, count: int) -> None:
    node.call("FT.CREATE", "items", "PREFIX", 1, "item:", "SCHEMA", "group", "TAG", "price", "NUMERIC")
    with node.raw() as connection:
        for first in range(0, count, _BATCH):
            batch = range(first, first + _BATCH)
            connection.sendall(b"".join(encode("HSET", f"item:{n}", "group", f"g{n // 10}", "price", n) for n in batch))
            for _ in batch:
                connection.reply()
    assert node.call(*QUERY)[0] == 10
