"""Time to migrate slots with their keys between masters, and the latency of other clients meanwhile."""

from __future__ import annotations

import functools
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import attrs

from benchmarks.key_memory import store
from benchmarks.support.cli_runs import OUR_CLI, run_cli
from benchmarks.support.figures import Progress, Row, Section, medians
from benchmarks.support.turns import cpu_seconds, is_idle
from cluster.slots.hashing import SLOT_COUNT
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.servers import Kind, ReplyError, Server, redis_cli
from tests.support.waiting import PATIENCE, eventually
from tests.support.wire import encode

SLOTS = 4000
KEYS_PER_SLOT = 6
TIMEOUT_SECONDS = 600.0
PAUSE_SECONDS = 0.002
FIELDS = 1_000_000
FIELDS_PER_REQUEST = 5000
LARGE_KEY = "{06S}large"
"""A key of slot 0."""
WHOLE_KEYS = 200_000
VALUE_BYTES = 100
MOVING_KEY, STAYING_KEY = "{06S}written", "{a}written"
"""The keys that a client writes during an atomic slot migration: of slot 0, and of slot 15495."""


_KINDS: tuple[Kind, ...] = ("ours", "real")
_WHOLE_KINDS: tuple[Kind, ...] = ("ours", "valkey-9.1")
_ENDS = ("giving", "receiving")


@attrs.frozen
class Move:
    """The keys per second of a migration, and a client's p99 and maximum latency in milliseconds."""

    rate: float
    p99_ms: float
    longest_ms: float


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Move slots between our nodes with redis-cluster-cli, and between redis-server nodes with redis-cli."""
    slots = max(int(SLOTS * scale), 10)
    found: dict[Kind, list[Move]] = defaultdict(list)
    tools: dict[Kind, Callable[[Server, str, str, int], None]] = {"ours": _by_our_cli, "real": _by_redis_cli}
    for _ in range(repetitions):
        for kind, tool in tools.items():
            with ClusterFixture(masters=3, kind=kind) as cluster:
                found[kind].append(_move(cluster, tool, slots))
        last = {kind: moves[-1] for kind, moves in found.items()}
        progress(", ".join(f"{kind} {move.rate:,.0f} keys/s, p99 {move.p99_ms:.1f} ms" for kind, move in last.items()))
    ours, real = found["ours"], found["real"]
    notes = {
        "p99 wait ms": medians([move.p99_ms for move in ours], [move.p99_ms for move in real]),
        "longest wait ms": medians([move.longest_ms for move in ours], [move.longest_ms for move in real]),
    }
    name = f"{slots:,} slots, {slots * KEYS_PER_SLOT:,} keys"
    return Section(
        command="`redis-cluster-cli reshard`, `redis-cli --cluster reshard`",
        unit="/s",
        rows=[Row(name, [move.rate for move in ours], [move.rate for move in real], notes)],
        remark=(
            "Three masters without replicas. Meanwhile, a client sends PING to the source of the slots, every "
            f"{PAUSE_SECONDS * 1000:.0f} ms."
        ),
    )


def measure_atomic_migrations(repetitions: int, scale: float, progress: Progress) -> Section:
    """Move slots with CLUSTER MIGRATESLOTS between our nodes, and between nodes of Valkey."""
    rows = []
    for keys, count in ((int(WHOLE_KEYS * scale), repetitions), (int(10 * WHOLE_KEYS * scale), 1)):
        found: dict[Kind, list[tuple[float, float, float]]] = defaultdict(list)
        for kind in _WHOLE_KINDS:
            with ClusterFixture(masters=2, kind=kind) as cluster:
                first, second = cluster.prevent_failovers().nodes
                _fill(first, SLOTS, keys // SLOTS, b"x" * VALUE_BYTES)
                for _ in range(count):
                    found[kind].append(_there_and_back(first, second))
                    progress(
                        f"{kind}, {keys:,} keys: "
                        + "{:.2f} s of CPU time, {:.2f} s, wait {:.1f} ms".format(*found[kind][-1])
                    )
        ours, valkey = (list(zip(*found[kind], strict=True)) for kind in _WHOLE_KINDS)
        notes = {"seconds": medians(ours[1], valkey[1]), "wait ms": medians(ours[2], valkey[2])}
        per_million = ([seconds * 1e6 / keys for seconds in samples[0]] for samples in (ours, valkey))
        rows.append(Row(f"{keys:,} keys", next(per_million), next(per_million), notes))
    return Section(
        command="`CLUSTER MIGRATESLOTS`; the other server is Valkey 9.1",
        unit="s",
        rows=rows,
        remark=(
            f"CPU time of both nodes and their children for a million keys of {VALUE_BYTES} bytes, in {SLOTS:,} "
            "slots. Two masters without replicas. While the slots move back, a client writes a key that moves and a "
            f"key that stays, every {PAUSE_SECONDS * 1000:.0f} ms. The wait is its highest write latency."
        ),
    )


def _there_and_back(first: Server, second: Server) -> tuple[float, float, float]:
    """Return the CPU and elapsed seconds of a migration, and a writer's maximum latency in ms on the way back."""
    before = cpu_seconds(first) + cpu_seconds(second)
    seconds = _migrate_atomically(first, second)
    used = cpu_seconds(first) + cpu_seconds(second) - before
    with _writes(second, first, MOVING_KEY) as moving, _writes(second, first, STAYING_KEY) as staying:
        _migrate_atomically(second, first)
    return used, seconds, max(*moving, *staying)


