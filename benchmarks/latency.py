"""The latency of requests at a fixed rate, beside Valkey: at rest, under load, and during the events of a cluster."""

from __future__ import annotations

import contextlib
import itertools
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from typing import Any, Final

from benchmarks.production import PEER, pips_build
from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.fixed_rate import POOL_SIZE, RATE, Lane, for_seconds, latencies, percentile
from benchmarks.support.turns import alternate, is_idle
from tests.support.certificates import shared_certificates
from tests.support.clusters import ClusterFixture, meet
from tests.support.durable import DurableCluster
from tests.support.replication import follow, in_sync
from tests.support.servers import Kind, Server, make_server
from tests.support.waiting import eventually
from tests.support.wire import encode

TURN_SECONDS: Final = 1.0
TURNS: Final = 6
KEYS: Final = 500_000
BATCH_CLIENTS: Final = 20
BATCH_PIPELINE: Final = 500
PERCENTILES: Final = {"median": 0.5, "p99.9": 0.999}
_LAST_MOVED_SLOT: Final = 8191
"""The requests use the slot of {a}, which stays."""
_POLL_SECONDS: Final = 0.05
_GET: Final = encode("GET", "{a}")
_SET: Final = encode("SET", "{a}", "v" * 100)
_SET_AND_WAIT: Final = _SET + encode("WAIT", 1, 0)

Turn = Callable[[], list[float]]
Case = Callable[[ExitStack, Kind, int], Turn]
"""A function that sets up servers of a kind with a number of keys, and returns a turn of measurements on them."""


def measure(scale: float, progress: Progress) -> Section:
    """Measure each case in alternating turns, and take the percentiles of all turns together."""
    rows, turns = [], max(int(TURNS * scale), 1)
    kinds: tuple[Kind, Kind] = ("ours", PEER)
    for name, case in CASES.items():
        with pips_build(), ExitStack() as stack:
            set_up = {kind: case(stack, kind, int(KEYS * scale)) for kind in kinds}
            found = alternate({kind: partial(_call, turn) for kind, turn in set_up.items()}, turns)
        ours, peers = ([*itertools.chain(*found[kind])] for kind in kinds)
        for title, share in PERCENTILES.items():
            our_ms, peer_ms = (round(percentile(samples, share), 3) for samples in (ours, peers))
            rows.append(Row(f"{name}, {title}", [our_ms], [peer_ms], {"requests": f"{len(ours)} / {len(peers)}"}))
        progress("; ".join(f"{row.name} {row.ours} / {row.real}" for row in rows[-2:]))
    return Section(
        command=(
            f"alternating turns of a second or one event; a pool of {POOL_SIZE} connections starts {RATE} requests a "
            f"second; {BATCH_CLIENTS} batch clients send pipelines of {BATCH_PIPELINE} `ZRANGE`s; a save, a full sync "
            f"and a migration work on {KEYS:,} keys; for a durable write, Valkey has `appendfsync always` and gets "
            "`WAIT 1`; the build that pip compiles"
        ),
        unit="ms",
        rows=rows,
        remark=f"{turns} turns for each server.",
    )


def _call(turn: Turn, _round: int) -> list[float]:
    return turn()


def _pool(stack: ExitStack, server: Server, request: bytes, replies: int = 1) -> list[Lane]:
    connections = [stack.enter_context(server.raw()) for _ in range(POOL_SIZE)]
    for connection in connections:
        connection.call("PING")  # Takes what TLS sends after its handshake.
    return [Lane(connection, request, replies) for connection in connections]


def _timed(lanes: list[Lane]) -> Turn:
    return lambda: latencies(lanes, for_seconds(TURN_SECONDS))


def _during(lanes: list[Lane], event: Callable[[], object]) -> Turn:
    def turn() -> list[float]:
        with ThreadPoolExecutor(1) as operator:
            outcome = operator.submit(event)
            found = latencies(lanes, outcome.done)
        outcome.result()
        return found

    return turn


