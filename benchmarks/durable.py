"""Throughput of a durable shard, compared with the same shard without durable writes and with Redis using WAIT 1."""

from __future__ import annotations

import selectors
import statistics
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from benchmarks.support.figures import Progress, Row, Section, medians
from benchmarks.throughput import CLIENTS, KEYS, cpu_seconds, redis_benchmark
from tests.support.clusters import ClusterFixture
from tests.support.durable import DurableCluster
from tests.support.servers import Server
from tests.support.wire import encode


def _by_redis_benchmark(test: str, pipeline: int, master: Server, requests: int) -> float:
    (rate,) = redis_benchmark(master, ["-t", test], pipeline, requests).values()
    return rate


def _confirmed_writes(is_pipelined: bool, master: Server, writes: int) -> float:
    """Return the SETs per second of clients that send WAIT 1 after each to redis-server. redis-benchmark cannot."""
    write, wait = encode("SET", "key", "xxx"), encode("WAIT", 1, 0) if master.kind == "real" else b""
    first = write + wait if is_pipelined else write
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        for _ in range(CLIENTS):
            sock = stack.enter_context(master.raw()).sock
            sock.setblocking(False)
            selector.register(sock, selectors.EVENT_READ, sock)
            sock.send(first)
        began, done = time.perf_counter(), 0
        while done < writes:
            for key, _ in selector.select():
                reply = key.data.recv(64)
                assert reply.startswith((b"+", b":")), reply
                if not wait or b":" in reply:
                    done += 1
                    key.data.send(first)
                elif not is_pipelined:
                    key.data.send(wait)
        return done / (time.perf_counter() - began)


LOADS: dict[str, tuple[Callable[[Server, int], float], int]] = {
    "SET; redis-server: then WAIT 1": (partial(_confirmed_writes, False), 60_000),
    "SET; redis-server: WAIT 1 in the same packet": (partial(_confirmed_writes, True), 60_000),
    "SET, -P 1; redis-server does not wait": (partial(_by_redis_benchmark, "set", 1), 100_000),
    "SET, -P 16; redis-server does not wait": (partial(_by_redis_benchmark, "set", 16), 500_000),
    "GET, -P 1": (partial(_by_redis_benchmark, "get", 1), 100_000),
}
"""The function that returns the rate, and the number of requests."""


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run each load `repetitions` times on the three shards in turn."""
    rates: dict[tuple[str, str], list[float]] = defaultdict(list)
    cpu: dict[tuple[str, str], list[float]] = defaultdict(list)
    with DurableCluster() as durable, ClusterFixture(1, 2) as ordinary, ClusterFixture(1, 2, "real") as real:
        shards = {"durable": durable, "ordinary": ordinary.prevent_failovers(), "real": real.prevent_failovers()}
        for name, (load, requests) in list(LOADS.items()) * repetitions:
            count = int(requests * scale)
            for kind, shard in shards.items():
                before = sum(map(cpu_seconds, shard.nodes))
                rates[name, kind].append(load(shard.nodes[0], count))
                cpu[name, kind].append((sum(map(cpu_seconds, shard.nodes)) - before) * 1e6 / count)
            progress(f"{name}: " + " / ".join(f"{rates[name, kind][-1]:,.0f}" for kind in shards))

    def row(name: str) -> Row:
        share = statistics.median(rates[name, "durable"]) / statistics.median(rates[name, "ordinary"])
        notes = {
            "share of ours without the setting": f"{share:.2f}",
            "CPU µs per request": medians(cpu[name, "durable"], cpu[name, "real"]),
            "CPU µs without the setting": f"{statistics.median(cpu[name, 'ordinary']):.1f}",
        }
        return Row(name, rates[name, "durable"], rates[name, "real"], notes)

    return Section(
        command=f"a master with two replicas on one machine, `durable-writes yes`, {CLIENTS} clients",
        unit="/s",
        rows=list(map(row, LOADS)),
        remark=f"{repetitions} repetitions. The rows with WAIT use a client in Python, the others `redis-benchmark -r "
        f"{KEYS}`. CPU is that of all three servers.",
    )
