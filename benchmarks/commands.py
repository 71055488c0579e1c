"""Throughput of all tests in redis-benchmark's default list."""

from __future__ import annotations

import statistics
from collections import defaultdict

from benchmarks.support.figures import Progress, Row, Section
from benchmarks.throughput import CLIENTS, KEYS, Measured, cpu_seconds, redis_benchmark, throughput_rows
from tests.support.servers import KINDS, Kind, Server

# The order is redis-benchmark's, because some tests remove the elements that earlier ones added.
TESTS = ["ping_inline", "ping_mbulk", "set", "get", "incr", "lpush", "rpush", "lpop", "rpop", "sadd", "hset", "spop"]
TESTS += ["zadd", "zpopmin", "lrange_100", "lrange_300", "lrange_500", "lrange_600", "mset"]
REQUESTS = {1: 30_000, 16: 120_000}
# These tests make fewer requests: big replies take long, and spop and zpopmin must not empty their key.
FEWER = {"spop": 2, "zpopmin": 2, "mset": 3, "lrange_100": 3, "lrange_300": 8, "lrange_500": 12, "lrange_600": 14}
PREPARATION = "needed to benchmark"


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run every test `repetitions` times, with and without pipelining, alternating between the two servers."""
    rates: Measured = defaultdict(list)
    cpu: Measured = defaultdict(list)
    with KINDS["ours"]() as ours, KINDS["real"]() as real:
        servers: list[Server] = [ours, real]
        for repetition in range(repetitions):
            for pipeline, requests in REQUESTS.items():
                for server in servers:
                    server.call("FLUSHALL")
                for test in TESTS:
                    count = max(int(requests * scale) // FEWER.get(test, 1), 1000)
                    for server in servers if repetition % 2 == 0 else reversed(servers):
                        before = cpu_seconds(server)
                        found = redis_benchmark(server, ["-t", test], pipeline, count)
                        used_us = (cpu_seconds(server) - before) * 1e6 / (count * len(found))
                        name, rate = next((name, rate) for name, rate in found.items() if PREPARATION not in name)
                        rates[name, pipeline, server.kind].append(rate)
                        cpu[name, pipeline, server.kind].append(used_us)
                    last = {kind: rates[name, pipeline, kind][-1] for kind in ("ours", "real")}
                    ratio = last["ours"] / last["real"]
                    progress(
                        f"{repetition + 1}/{repetitions}  -P {pipeline:<2}  {name} {last['ours']:,.0f} / "
                        f"{last['real']:,.0f} = {ratio:.2f}"
                    )
    means = [
        Row(
            f"geometric mean, -P {pipeline}",
            [_mean_rate(rates, pipeline, "ours")],
            [_mean_rate(rates, pipeline, "real")],
        )
        for pipeline in REQUESTS
    ]
    return Section(
        command=f"`redis-benchmark -c {CLIENTS} -r {KEYS}`",
        unit="/s",
        rows=[*means, *throughput_rows(rates, cpu)],
        remark=(
            f"One node without cluster mode; {repetitions} repetitions of {int(REQUESTS[1] * scale):,} (-P 1) and "
            f"{int(REQUESTS[16] * scale):,} (-P 16) requests, of the slower commands a part of that. CPU is the "
            "server's own, user and system, preparations included (LRANGE's LPUSH)."
        ),
    )


def _mean_rate(rates: Measured, pipeline: int, kind: Kind) -> float:
    """Return the geometric mean of all tests."""
    medians = [statistics.median(found) for (_, depth, who), found in rates.items() if (depth, who) == (pipeline, kind)]
    return statistics.geometric_mean(medians)
