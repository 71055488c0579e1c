"""CPU time of search: how a tag query scales with ten times the documents, and what embeddings cost a sort."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from benchmarks.support.figures import Progress, Row, Section
from benchmarks.throughput import cpu_seconds, redis_benchmark
from tests.support.servers import OurNode, Server
from tests.support.wire import encode

DOCUMENTS = 10_000
REQUESTS = 20_000
QUERY = ["FT.SEARCH", "items", "@group:{g77}"]
SORTABLE = "grouping and sorting by a SORTABLE tag"
SORTED_DOCUMENTS = 5000
_BATCH = 500


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    return Section(
        command="`redis-benchmark -c 50` for the tag query, and one client for grouping and sorting",
        unit="µs",
        rows=[_tag_row(repetitions, scale, progress), _sortable_row(repetitions, scale, progress)],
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
