"""Throughput of one node that owns all slots, measured by redis-benchmark."""

from __future__ import annotations

import csv
import io
import os
import subprocess
from collections import defaultdict
from pathlib import Path

from benchmarks.support.figures import Progress, Row, Section, medians
from benchmarks.support.idle_host import wait_for_idle_host
from tests.support.processes import Process
from tests.support.servers import KINDS, Kind, Server
from tests.support.waiting import eventually

CLIENTS = 50
KEYS = 100_000
TESTS = ("set", "get", "incr", "mset", "ping")
# redis-benchmark's own MSET uses ten keys of different slots without --cluster, and --cluster refuses a single node. So
# this is the same command with a hash tag.
MSET = ["MSET", *[word for _ in range(10) for word in ("key:{tag}:__rand_int__", "xxx")]]
SINGLE_TESTS = {test: ["-t", test] for test in ("set", "get", "incr", "ping_inline", "ping_mbulk")} | {"mset": MSET}
"""redis-benchmark's arguments for each test, where ping is two of them."""
REQUESTS = {1: 30_000, 16: 160_000}
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")

Measured = dict[tuple[str, int, Kind], list[float]]


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run every test `repetitions` times, alternating between the two servers."""
    rates: Measured = defaultdict(list)
    cpu: Measured = defaultdict(list)
    with KINDS["ours"](cluster=True) as ours, KINDS["real"](cluster=True) as real:
        servers: list[Server] = [ours, real]
        for server in servers:
            own_all_slots(server)
            run(server, "set", 1, int(100_000 * scale))  # Warm up, and store the keys for GET.
        for repetition in range(repetitions):
            for pipeline, requests in REQUESTS.items():
                for test in TESTS:
                    # The servers take turns in going first, so that neither always profits from a warm machine.
                    for server in servers if repetition % 2 == 0 else reversed(servers):
                        count = max(int(requests * scale), 1000)
                        before = cpu_seconds(server)
                        found = run(server, test, pipeline, count)
                        used_us = (cpu_seconds(server) - before) * 1e6 / (count * len(found))
                        for name, rate in found.items():
                            rates[name, pipeline, server.kind].append(rate)
                            cpu[name, pipeline, server.kind].append(used_us)
                    names = [name for name, depth, kind in rates if depth == pipeline and kind == "ours"]
                    progress(
                        f"{repetition + 1}/{repetitions}  -P {pipeline:<2}  " + brief(rates, names, test, pipeline)
                    )
    return Section(
        command=f"`redis-benchmark -c {CLIENTS} -r {KEYS}`",
        unit="/s",
        rows=throughput_rows(rates, cpu),
        remark=(
            f"One node in cluster mode that owns all slots; {repetitions} repetitions of {int(REQUESTS[1] * scale):,} "
            f"(-P 1) and {int(REQUESTS[16] * scale):,} (-P 16) requests. Nothing is pinned to a core. "
            "CPU is the server's own, user and system. MSET's ten keys share a hash tag."
        ),
    )


def throughput_rows(rates: Measured, cpu: Measured) -> list[Row]:
    """Return a row for each test and depth of pipelines, with the CPU time."""
    return [
        Row(
            f"{name}, -P {pipeline}",
            rates[name, pipeline, "ours"],
            rates[name, pipeline, "real"],
            {"CPU µs per request": medians(cpu[name, pipeline, "ours"], cpu[name, pipeline, "real"])},
        )
        for name, pipeline in dict.fromkeys((name, pipeline) for name, pipeline, _ in rates)
    ]


def brief(rates: Measured, names: list[str], test: str, pipeline: int) -> str:
    wanted = [name for name in names if name.lower().startswith(test)]
    return ", ".join(
        f"{name} {rates[name, pipeline, 'ours'][-1]:,.0f} / {rates[name, pipeline, 'real'][-1]:,.0f}" for name in wanted
    )


def own_all_slots(server: Server) -> None:
    server.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    eventually(lambda: server.cluster_info()["cluster_state"] == "ok", 10)


def run(server: Server, test: str, pipeline: int, requests: int) -> dict[str, float]:
    """Run redis-benchmark once. Return the rates by test name; ping has two, inline and RESP."""
    return redis_benchmark(server, MSET if test == "mset" else ["-t", test], pipeline, requests)


def redis_benchmark(server: Server, what: list[str], pipeline: int, requests: int) -> dict[str, float]:
    """Return the requests per second by test name. redis-benchmark would name the MSET test by its whole command."""
    lines = benchmark_table(server, what, pipeline, requests)
    return {"MSET (10 keys)" if what is MSET else line["test"]: float(line["rps"]) for line in lines}


def benchmark_table(server: Server, what: list[str], pipeline: int, requests: int) -> list[dict[str, str]]:
    """Return the lines of redis-benchmark --csv: test, rps, and latencies in milliseconds."""
    command = ["redis-benchmark", "-h", "127.0.0.1", "-p", str(server.port), "-c", str(CLIENTS)]
    command += ["-r", str(KEYS), "-n", str(requests), "-P", str(pipeline), "--csv", *what]
    wait_for_idle_host()
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=True)
    table = done.stdout[done.stdout.index('"test"') :]
    lines = [line for line in csv.DictReader(io.StringIO(table)) if line["rps"]]
    assert lines, done.stdout + done.stderr
    return lines


def cpu_seconds(server: Server | Process) -> float:
    """Return the user and system time of the server's process."""
    fields = Path(f"/proc/{server.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS_PER_SECOND
