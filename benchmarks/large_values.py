"""CPU time of RESTORE for large collections, and the worst-case latency of other clients while large values arrive."""

from __future__ import annotations

import random
import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

from benchmarks.key_memory import store
from benchmarks.support.figures import Progress, Row, Section, medians
from benchmarks.support.turns import cpu_ns
from tests.support.clusters import ClusterFixture
from tests.support.servers import KINDS, Kind, Server
from tests.support.waiting import eventually
from tests.support.wire import Argument, encode

ELEMENTS: Final = 300_000
STRING_BYTES: Final = 100_000_000
AT_ONCE: Final = 1000
TIMEOUT_SECONDS: Final = 120.0
PAUSE_SECONDS: Final = 0.002
TAG: Final = "{06S}"
"""The hash tag of slot 0."""
RESTORING: Final[tuple[Kind, ...]] = ("ours", "real", "valkey-9.1")
RECEIVING: Final[tuple[Kind, ...]] = ("ours", "valkey-9.1")
ADDITIONS: Final[Mapping[str, tuple[str, Callable[[int, bytes], tuple[Argument, ...]]]]] = {
    "list": ("RPUSH", lambda number, text: (text,)),
    "stream": ("XADD", lambda number, text: (f"{1_700_000_000_000 + 3 * number}-0", "user", number, "event", text)),
    "hash": ("HSET", lambda number, text: (f"field:{number}", text)),
    "set": ("SADD", lambda number, text: (text,)),
    "sorted set": ("ZADD", lambda number, text: (number % 9973, text)),
}
"""The command that fills each collection, and its arguments for an element."""

