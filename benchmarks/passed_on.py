"""CPU time of a request that a replica's plain port proxies to its master, compared with HAProxy."""

from __future__ import annotations

import contextlib
import statistics
from collections import defaultdict
from collections.abc import Iterator

from benchmarks.support.figures import Progress, Row, Section, medians
from benchmarks.throughput import CLIENTS, KEYS, cpu_seconds, redis_benchmark
from tests.support import processes
from tests.support.plain_shard import PlainShard
from tests.support.ports import lease_port
from tests.support.servers import Server
from tests.support.waiting import eventually
from tests.support.wire import RawConnection

HAPROXY = """\
defaults
    mode tcp
    timeout connect 5s
    timeout client 10m
    timeout server 10m
listen redis
    bind 127.0.0.1:{port}
    server master 127.0.0.1:{master_port}
"""
LOADS: dict[str, tuple[list[str], int, int]] = {
    "GET, -P 1": (["-t", "get"], 1, 80_000),
    "SET, -P 1": (["-t", "set"], 1, 60_000),
    "GET, -P 16": (["-t", "get"], 16, 600_000),
    "SET, -P 16": (["-t", "set"], 16, 300_000),
    "GET, one client": (["-t", "get", "-c", "1"], 1, 12_000),
    "SET, one client": (["-t", "set", "-c", "1"], 1, 4_000),
    "SET of 16 kB": (["-t", "set", "-d", "16384", "-r", "1000"], 1, 10_000),
}
"""redis-benchmark's arguments, the depth of pipelines, and the number of requests."""


@contextlib.contextmanager
def _haproxy(master: Server, master_port: int) -> Iterator[tuple[processes.Process, int]]:
    """Run HAProxy without health checks in front of one port. Return the process and its port."""
    lease = lease_port()
    conf = master.directory / "haproxy.cfg"
    conf.write_text(HAPROXY.format(port=lease.port, master_port=master_port))
    proxy = processes.spawn(["haproxy", "-db", "-f", str(conf)], cwd=conf.parent, log=conf.with_suffix(".log"))
    try:
        with eventually(lambda: RawConnection(lease.port), ignore=(OSError,)) as connection:
            connection.call("PING")
        yield proxy, lease.port
    finally:
        processes.end(proxy)
        lease.release()


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run each load `repetitions` times through both proxies in turn."""
    total: dict[tuple[str, str], list[float]] = defaultdict(list)
    beside_master: dict[tuple[str, str], list[float]] = defaultdict(list)
    rates: dict[tuple[str, str], list[float]] = defaultdict(list)
    with PlainShard() as shard, _haproxy(shard.nodes[0], shard.plain_ports[shard.nodes[0]]) as (proxy, proxy_port):
        master, replica, _ = shard.nodes
        ways = [("replica", shard.plain_ports[replica]), ("HAProxy", proxy_port)]
        for repetition in range(repetitions):
            master.call("FLUSHALL")
            redis_benchmark(master, ["-t", "set"], 16, int(3 * KEYS * scale))  # The keys for GET.
            for name, (arguments, pipeline, requests) in LOADS.items():
                count = int(requests * scale)
                for way, port in ways if repetition % 2 == 0 else reversed(ways):
                    before = [cpu_seconds(one) for one in (master, replica, proxy)]
                    (rate,) = redis_benchmark(master, [*arguments, "-p", str(port)], pipeline, count).values()
                    after = [cpu_seconds(one) for one in (master, replica, proxy)]
                    used_us = [(end - start) * 1e6 / count for start, end in zip(before, after, strict=True)]
                    total[name, way].append(sum(used_us))
                    beside_master[name, way].append(sum(used_us[1:]))
                    rates[name, way].append(rate)
                progress(f"{name}: " + " / ".join(f"{total[name, way][-1]:.1f}" for way, _ in ways) + " µs")

    def row(name: str) -> Row:
        notes = {
            "µs without the master": medians(beside_master[name, "replica"], beside_master[name, "HAProxy"]),
            "requests per second": " / ".join(f"{statistics.median(rates[name, way]):,.0f}" for way, _ in ways),
        }
        return Row(name, total[name, "replica"], total[name, "HAProxy"], notes)

    return Section(
        command=f"`redis-benchmark -c {CLIENTS} -r {KEYS}`, a durable shard of three nodes",
        unit="µs",
        rows=list(map(row, LOADS)),
        remark=f"{repetitions} repetitions. The second figure is that through HAProxy to the plain port of the same "
        "master. Both figures add the CPU time of the master, of the replica and of HAProxy. The replica "
        "replicates on both ways.",
    )