def _shard(stack: ExitStack, kind: Kind, keys: int = 0, replicas: int = 1, **directives: Any) -> ClusterFixture:
    shard = stack.enter_context(ClusterFixture(1, replicas, kind, **directives)).prevent_failovers()
    if keys:
        fill = _benchmark(shard.nodes[0], "-t", "set", "-d", 100, "-P", 100, "-n", keys, "-r", 100 * keys)
        subprocess.run(fill, stdout=subprocess.DEVNULL, check=True)
        shard.wait_in_sync()
    return shard


def _benchmark(server: Server, *words: object) -> list[str]:
    return ["redis-benchmark", "-p", str(server.port), *(server.tls.options() if server.tls else ()), *map(str, words)]


def _at_rest(stack: ExitStack, kind: Kind, _keys: int, *, uses_tls: bool = False) -> Turn:
    master = _shard(stack, kind, tls=shared_certificates() if uses_tls else None).nodes[0]
    return _timed(_pool(stack, master, _GET))


def _wait(stack: ExitStack, kind: Kind, _keys: int) -> Turn:
    return _timed(_pool(stack, _shard(stack, kind).nodes[0], _SET_AND_WAIT, 2))


def _durable_write(stack: ExitStack, kind: Kind, _keys: int) -> Turn:
    if kind == "ours":
        return _timed(_pool(stack, stack.enter_context(DurableCluster()).nodes[0], _SET))
    master = _shard(stack, kind, replicas=2, appendonly="yes", appendfsync="always").nodes[0]
    return _timed(_pool(stack, master, _SET_AND_WAIT, 2))


def _blocking_pop(stack: ExitStack, kind: Kind, _keys: int) -> Turn:
    master, lanes = _shard(stack, kind).nodes[0], []
    for number in range(POOL_SIZE):
        producer, consumer = (stack.enter_context(master.raw()) for _ in range(2))
        pop = encode("BLPOP", f"jobs:{number}", 0)
        consumer.sendall(pop)
        lanes.append(Lane(producer, encode("RPUSH", f"jobs:{number}", "job"), listener=consumer, next_wait=pop))
    return _timed(lanes)


def _publish(stack: ExitStack, kind: Kind, _keys: int) -> Turn:
    (first, second), lanes = stack.enter_context(ClusterFixture(2, 0, kind)).prevent_failovers().nodes, []
    for number in range(POOL_SIZE):
        publisher, subscriber = stack.enter_context(first.raw()), stack.enter_context(second.raw())
        subscriber.call("SUBSCRIBE", f"news:{number}")
        lanes.append(Lane(publisher, encode("PUBLISH", f"news:{number}", "m" * 100), listener=subscriber))
    return _timed(lanes)


def _after_restart(stack: ExitStack, kind: Kind, _keys: int) -> Turn:
    """The pool connects as soon as the port opens, and the replica by itself."""
    master, replica = (stack.enter_context(make_server(kind, save="3600 1")) for _ in range(2))
    follow(replica, master)

    def turn() -> list[float]:
        master.restart(wait=False)
        with ExitStack() as opened:
            connect = partial(eventually, master.raw, interval=0.001, ignore=(OSError,))
            lanes = [Lane(opened.enter_context(connect()), _SET_AND_WAIT, 2) for _ in range(POOL_SIZE)]
            master.wait_ready()
            eventually(lambda: lanes[0].sender.call("SET", "{a}", 1) and lanes[0].sender.call("WAIT", 1, 100))
            return _timed(lanes)()

    return turn


def _after_failover(stack: ExitStack, kind: Kind, _keys: int) -> Turn:
    shard = _shard(stack, kind)
    pools = {node: _pool(stack, node, _SET_AND_WAIT, 2) for node in shard.nodes}

    def turn() -> list[float]:
        old, new = sorted(shard.nodes, key=shard.is_master, reverse=True)
        new.call("CLUSTER", "FAILOVER")
        eventually(lambda: shard.is_master(new) and not shard.is_master(old))
        in_sync(new, old)
        return _timed(pools[new])()

    return turn


