"""CPU time and worst-case latency of caches at `maxmemory`, session stores with expiring keys, and queues."""

from __future__ import annotations

import contextlib
import random
import socket
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.support.figures import Progress, Row, Section
from benchmarks.throughput import CLIENTS, redis_benchmark
from cluster.store.keyspace.eviction import Policy
from tests.support.servers import KINDS, Server
from tests.support.wire import encode

PIPELINE: Final = 16
REQUESTS: Final = 100_000
ANY_KEY: Final = 100_000_000
"""With so many names, nearly each key is new."""
KEY: Final = "k:__rand_int__"
VALUE: Final = "x" * 100
SESSION: Final = ["SETEX", KEY, "3600", "v"]
RECORD: Final = ["HSET", "h:__rand_int__", "a", "1", "b", "2", "c", "3", "d", "4", "e", "5", "f", "6"]
EVENT: Final = ["XADD", "stream", "*", "user", "__rand_int__", "action", "viewed"]

Load = Callable[[Server, float], Iterator[float]]
"""A workload: it fills an empty server at the given scale, and then yields one measurement after another."""


def loads() -> dict[str, Load]:
    """Return the loads by their names."""
    policies = [policy for policy in Policy if policy is not Policy.NOEVICTION]
    return {
        **{f"new keys at maxmemory, {policy.value}": partial(_full_cache, policy) for policy in policies},
        "SETEX on existing keys": partial(_repeated, SESSION, 500_000),
        "HSET of six fields on existing hashes": partial(_repeated, RECORD, 300_000),
        "keys that expire at once": _expiry,
        "keys evicted after CONFIG SET maxmemory": _lower_limit,
        "mixed load, 80 % reads": _mixed,
        "new connection with one request": _connections,
        "XADD": partial(_repeated, EVENT, 10_000),
        "SAVE, 100 elements of a list": partial(_saving, ["RPUSH", "list", *["job:__rand_int__"] * 10], 10),
        "SAVE, 100 entries of a stream": partial(_saving, EVENT, 1),
    }


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Measure the CPU time of each load, with both servers in turn."""
    rows = []
    for name, load in loads().items():
        with KINDS["ours"]() as ours, KINDS["real"]() as real:
            runs = load(ours, scale), load(real, scale)
            pairs = [(next(runs[0]), next(runs[1])) for _ in range(repetitions)]
        rows.append(Row(name, [pair[0] for pair in pairs], [pair[1] for pair in pairs]))
        progress(f"{name}: " + ", ".join(f"{first:.1f} / {second:.1f}" for first, second in pairs))
    return Section(
        command=f"`redis-benchmark -c {CLIENTS} -P {PIPELINE}`",
        unit="µs",
        rows=rows,
        remark=(
            "User and system time of the server for each request, or for each deleted key. Values have 100 bytes at "
            "maxmemory, and one byte for sessions. The mixed load has GET, HGETALL, SETEX and HSET in each pipeline."
        ),
    )


def _cpu_us(server: Server, action: Callable[[], object]) -> float:
    """Return the CPU time of the server's main thread during an action."""
    times = Path(f"/proc/{server.pid}/schedstat")
    before_ns = int(times.read_text().split()[0])
    action()
    return (int(times.read_text().split()[0]) - before_ns) / 1000


def _send(server: Server, words: list[str], keys: float, requests: float, pipeline: int = PIPELINE) -> None:
    redis_benchmark(server, ["-r", str(int(keys)), *words], pipeline, int(requests))


def _each_us(server: Server, words: list[str], keys: float, count: float, pipeline: int = PIPELINE) -> Iterator[float]:
    while True:
        yield _cpu_us(server, partial(_send, server, words, keys, count, pipeline)) / count


def _until(condition: Callable[[], bool]) -> None:
    """Wait for a condition. Poll rarely, because each poll adds to the server's CPU time."""
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def _used_bytes(server: Server) -> int:
    return int(server.info("memory")["used_memory"])


def _full_cache(policy: Policy, server: Server, scale: float) -> Iterator[float]:
    words = ["SET", KEY, VALUE] if policy.takes_all_keys else ["SETEX", KEY, "9999", VALUE]
    server.call("CONFIG", "SET", "maxmemory", f"{int(56 * scale) + 4}mb", "maxmemory-policy", policy.value)
    while not int(server.info("stats")["evicted_keys"]):
        _send(server, words, ANY_KEY, 400_000 * scale, 100)
    yield from _each_us(server, words, ANY_KEY, REQUESTS * scale)


def _repeated(words: list[str], keys: int, server: Server, scale: float) -> Iterator[float]:
    _send(server, words, keys * scale, 3 * keys * scale, 100)  # 95 % of the keys exist then.
    yield from _each_us(server, words, keys * scale, REQUESTS * scale)


def _store_expired(server: Server, keys: float) -> None:
    server.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    _send(server, ["PSETEX", KEY, "1", "v"], ANY_KEY, keys, 100)


def _expire_all(server: Server) -> None:
    server.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    _until(lambda: server.call("DBSIZE") == 0)


def _expiry(server: Server, scale: float) -> Iterator[float]:
    while True:
        _store_expired(server, 300_000 * scale)
        keys = server.call("DBSIZE")
        yield _cpu_us(server, partial(_expire_all, server)) / keys