Wait = tuple[float, float]
"""The longest wait for a PING, and the most CPU time that the server used during a wait, in milliseconds."""


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Give the same values to each server."""
    elements, text = int(ELEMENTS * scale), random.Random(1).randbytes(int(STRING_BYTES * scale))
    payloads = _payloads(elements, text)
    return Section(
        command="`RESTORE`: CPU time; waits: `PING` of another client",
        unit="ms",
        rows=[
            *_restore_rows(repetitions, payloads, elements, progress),
            *_wait_rows(repetitions, payloads, text, progress),
        ],
        remark=(
            f"Each collection has {elements:,} elements, and the string {len(text):,} random bytes. The payloads are "
            "those of redis-server. Latencies are compared with Valkey 9.1. The atomic slot migration moves the "
            "string and all collections."
        ),
    )


def _payloads(elements: int, text: bytes) -> dict[str, bytes]:
    with KINDS["real"]() as server, server.raw(timeout=TIMEOUT_SECONDS) as client:
        for name in ADDITIONS:
            store(server, _requests(name, elements))
        client.call("SET", "string", text)
        return {name: client.call("DUMP", name) for name in (*ADDITIONS, "string")}


def _requests(name: str, elements: int) -> Iterator[bytes]:
    command, arguments = ADDITIONS[name]
    chance, step = random.Random(2), 1 if name == "stream" else AT_ONCE
    for first in range(0, elements, step):
        added = (arguments(number, b"item:%016x" % chance.getrandbits(64)) for number in range(first, first + step))
        yield encode(command, name, *(word for words in added for word in words))


def _restore_rows(repetitions: int, payloads: Mapping[str, bytes], elements: int, progress: Progress) -> list[Row]:
    used: dict[tuple[str, Kind], list[float]] = defaultdict(list)
    for kind in RESTORING:
        with KINDS[kind]() as server:
            for name in ADDITIONS:
                for number in range(repetitions):
                    before = cpu_ns(server)
                    _send(server, encode("RESTORE", f"{name}:{number}", 0, payloads[name]))
                    used[name, kind].append((cpu_ns(server) - before) / 1e6)
                progress(f"{kind}: RESTORE of a {name}: {statistics.median(used[name, kind]):.1f} ms")
    notes = {name: f"{statistics.median(used[name, 'valkey-9.1']):.1f}" for name in ADDITIONS}
    return [
        Row(f"RESTORE, {name}", used[name, "ours"], used[name, "real"], {"Valkey": valkey, "elements": f"{elements:,}"})
        for name, valkey in notes.items()
    ]


def _wait_rows(repetitions: int, payloads: Mapping[str, bytes], text: bytes, progress: Progress) -> list[Row]:
    waits: dict[str, dict[Kind, list[Wait]]] = defaultdict(lambda: defaultdict(list))
    for kind in RECEIVING:
        for name, wait in (*_writes(kind, repetitions, payloads, text), *_moves(kind, repetitions, payloads)):
            waits[name][kind].append(wait)
            progress(f"{kind}: {name}: {wait[0]:.0f} ms, {wait[1]:.0f} ms of CPU time")
    rows = []
    for name, by_kind in waits.items():
        ours, valkey = (list(zip(*by_kind[kind], strict=True)) for kind in RECEIVING)
        rows.append(Row(f"wait, {name}", ours[0], valkey[0], {"CPU ms": medians(ours[1], valkey[1])}))
    return rows


def _writes(kind: Kind, repetitions: int, payloads: Mapping[str, bytes], text: bytes) -> Iterator[tuple[str, Wait]]:
    """Yield the PING latencies at a master without and with a replica, and at that replica."""
    setting, restoring = encode("SET", "key", text), encode("RESTORE", "key", 0, payloads["string"], "REPLACE")
    with KINDS[kind](repl_diskless_sync_delay=0) as master, KINDS[kind]() as replica:
        for _ in range(repetitions):
            yield "SET", _longest_wait(master, partial(_send, master, setting))
            yield "RESTORE", _longest_wait(master, partial(_send, master, restoring))
        master.call("FLUSHALL")
        replica.call("REPLICAOF", "127.0.0.1", master.port)

        def replicate(request: bytes) -> None:
            with master.raw(timeout=TIMEOUT_SECONDS) as client:
                client.sendall(request)
                assert client.reply() == b"OK" and client.call("WAIT", 1, 0) == 1

        replicate(encode("SET", "key", ""))
        for _ in range(repetitions):
            yield "master with a replica", _longest_wait(master, partial(replicate, setting))
            yield "replica", _longest_wait(replica, partial(replicate, setting))


def _moves(kind: Kind, repetitions: int, payloads: Mapping[str, bytes]) -> Iterator[tuple[str, Wait]]:
    """Yield the PING latencies at the target of a slot that is migrated back and forth."""
    with ClusterFixture(masters=2, kind=kind) as cluster:
        source, target = cluster.prevent_failovers().nodes
        for name, payload in payloads.items():
            _send(source, encode("RESTORE", TAG + name, 0, payload))
        for _ in range(repetitions):
            yield "whole move", _longest_wait(target, partial(_move, source, target))
            assert target.call("DBSIZE") == len(payloads)
            source, target = target, source


def _move(source: Server, target: Server) -> None:
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.call("CLUSTER", "MYID"))
    eventually(lambda: not source.call("DBSIZE"), TIMEOUT_SECONDS, interval=0.1)


def _send(server: Server, request: bytes) -> None:
    with server.raw(timeout=TIMEOUT_SECONDS) as client:
        client.sendall(request)
        assert client.reply() == b"OK"


def _longest_wait(server: Server, work: Callable[[], None]) -> Wait:
    """Send PING to the server while ``work`` runs."""
    done = threading.Event()

    def ping() -> Wait:
        longest_ns = most_ns = 0
        with server.raw(timeout=TIMEOUT_SECONDS) as client:
            while not done.wait(PAUSE_SECONDS):
                before_ns, began_ns = cpu_ns(server), time.perf_counter_ns()
                client.call("PING")
                longest_ns = max(longest_ns, time.perf_counter_ns() - began_ns)
                most_ns = max(most_ns, cpu_ns(server) - before_ns)
        return longest_ns / 1e6, most_ns / 1e6

    with ThreadPoolExecutor(1) as pool:
        pinging = pool.submit(ping)
        try:
            work()
        finally:
            done.set()
        return pinging.result()
