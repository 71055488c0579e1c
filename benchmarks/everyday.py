"""CPU time of the server for the requests that applications send (everyday_cases.py), and for each
command (command_cases.py).

redis-benchmark's own tests have no transactions, scripts or blocking commands. The client here is Python and too slow
to keep a server busy, so the figure is the server's CPU time and not a rate.
"""

from __future__ import annotations

import contextlib
import itertools
import random
import re
import shlex
import statistics
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

import hiredis

from benchmarks.support import pythons
from benchmarks.support.command_cases import COMMAND_CASES
from benchmarks.support.everyday_cases import CASES, GROUPS, Case
from benchmarks.support.figures import Progress, Row, Section, ratio
from benchmarks.support.turns import alternate, cost_us, median_ratio, paired_row
from benchmarks.throughput import own_all_slots
from tests.support.servers import KINDS, Kind, Server
from tests.support.wire import RawConnection, ReplyError

CONNECTIONS: Final = 8
NUMBERS: Final = 20_000
PIPELINES: Final = (1, 16)
LOADING_PIPELINE: Final = 1000
ROUNDS: Final = 30
TURN_EXCHANGES: Final = {1: 12, 16: 3}
"""How often each connection sends in a turn, for each depth of pipelines. One more exchange warms the caches first."""
PEERS: Final[Mapping[Kind, str]] = {"real": "Redis 7.0", "redis-8.8": "Redis 8.8", "valkey-9.1": "Valkey 9.1"}
UNOPTIMISED: Final = f"all cases, -P {PIPELINES[-1]}, Python not optimised"
METHOD: Final = (
    "The server's CPU time for one request, user and system. One node in cluster mode that owns all slots. "
    "All servers get the same requests, in {rounds} rounds of turns. Each case is compared with the best of "
    "Redis 7.0, Redis 8.8 and Valkey 9.1. With -P 1 a connection sends one run of a case at once, such as a whole "
    "transaction. With -P 16 it sends as many runs as fit into 16 requests. Channels have no subscribers. Means are "
    "geometric."
)


class Batch(NamedTuple):
    """Encoded requests that a connection sends at once."""

    data: bytes
    requests: int


def measure(scale: float, progress: Progress) -> Section:
    """Run every everyday case on all servers, with and without pipelines.

    If the machine also has a Python that is not optimised, a second node runs on it, and gives one more mean.
    """
    numbers = random.Random(1).sample(range(1, NUMBERS + 1), int(NUMBERS * scale))
    other, rounds = pythons.unoptimised(), int(ROUNDS * scale)
    rows = _rows(CASES, numbers, PIPELINES, rounds, progress, other)
    return Section(
        command=f"alternating turns on {CONNECTIONS} connections, with the cases of `everyday_cases.py`",
        unit="µs",
        rows=[
            *(row for pipeline in PIPELINES for row in _summary(rows[pipeline], pipeline, GROUPS)),
            *([_mean(UNOPTIMISED, rows[UNOPTIMISED].values(), {"python": str(other)})] if other else []),
            *(row for pipeline in PIPELINES for row in rows[pipeline].values()),
        ],
        remark=METHOD.format(rounds=rounds),
    )


def measure_commands(scale: float, progress: Progress) -> Section:
    """Run the case of each command, in pipelines."""
    pipeline, rounds = PIPELINES[-1], int(ROUNDS * scale / 2)
    rows = _rows(COMMAND_CASES, range(100), [pipeline], rounds, progress)[pipeline]
    return Section(
        command=f"alternating turns on {CONNECTIONS} connections, with the cases of `command_cases.py`",
        unit="µs",
        rows=[*_summary(rows, pipeline, {}), *rows.values()],
        remark=METHOD.format(rounds=rounds),
    )


def _rows(
    cases: Mapping[str, Case],
    numbers: Sequence[int],
    pipelines: Sequence[int],
    rounds: int,
    progress: Progress,
    other: pythons.Python | None = None,
) -> dict[int | str, dict[str, Row]]:
    """Return a row for each pipeline and case, with the real server that needs the least time for it.

    A node of the `other` Python takes part in the last pipeline. Its rows are under UNOPTIMISED.
    """
    rows: dict[int | str, dict[str, Row]] = defaultdict(dict)
    with contextlib.ExitStack() as stack:
        ours, *peers = [stack.enter_context(KINDS[kind](cluster=True)) for kind in ("ours", *PEERS)]
        others = [stack.enter_context(pythons.NodeOfPython(other))] if other else []
        for server in (ours, *peers, *others):
            own_all_slots(server)
        for name, case in cases.items():
            data = join_runs(encode_runs(case.data, sorted(numbers)), LOADING_PIPELINE) if case.data else []
            runs = encode_runs(case.requests, numbers)
            for pipeline in pipelines:
                further = others if pipeline == pipelines[-1] else []
                costs = _costs_us([ours, *peers, *further], case, data, runs, pipeline, rounds)
                ratios = {peer: median_ratio(costs[ours], costs[peer]) for peer in peers if peer in costs}
                best = max(ratios, key=ratios.__getitem__)
                row = paired_row(f"{name}, -P {pipeline}", costs[ours], costs[best], best=PEERS[best.kind])
                rows[pipeline][name] = row
                for node in further:
                    rows[UNOPTIMISED][name] = paired_row(row.name, costs[node], costs[best])
                progress(f"{row.name}: {ratios[best]:.2f}")
    return rows


