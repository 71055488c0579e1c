"""Processor time of the server for the requests that applications send (everyday_cases.py).

redis-benchmark's own tests have no transactions, scripts or blocking commands. The client here is Python and too slow
to keep a server busy, so the figure is the server's processor time and not a rate.
"""

from __future__ import annotations

import contextlib
import itertools
import random
import shlex
import statistics
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import hiredis

from benchmarks.everyday_cases import CASES, GROUPS, Case
from benchmarks.figures import Progress, Row, Section, ratio
from benchmarks.throughput import own_all_slots
from tests.support.servers import KINDS, Kind, Server
from tests.support.wire import RawConnection, ReplyError

CONNECTIONS: Final = 8
NUMBERS: Final = 20_000
PIPELINES: Final = (1, 16)
LOADING_PIPELINE: Final = 1000
SAMPLE_SECONDS: Final = 0.15


class Batch(NamedTuple):
    """Encoded requests that a connection sends at once."""

    data: bytes
    requests: int


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run every case `repetitions` times on both servers, with and without pipelines."""
    numbers = random.Random(1).sample(range(1, NUMBERS + 1), int(NUMBERS * scale))
    rows: dict[int, dict[str, Row]] = {pipeline: {} for pipeline in PIPELINES}
    with KINDS["ours"](cluster=True) as ours, KINDS["real"](cluster=True) as real:
        own_all_slots(ours)
        own_all_slots(real)
        for name, case in CASES.items():
            data = _batches(_runs(case.data, sorted(numbers)), LOADING_PIPELINE) if case.data else []
            runs = _runs(case.requests, numbers)
            for pipeline in PIPELINES:
                batches = _batches(runs, pipeline)
                costs: dict[Kind, list[float]] = defaultdict(list)
                for repetition in range(repetitions):
                    servers = (ours, real) if repetition % 2 == 0 else (real, ours)
                    for kind, cost_us in _costs_us(servers, case, data, batches, SAMPLE_SECONDS * scale):
                        costs[kind].append(round(cost_us, 3))
                row = rows[pipeline][name] = Row(f"{name}, -P {pipeline}", costs["ours"], costs["real"])
                progress(f"{row.name}: {ratio(row):.2f}")
    return Section(
        command=f"{CONNECTIONS} connections, the cases of `everyday_cases.py`",
        unit="µs",
        rows=[
            *(row for pipeline in PIPELINES for row in _summary(rows[pipeline], pipeline)),
            *(row for pipeline in PIPELINES for row in rows[pipeline].values()),
        ],
        remark=(
            "The server's processor time for one request, user and system. One node in cluster mode that owns all "
            f"slots; {repetitions} repetitions, in which both servers get the same requests. With -P 1 a connection "
            "sends one run of a case at once, such as a whole transaction. With -P 16 it sends as many runs as fit "
            "into 16 requests. Channels have no subscribers. Means are geometric, of the medians of the cases."
        ),
    )


def _runs(text: str, numbers: Iterable[int]) -> list[Batch]:
    """Encode the requests in `text` once for each number."""
    requests = [[word.encode() for word in shlex.split(part)] for part in text.split(";")]
    runs = []
    for number in numbers:
        large, small = b"%d" % number, b"%02d" % (number % 100)
        filled = (tuple(word.replace(b"#", large).replace(b"%", small) for word in words) for words in requests)
        runs.append(Batch(b"".join(map(hiredis.pack_command, filled)), len(requests)))  # type: ignore[arg-type]
    return runs


def _batches(runs: Sequence[Batch], pipeline: int) -> list[Batch]:
    """Join whole runs to batches of at most `pipeline` requests. A longer run is a batch of its own."""
    step = max(1, pipeline // runs[0].requests)
    parts = (runs[first : first + step] for first in range(0, len(runs), step))
    return [Batch(b"".join(run.data for run in part), sum(run.requests for run in part)) for part in parts]


def _costs_us(
    servers: Iterable[Server], case: Case, data: Sequence[Batch], batches: Sequence[Batch], seconds: float
) -> Iterator[tuple[Kind, float]]:
    """Yield each server's time for one request. The first runs for `seconds`, and the next gets the same requests."""
    first_requests = 0
    for server in servers:
        with _prepared(server, case, data) as connections:
            supply = itertools.cycle(batches)
            requests, end, before_ns = 0, time.monotonic() + seconds, _processor_ns(server)
            while requests < first_requests if first_requests else time.monotonic() < end:
                requests += _exchange(connections, supply)
            yield server.kind, (_processor_ns(server) - before_ns) / 1000 / requests
        first_requests = requests


@contextlib.contextmanager
def _prepared(server: Server, case: Case, data: Sequence[Batch]) -> Iterator[list[RawConnection]]:
    """Replace the keys of the server by `data`, and open the connections of a case."""
    server.call("FLUSHALL")
    server.call("CONFIG", "SET", "notify-keyspace-events", "")
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(server.raw()) for _ in range(CONNECTIONS)]
        for batch in data:
            _exchange(connections[:1], [batch])
        if case.greeting:
            _exchange(connections, _runs(case.greeting, range(CONNECTIONS)))
        yield connections


def _exchange(connections: Sequence[RawConnection], batches: Iterable[Batch]) -> int:
    """Send a batch on each connection, then read all replies. Return their number. Raises an error reply."""
    pairs = list(zip(connections, batches, strict=False))
    for connection, batch in pairs:
        connection.sendall(batch.data)
    for connection, batch in pairs:
        for _ in range(batch.requests):
            if isinstance(reply := connection.reply(), ReplyError):
                raise reply
    return sum(batch.requests for _, batch in pairs)


def _processor_ns(server: Server) -> int:
    """Return the processor time of all threads. The ticks of /proc/<pid>/stat are too coarse for short samples."""
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{server.pid}/task").glob("*/schedstat"))


def _summary(rows: dict[str, Row], pipeline: int) -> list[Row]:
    """Return the mean of all cases, the mean of each group, and the case with the greatest ratio."""
    means = [
        Row(
            f"{title}, -P {pipeline}",
            [statistics.geometric_mean(statistics.median(rows[name].ours) for name in names)],
            [statistics.geometric_mean(statistics.median(rows[name].real or ()) for name in names)],
        )
        for title, names in {"all cases": CASES, **GROUPS}.items()
    ]
    worst = max(rows, key=lambda name: ratio(rows[name]) or 0.0)
    return [*means, Row(f"worst case, -P {pipeline}", rows[worst].ours, rows[worst].real, {"case": worst})]
