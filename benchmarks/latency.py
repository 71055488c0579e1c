"""Latency of single requests: the median for one client, and p99 and p99.9 for many."""

from __future__ import annotations

import re
import subprocess
from collections import defaultdict

from benchmarks.support.figures import Progress, Row, Section
from benchmarks.throughput import KEYS
from tests.support.servers import KINDS, Kind, Server

REQUESTS = {1: 10_000, 50: 50_000, 1000: 50_000}
"""By the number of clients."""
PERCENTILES = {1: (50.0, 99.0), 50: (99.0, 99.9), 1000: (99.0, 99.9)}
_DISTRIBUTION = re.compile(r"^([\d.]+)% <= ([\d.]+) milliseconds", re.MULTILINE)


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Measure SET and GET, alternating between the two servers."""
    found: dict[tuple[str, int, float, Kind], list[float]] = defaultdict(list)
    with KINDS["ours"]() as ours, KINDS["real"]() as real:
        servers: list[Server] = [ours, real]
        for repetition in range(repetitions):
            for clients, requests in REQUESTS.items():
                for test in ("set", "get"):
                    for server in servers if repetition % 2 == 0 else reversed(servers):
                        distribution = _run(server, test, clients, max(int(requests * scale), 10_000))
                        for percentile in PERCENTILES[clients]:
                            found[test, clients, percentile, server.kind].append(_at(distribution, percentile))
                    first = PERCENTILES[clients][0]
                    last = [found[test, clients, first, kind][-1] for kind in ("ours", "real")]
                    progress(f"{test.upper()}, -c {clients}: p{first:g} {last[0]:.2f} / {last[1]:.2f} ms")
    rows = [
        Row(
            f"{test.upper()}, -c {clients}, p{percentile:g}",
            found[test, clients, percentile, "ours"],
            found[test, clients, percentile, "real"],
        )
        for test in ("set", "get")
        for clients, percentiles in PERCENTILES.items()
        for percentile in percentiles
    ]
    return Section(
        command=f"`redis-benchmark -c 50 -r {KEYS}`",
        unit="ms",
        rows=rows,
        remark=(
            f"{repetitions} repetitions of {int(REQUESTS[50] * scale):,} requests without pipelining, and of "
            f"{int(REQUESTS[1] * scale):,} with one client."
        ),
    )


def _run(server: Server, test: str, clients: int, requests: int) -> list[tuple[float, float]]:
    """Run redis-benchmark once. Return its distribution: percentiles, each with its latency in milliseconds."""
    command = ["redis-benchmark", "-p", str(server.port), "-c", str(clients), "-n", str(requests), "-r", str(KEYS)]
    done = subprocess.run([*command, "-t", test], capture_output=True, text=True, timeout=600, check=True)
    distribution = [(float(share), float(latency)) for share, latency in _DISTRIBUTION.findall(done.stdout)]
    assert distribution, done.stdout + done.stderr
    return distribution


def _at(distribution: list[tuple[float, float]], percentile: float) -> float:
    """Return the latency of the first step that reaches a percentile."""
    return next(latency for share, latency in distribution if share >= percentile)