def _migrate_atomically(source: Server, target: Server) -> float:
    """Move the first slots, and return the seconds until the source has deleted their keys."""
    target_id, expected = target.call("CLUSTER", "MYID"), source.call("DBSIZE") - 1  # STAYING_KEY may be among them.
    with source.raw(timeout=TIMEOUT_SECONDS) as client:
        began = time.perf_counter()
        client.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, SLOTS - 1, "NODE", target_id)
        while states := {job[job.index(b"state") + 1] for job in client.call("CLUSTER", "GETSLOTMIGRATIONS")} - {
            b"success"
        }:
            assert b"failed" not in states and time.perf_counter() - began < TIMEOUT_SECONDS, states
            time.sleep(0.02)
        seconds = time.perf_counter() - began
    eventually(lambda: is_idle(source))
    assert source.call("DBSIZE") <= 1 and target.call("DBSIZE") >= expected
    return seconds


@contextmanager
def _writes(owner: Server, other: Server, key: str) -> Iterator[list[float]]:
    """Write a key until the end of the block, and follow MOVED. The list gets the milliseconds of each write."""
    with owner.raw(timeout=60) as one, other.raw(timeout=60) as two:
        clients = [one, two]

        def write() -> None:
            while isinstance(reply := clients[0].ask("SET", key, 1), ReplyError):
                assert str(reply).startswith("MOVED"), reply
                clients.reverse()

        with _timed(write) as waits:
            yield waits


def measure_large_hash(repetitions: int, scale: float, progress: Progress) -> Section:
    """Move one large hash with MIGRATE, and measure the latency of clients of both nodes."""
    fields = max(int(FIELDS * scale), FIELDS_PER_REQUEST)
    waits: dict[tuple[Kind, str], list[float]] = defaultdict(list)
    for _ in range(repetitions):
        for kind in _KINDS:
            with ClusterFixture(masters=3, kind=kind) as cluster:
                source, target = cluster.nodes[:2]
                at_source, at_target = _move_hash(source, target, fields)
            waits[kind, "giving"].append(at_source)
            waits[kind, "receiving"].append(at_target)
            progress(f"{kind} p99 {at_source:.1f} ms at the source, {at_target:.1f} ms at the target")
    return Section(
        command="`PING` during `MIGRATE`, the slowest of 100",
        unit="ms",
        rows=[
            Row(f"p99 wait at the {end} node", waits["ours", end], waits["real", end])
            for end in ("giving", "receiving")
        ],
        remark=(
            f"The hash has {fields:,} fields. Meanwhile, a client sends PING to each of the two masters, every "
            f"{PAUSE_SECONDS * 1000:.0f} ms."
        ),
    )