def _lower_by_a_quarter(server: Server) -> None:
    limit = _used_bytes(server) * 3 // 4
    server.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", limit)
    _until(lambda: _used_bytes(server) < limit + 100_000)


def _lower_limit(server: Server, scale: float) -> Iterator[float]:
    _send(server, ["SET", KEY, VALUE], ANY_KEY, 500_000 * scale, 100)
    while True:
        keys = server.call("DBSIZE")
        yield _cpu_us(server, partial(_lower_by_a_quarter, server)) / (keys - server.call("DBSIZE"))


def _mixed(server: Server, scale: float) -> Iterator[float]:
    """Send pipelines of different commands, which redis-benchmark cannot do. A PING marks the end of each."""
    keys, rng = int(100_000 * scale), random.Random(1)
    kinds = [["GET", KEY], ["HGETALL", RECORD[1]], ["SETEX", KEY, "3600", VALUE], RECORD]
    for words in kinds[2:]:
        _send(server, words, keys, 2 * keys, 100)
    patterns = [encode(*words) for words in kinds]

    def pipeline() -> bytes:
        chosen = rng.choices(patterns, (60, 20, 15, 5), k=PIPELINE - 1)
        requests = [each.replace(b"__rand_int__", b"%012d" % rng.randrange(keys)) for each in chosen]
        return b"".join(requests) + encode("PING")

    rounds = [[pipeline() for _ in range(CLIENTS)] for _ in range(int(REQUESTS * scale) // CLIENTS // PIPELINE)]

    def run(clients: list[socket.socket]) -> None:
        for pipelines in rounds:
            for client, requests in zip(clients, pipelines, strict=True):
                client.sendall(requests)
            for client in clients:
                replies = b""
                while not replies.endswith(b"+PONG\r\n"):
                    more = client.recv(1 << 16)
                    assert more
                    replies += more

    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(("127.0.0.1", server.port))) for _ in range(CLIENTS)]
        while True:
            yield _cpu_us(server, partial(run, clients)) / (len(rounds) * CLIENTS * PIPELINE)


def _connections(server: Server, scale: float) -> Iterator[float]:
    return _each_us(server, ["-k", "0", "GET", KEY], 1, 3000 * scale, 1)


def _saving(words: list[str], elements: int, server: Server, scale: float) -> Iterator[float]:
    requests = 300_000 * scale
    _send(server, words, ANY_KEY, requests)
    while True:
        yield 100 * _cpu_us(server, partial(server.call, "SAVE")) / (requests * elements)


def measure_rates(repetitions: int, scale: float, progress: Progress) -> Section:
    """Measure the requests per second with a new connection for each, and those of XADD."""
    rows = []
    with KINDS["ours"]() as ours, KINDS["real"]() as real:
        for name, words, pipeline, requests in (
            ("new connections", ["-k", "0", "GET", KEY], 1, 5000),
            ("XADD, -P 1", EVENT, 1, 30_000),
            (f"XADD, -P {PIPELINE}", EVENT, PIPELINE, 200_000),
        ):
            rates: list[float] = []
            for server in (ours, real) * repetitions:
                rates += redis_benchmark(server, words, pipeline, int(requests * scale)).values()
            rows.append(Row(name, rates[::2], rates[1::2]))
            progress(f"{name}: {rates[-2]:,.0f} / {rates[-1]:,.0f}")
    return Section(f"`redis-benchmark -c {CLIENTS}`", "/s", rows)


def measure_waits(scale: float, progress: Progress) -> Section:
    """Measure one client's worst-case latency while other clients, or the server itself, work on a million keys."""
    keys = int(1_000_000 * scale)
    waits: dict[str, list[float]] = defaultdict(list)

    def note(name: str, server: Server, action: Callable[..., None], *arguments: object) -> None:
        waits[name].append(_longest_wait_ms(server, partial(action, server, *arguments)))
        progress(f"{name}, {server.kind}: {waits[name][-1]:.1f} ms")

    for kind in ("ours", "real"):
        with KINDS[kind]() as server:
            note("new sessions", server, _send, SESSION, ANY_KEY, keys)
            server.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", _used_bytes(server))
            note("new keys at maxmemory", server, _send, SESSION, ANY_KEY, keys / 4)
            note("CONFIG SET maxmemory", server, _lower_by_a_quarter)
        with KINDS[kind]() as server:
            _store_expired(server, keys)
            note("keys that expire at once", server, _expire_all)
            note("new hashes", server, _send, RECORD, ANY_KEY, keys)
    rows = [Row(name, [ours], [real]) for name, (ours, real) in waits.items()]
    return Section(f"the slowest `PING`, with {keys:,} keys", "ms", rows)


def _longest_wait_ms(server: Server, action: Callable[[], None]) -> float:
    done = threading.Event()

    def probe() -> float:
        longest_s = 0.0
        with server.raw() as client:
            while not done.wait(0.002):
                began_s = time.perf_counter()
                client.ask("PING")
                longest_s = max(longest_s, time.perf_counter() - began_s)
        return 1000 * longest_s

    with ThreadPoolExecutor(1) as pool:
        longest = pool.submit(probe)
        try:
            action()
        finally:
            done.set()
        return longest.result()