@contextlib.contextmanager
def _batch_clients(server: Server) -> Iterator[None]:
    before = int(server.info("stats")["total_commands_processed"])
    command = _benchmark(server, "-c", BATCH_CLIENTS, "-P", BATCH_PIPELINE, "-n", 10**9, "-q", "ZRANGE", "rank", 0, 9)
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as clients:
        try:
            busy = before + BATCH_CLIENTS * BATCH_PIPELINE
            eventually(lambda: int(server.info("stats")["total_commands_processed"]) > busy)
            yield
        finally:
            clients.kill()


def _beside_batches(stack: ExitStack, kind: Kind, _keys: int, *, uses_tls: bool = False) -> Turn:
    master = _shard(stack, kind, tls=shared_certificates() if uses_tls else None).nodes[0]
    master.call("ZADD", "rank", *(word for number in range(200) for word in (number, f"m{number}")))
    return partial(_within, partial(_batch_clients, master), _timed(_pool(stack, master, _GET)))


def _within(load: Callable[[], AbstractContextManager[None]], turn: Turn) -> list[float]:
    with load():
        return turn()


def _during_save(stack: ExitStack, kind: Kind, keys: int) -> Turn:
    master = _shard(stack, kind, keys).nodes[0]

    def save() -> None:
        master.call("BGSAVE")
        eventually(lambda: master.info("persistence")["rdb_bgsave_in_progress"] == "0", interval=_POLL_SECONDS)

    return _during(_pool(stack, master, _SET), save)


def _during_full_sync(stack: ExitStack, kind: Kind, keys: int) -> Turn:
    master, replica = _shard(stack, kind, keys).nodes

    def sync() -> None:
        before = master.info("stats")["sync_full"]
        master.call("DEBUG", "CHANGE-REPL-ID")
        master.call("CLIENT", "KILL", "TYPE", "replica")
        eventually(lambda: master.info("stats")["sync_full"] != before, interval=_POLL_SECONDS)
        eventually(lambda: replica.info("replication")["master_link_status"] == "up", interval=_POLL_SECONDS)

    return _during(_pool(stack, master, _SET), sync)


def _during_migration(stack: ExitStack, kind: Kind, keys: int) -> Turn:
    """Half of the keys leave the node that gets the requests, and return."""
    master = _shard(stack, kind, keys, replicas=0).nodes[0]
    stays_master = {"cluster_node_timeout": 60_000, "cluster_allow_replica_migration": "no"}
    other = stack.enter_context(make_server(kind, cluster=True, **stays_master))
    meet(master, other)
    eventually(lambda: other.cluster_info()["cluster_state"] == "ok")

    def is_done(source: Server) -> bool:
        states = {job[job.index(b"state") + 1] for job in source.call("CLUSTER", "GETSLOTMIGRATIONS")}
        assert b"failed" not in states
        return states == {b"success"} and is_idle(source)

    def there_and_back() -> None:
        for source, target in ((master, other), (other, master)):
            slots = "SLOTSRANGE", 0, _LAST_MOVED_SLOT
            source.call("CLUSTER", "MIGRATESLOTS", *slots, "NODE", target.call("CLUSTER", "MYID"))
            eventually(partial(is_done, source), interval=_POLL_SECONDS, ignore=())

    return _during(_pool(stack, master, _SET), there_and_back)


CASES: Final[dict[str, Case]] = {
    "`GET` at rest": _at_rest,
    "`GET` at rest with TLS": partial(_at_rest, uses_tls=True),
    "`GET` beside batch clients": _beside_batches,
    "`GET` beside batch clients with TLS": partial(_beside_batches, uses_tls=True),
    "`SET` and `WAIT 1`": _wait,
    "`SET` and `WAIT 1` after a restart": _after_restart,
    "`SET` and `WAIT 1` after a failover": _after_failover,
    "`SET` in a durable shard": _durable_write,
    "`SET` during a save": _during_save,
    "`SET` during a full sync": _during_full_sync,
    "`SET` during a migration": _during_migration,
    "`RPUSH` until the reply to `BLPOP`": _blocking_pop,
    "`PUBLISH` until the message on another node": _publish,
}