def encode_runs(text: str, numbers: Iterable[int]) -> list[Batch]:
    """Encode the requests in `text` once for each number."""
    requests = [[word.encode() for word in shlex.split(part)] for part in text.split(";")]
    runs = []
    for number in numbers:
        large, small = b"%d" % number, b"%02d" % (number % 100)
        filled = (tuple(re.sub(b"#(?!!)", large, word).replace(b"%", small) for word in words) for words in requests)
        runs.append(Batch(b"".join(map(hiredis.pack_command, filled)), len(requests)))  # type: ignore[arg-type]
    return runs


def join_runs(runs: Sequence[Batch], pipeline: int) -> list[Batch]:
    """Join whole runs to batches of at most `pipeline` requests. A longer run is a batch of its own."""
    step = max(1, pipeline // runs[0].requests)
    parts = (runs[first : first + step] for first in range(0, len(runs), step))
    return [Batch(b"".join(run.data for run in part), sum(run.requests for run in part)) for part in parts]


def _costs_us(
    servers: Iterable[Server], case: Case, data: Sequence[Batch], runs: Sequence[Batch], pipeline: int, rounds: int
) -> dict[Server, list[float]]:
    """Return each server's time for one request in each round. A real server that lacks a command is left out."""
    batches = join_runs(runs, pipeline)

    def turn(server: Server, send: Callable[[], int], _round: int) -> float:
        send()
        return cost_us(server, lambda: sum(send() for _ in range(TURN_EXCHANGES[pipeline])))

    with contextlib.ExitStack() as stack:
        turns = {}
        for server in servers:
            send = partial(exchange, stack.enter_context(_prepared(server, case, data)), itertools.cycle(batches))
            try:
                send()
            except ReplyError as refusal:
                if server.kind == "ours" or not str(refusal).startswith("ERR unknown"):
                    raise
            else:
                turns[server] = partial(turn, server, send)
        return alternate(turns, rounds)


@contextlib.contextmanager
def _prepared(server: Server, case: Case, data: Sequence[Batch]) -> Iterator[list[RawConnection]]:
    """Replace the keys of the server by `data`, and open the connections of a case."""
    server.call("FLUSHALL")
    server.call("SLOWLOG", "RESET")  # Otherwise `SLOWLOG GET` would return other entries on each server.
    server.call("CONFIG", "SET", "notify-keyspace-events", "")
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(server.raw()) for _ in range(CONNECTIONS)]
        for batch in data:
            exchange(connections[:1], [batch])
        if case.greeting:
            exchange(connections, encode_runs(case.greeting, range(CONNECTIONS)))
        yield connections


def exchange(
    connections: Sequence[RawConnection],
    batches: Iterable[Batch],
    while_sending: Callable[[], contextlib.AbstractContextManager[None]] = contextlib.nullcontext,
) -> int:
    """Send a batch on each connection, then read all replies. Return their number. Raises an error reply."""
    pairs = list(zip(connections, batches, strict=False))
    with while_sending():
        for connection, batch in pairs:
            connection.sendall(batch.data)
    for connection, batch in pairs:
        for _ in range(batch.requests):
            if isinstance(reply := connection.reply(), ReplyError):
                raise reply
    return sum(batch.requests for _, batch in pairs)


def send_all(connection: RawConnection, text: str, numbers: Iterable[int]) -> None:
    """Send the requests in `text` once for each number, in long pipelines."""
    for batch in join_runs(encode_runs(text, numbers), 300):
        exchange([connection], [batch])


def _summary(rows: dict[str, Row], pipeline: int, groups: Mapping[str, Iterable[str]]) -> list[Row]:
    """Return the mean of all cases, the mean of each group, and the case with the greatest ratio."""
    means = [
        _mean(f"{title}, -P {pipeline}", [rows[name] for name in names], {})
        for title, names in {"all cases": rows, **groups}.items()
    ]
    worst = max(rows, key=lambda name: ratio(rows[name]) or 0.0)
    return [*means, Row(f"worst case, -P {pipeline}", rows[worst].ours, rows[worst].real, {"case": worst})]


def _mean(name: str, rows: Collection[Row], notes: Mapping[str, str]) -> Row:
    """Return the geometric mean of the medians of the rows."""
    ours = statistics.geometric_mean(statistics.median(row.ours) for row in rows)
    return Row(name, [ours], [statistics.geometric_mean(statistics.median(row.real or ()) for row in rows)], notes)
