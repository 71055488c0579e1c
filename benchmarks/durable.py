"""The cost of durable writes, compared with an ordinary shard, with Valkey that syncs each write and uses WAIT 1, and
with etcd, which must be on PATH.
"""

from __future__ import annotations

import selectors
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Final

from benchmarks.production import PEER, pips_build
from benchmarks.support.etcd_cluster import PutClient, etcd_leader
from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.unplugged_servers import etcd_version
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


class _RespClient:
    """A connection with one request at a time. A real server gets WAIT 1 with each write."""

    def __init__(self, master: Server, request: bytes) -> None:
        self.sock = master.raw().sock
        self._waits = master.kind != "ours" and request == SET
        self._request = request + encode("WAIT", 1, 0) if self._waits else request

    def send(self) -> None:
        self.sock.sendall(self._request)

    def receive(self) -> bool:
        reply = self.sock.recv(64)
        assert reply.startswith((b"+", b":", b"$")), reply
        return not self._waits or b":" in reply


def _rate(connect: Callable[[], _RespClient | PutClient], clients: int, seconds: float) -> float:
    """Return the requests per second."""
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        for client in [connect() for _ in range(clients)]:
            selector.register(stack.enter_context(client.sock), selectors.EVENT_READ, client)
            client.send()
        began, done = time.perf_counter(), 0
        while time.perf_counter() - began < seconds:
            for key, _ in selector.select():
                if key.data.receive():
                    done += 1
                    key.data.send()
        return done / (time.perf_counter() - began)


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run each load `repetitions` times on the servers in turn. etcd gets only the writes."""
    rates: dict[tuple[str, str], list[float]] = defaultdict(list)
    with (
        pips_build(),
        DurableCluster() as durable,
        ClusterFixture(1, 2) as ordinary,
        ClusterFixture(1, 2, PEER, appendonly="yes", appendfsync="always") as valkey,
        etcd_leader() as etcd_port,
    ):
        shards = {"durable": durable, "an ordinary shard": ordinary, "Valkey": valkey}
        ordinary.prevent_failovers()
        valkey.prevent_failovers()
        for name, (request, clients) in list(LOADS.items()) * repetitions:
            servers: dict[str, Callable[[], _RespClient | PutClient]] = {
                kind: partial(_RespClient, shard.nodes[0], request) for kind, shard in shards.items()
            }
            if request == SET:
                servers["etcd"] = partial(PutClient, etcd_port, b"key", b"xxx")
            for kind, connect in servers.items():
                rates[name, kind].append(_rate(connect, clients, SECONDS * scale))
            progress(f"{name}: " + " / ".join(f"{rates[name, kind][-1]:,.0f}" for kind in servers))
    return Section(
        command=f"three members that share one disk, `durable-writes yes`, {CLIENTS} clients or one; pip's build",
        unit="/s",
        rows=[
            Row(f"{name}, beside {peer}", rates[name, "durable"], found, {"etcd": etcd_version()})
            for (name, peer), found in rates.items()
            if peer != "durable"
        ],
        remark=f"{repetitions} repetitions, with a client in Python. The ordinary shard has no append-only file.",
    )
