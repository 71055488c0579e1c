"""The cost of durable writes, compared with an ordinary shard, and with Redis that syncs each write and uses WAIT 1."""

from __future__ import annotations

import selectors
import time
from collections import defaultdict
from contextlib import ExitStack
from typing import Final

from benchmarks.support.figures import Progress, Row, Section
from benchmarks.throughput import CLIENTS
from tests.support.clusters import ClusterFixture
from tests.support.durable import DurableCluster
from tests.support.servers import Server
from tests.support.wire import encode

SECONDS: Final = 2.0
"""The length of a sample. It is a time, because the rate depends on the disk."""
SET: Final = encode("SET", "key", "xxx")
LOADS: Final = {
    "SET": (SET, CLIENTS),
    "SET, one client": (SET, 1),
    "GET": (encode("GET", "missing"), CLIENTS),
}
"""The request, and the number of clients."""


def _rate(master: Server, request: bytes, clients: int, seconds: float) -> float:
    """Return the requests per second. redis-server gets WAIT 1 with each write, which redis-benchmark cannot send."""
    waits = master.kind == "real" and request == SET
    request += encode("WAIT", 1, 0) if waits else b""
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        for _ in range(clients):
            sock = stack.enter_context(master.raw()).sock
            sock.setblocking(False)
            selector.register(sock, selectors.EVENT_READ, sock)
            sock.send(request)
        began, done = time.perf_counter(), 0
        while time.perf_counter() - began < seconds:
            for key, _ in selector.select():
                reply = key.data.recv(64)
                assert reply.startswith((b"+", b":", b"$")), reply
                if not waits or b":" in reply:
                    done += 1
                    key.data.send(request)
        return done / (time.perf_counter() - began)


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run each load `repetitions` times on the three shards in turn."""
    rates: dict[tuple[str, str], list[float]] = defaultdict(list)
    with (
        DurableCluster() as durable,
        ClusterFixture(1, 2) as ordinary,
        ClusterFixture(1, 2, "real", appendonly="yes", appendfsync="always") as real,
    ):
        shards = {"durable": durable, "ordinary": ordinary.prevent_failovers(), "real": real.prevent_failovers()}
        for name, (request, clients) in list(LOADS.items()) * repetitions:
            for kind, shard in shards.items():
                rates[name, kind].append(_rate(shard.nodes[0], request, clients, SECONDS * scale))
            progress(f"{name}: " + " / ".join(f"{rates[name, kind][-1]:,.0f}" for kind in shards))
    peers = {"ordinary": "beside an ordinary shard", "real": "beside Redis"}
    return Section(
        command=f"a master with two replicas that share one disk, `durable-writes yes`, {CLIENTS} clients or one",
        unit="/s",
        rows=[
            Row(f"{name}, {peers[peer]}", rates[name, "durable"], rates[name, peer]) for name in LOADS for peer in peers
        ],
        remark=f"{repetitions} repetitions, with a client in Python. The ordinary shard has no append-only file.",
    )
