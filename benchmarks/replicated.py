"""Throughput of writes that a master also sends to replicas or writes to an append-only file."""

from __future__ import annotations

from collections import defaultdict
from contextlib import ExitStack

from benchmarks.support.figures import Progress, Row, Section, medians
from benchmarks.throughput import CLIENTS, KEYS, cpu_seconds, redis_benchmark
from tests.support.servers import KINDS, Kind, Server
from tests.support.waiting import eventually

TESTS = ("set", "incr", "lpush")
REQUESTS = {1: 30_000, 16: 120_000}
SETTINGS = {"one replica": 1, "two replicas": 2, "appendonly yes": 0}
"""The number of replicas for each row. Without replicas, the master writes an append-only file."""

Measured = dict[tuple[str, int, str, Kind], list[float]]


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run every test `repetitions` times under each setting, alternating between the two servers."""
    rates: Measured = defaultdict(list)
    cpu: Measured = defaultdict(list)
    for setting, replica_count in SETTINGS.items():
        with ExitStack() as stack:
            groups = [start_group(stack, kind, replica_count) for kind in ("ours", "real")]
            for repetition in range(repetitions):
                for pipeline, requests in REQUESTS.items():
                    for test in TESTS:
                        count = max(int(requests * scale), 1000)
                        for group in groups if repetition % 2 == 0 else reversed(groups):
                            kind = group[0].kind
                            before = sum(map(cpu_seconds, group))
                            ((name, rate),) = redis_benchmark(group[0], ["-t", test], pipeline, count).items()
                            rates[setting, pipeline, name, kind].append(rate)
                            used_us = (sum(map(cpu_seconds, group)) - before) * 1e6 / count
                            cpu[setting, pipeline, name, kind].append(used_us)
                        last = [rates[setting, pipeline, name, kind][-1] for kind in ("ours", "real")]
                        progress(f"{setting}, -P {pipeline:<2}  {name} {last[0]:,.0f} / {last[1]:,.0f}")
    return Section(
        command=f"`redis-benchmark -c {CLIENTS} -r {KEYS}`",
        unit="/s",
        rows=[
            Row(
                f"{name}, -P {pipeline}, {setting}",
                rates[setting, pipeline, name, "ours"],
                rates[setting, pipeline, name, "real"],
                {
                    "CPU µs per request": medians(
                        cpu[setting, pipeline, name, "ours"], cpu[setting, pipeline, name, "real"]
                    )
                },
            )
            for setting, pipeline, name in dict.fromkeys(key[:3] for key in rates)
        ],
        remark=(
            f"{repetitions} repetitions of {int(REQUESTS[1] * scale):,} (-P 1) and {int(REQUESTS[16] * scale):,} "
            "(-P 16) requests. The replicas are servers of the same kind on the same machine, so their work counts "
            "too: CPU is that of the master and its replicas."
        ),
    )


def start_group(stack: ExitStack, kind: Kind, replica_count: int) -> list[Server]:
    """Start a master and its replicas, in sync."""
    directives = {"repl_diskless_sync_delay": 0} if replica_count else {"appendonly": "yes"}
    master: Server = stack.enter_context(KINDS[kind](**directives))
    replicas: list[Server] = [
        stack.enter_context(KINDS[kind](replicaof=f"127.0.0.1 {master.port}")) for _ in range(replica_count)
    ]
    eventually(lambda: all(replica.info("replication")["master_link_status"] == "up" for replica in replicas))
    return [master, *replicas]