def _move_hash(source: Server, target: Server, fields: int) -> tuple[float, float]:
    """Return the p99 latency in milliseconds at both nodes."""
    for start in range(0, fields, FIELDS_PER_REQUEST):
        numbers = range(start, min(start + FIELDS_PER_REQUEST, fields))
        source.call("HSET", LARGE_KEY, *(f"{word}:{number}" for number in numbers for word in ("field", "value")))
    target.call("CLUSTER", "SETSLOT", 0, "IMPORTING", source.call("CLUSTER", "MYID"))
    source.call("CLUSTER", "SETSLOT", 0, "MIGRATING", target.call("CLUSTER", "MYID"))
    with source.raw(timeout=TIMEOUT_SECONDS) as client, _waits(source) as at_source, _waits(target) as at_target:
        reply = client.ask("MIGRATE", "127.0.0.1", target.port, LARGE_KEY, 0, int(PATIENCE * 1000))
    assert reply == b"OK", reply
    assert not source.call("DBSIZE")
    return _p99(at_source), _p99(at_target)


def _p99(waits: list[float]) -> float:
    return sorted(waits)[len(waits) * 99 // 100]


def _move(cluster: ClusterFixture, tool: Callable[[Server, str, str, int], None], slots: int) -> Move:
    source, target = cluster.nodes[:2]
    _fill(source, slots)
    with _waits(source) as waits:
        began = time.perf_counter()
        tool(source, cluster.node_id(source), cluster.node_id(target), slots)
        seconds = time.perf_counter() - began
    assert not source.call("DBSIZE") and target.call("DBSIZE") == slots * KEYS_PER_SLOT
    return Move(slots * KEYS_PER_SLOT / seconds, _p99(waits), max(waits))


def _fill(server: Server, slots: int, per_slot: int = KEYS_PER_SLOT, value: bytes = b"") -> None:
    """Store the same number of keys in each of the first slots."""
    requests = (encode("SET", key, value or b"value:" + key) for key in _keys(slots, per_slot))
    store(server, requests)


@functools.cache
def _keys(slots: int, per_slot: int) -> list[bytes]:
    missing = [per_slot] * slots + [0] * (SLOT_COUNT - slots)
    keys: list[bytes] = []
    number = 0
    while len(keys) < slots * per_slot:
        key = b"key:%d" % number
        number += 1
        if missing[slot := key_slot(key)]:
            missing[slot] -= 1
            keys.append(key)
    return keys


@contextmanager
def _waits(server: Server) -> Iterator[list[float]]:
    """Send PING until the end of the block. The list gets the milliseconds until each answer."""
    with server.raw(timeout=60) as client, _timed(lambda: client.call("PING")) as waits:
        yield waits


@contextmanager
def _timed(request: Callable[[], object]) -> Iterator[list[float]]:
    """Repeat a request in a thread until the end of the block. The list gets the milliseconds of each."""
    waits: list[float] = []
    done = threading.Event()

    def repeat() -> None:
        while not done.wait(PAUSE_SECONDS):
            began = time.perf_counter()
            request()
            waits.append((time.perf_counter() - began) * 1000)

    with ThreadPoolExecutor(1) as pool:
        repeating = pool.submit(repeat)
        try:
            yield waits
        finally:
            done.set()
        repeating.result()


def _by_our_cli(source: Server, giver: str, taker: str, slots: int) -> None:
    run_cli(*OUR_CLI, "reshard", "--from", giver, "--to", taker, "--slots", str(slots), "--yes", source.address)


def _by_redis_cli(source: Server, giver: str, taker: str, slots: int) -> None:
    done = redis_cli(
        source.port,
        "--cluster", "reshard", source.address, "--cluster-from", giver, "--cluster-to", taker,
        "--cluster-slots", str(slots), "--cluster-yes",
        timeout=TIMEOUT_SECONDS,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
