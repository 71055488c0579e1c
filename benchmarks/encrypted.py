"""Throughput of clients that use TLS, measured by redis-benchmark --tls."""

from __future__ import annotations

from collections import defaultdict

from benchmarks.support.figures import Progress, Section
from benchmarks.throughput import CLIENTS, KEYS, Measured, cpu_seconds, redis_benchmark, throughput_rows
from tests.support.certificates import shared_certificates, tls_server

TESTS = ("set", "get")
REQUESTS = {1: 40_000, 16: 200_000}


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run every test `repetitions` times, with and without pipelining, alternating between the two servers."""
    rates: Measured = defaultdict(list)
    cpu: Measured = defaultdict(list)
    options = shared_certificates().options()
    with tls_server("ours") as ours, tls_server("real") as real:
        for repetition in range(repetitions):
            for pipeline, requests in REQUESTS.items():
                for test in TESTS:
                    count = max(int(requests * scale), 1000)
                    for server, port in (ours, real) if repetition % 2 == 0 else (real, ours):
                        before = cpu_seconds(server)
                        found = redis_benchmark(server, ["-t", test, "-p", str(port), *options], pipeline, count)
                        ((name, rate),) = found.items()
                        rates[name, pipeline, server.kind].append(rate)
                        cpu[name, pipeline, server.kind].append((cpu_seconds(server) - before) * 1e6 / count)
                    last = [rates[name, pipeline, kind][-1] for kind in ("ours", "real")]
                    progress(
                        f"{repetition + 1}/{repetitions}  -P {pipeline:<2}  {name} {last[0]:,.0f} / {last[1]:,.0f}"
                    )
    return Section(
        command=f"`redis-benchmark --tls -c {CLIENTS} -r {KEYS}`",
        unit="/s",
        rows=throughput_rows(rates, cpu),
        remark=(
            f"One node without cluster mode; {repetitions} repetitions of {int(REQUESTS[1] * scale):,} (-P 1) and "
            f"{int(REQUESTS[16] * scale):,} (-P 16) requests. Both servers use TLS 1.3. "
            f"The times include the handshakes of the {CLIENTS} clients."
        ),
    )
