"""Costs that appear in deployments rather than on a bare node, beside Valkey.

The scenarios are a web application's requests on a shard with production settings, a reconnect storm, BullMQ jobs, and
the peak memory of a snapshot under writes. BullMQ needs npm and Node.js, and is left out without them.
"""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import random
import resource
import shutil
import signal
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, Final
from unittest import mock

from benchmarks.everyday import cpu_ns, encode_runs, exchange, join_runs
from benchmarks.figures import DIRECTORY, Progress, Row, Section
from benchmarks.memory_watch import children, status_bytes
from benchmarks.throughput import own_all_slots
from tests.support.certificates import shared_certificates
from tests.support.processes import BUILD_VARIABLE
from tests.support.servers import Kind, Server, make_server
from tests.support.waiting import eventually
from tests.support.wire import RawConnection

KINDS: Final[tuple[Kind, Kind]] = ("ours", "valkey-9.1")
PIP_BUILD_VARIABLE: Final = "HASHSLOT_PIP_PACKAGE"
"""Names the directory with the build that pip compiles, if the other measurements run that of the wheels."""
CONNECTIONS: Final = 20
USERS: Final = 10_000
STORM_CLIENTS: Final = 3000
STORM_WAVE: Final = 50
JOBS: Final = 2000
BULLMQ: Final = ("bullmq@6.9.0", "ioredis@6.2.0")
SAVED_KEYS: Final = {200: 300_000, 3000: 30_000}
"""The number of keys in the snapshot for each value size."""
CHANGED_PERCENTS: Final = (1, 25)
TIMEOUT_S: Final = 300

PRODUCTION: Final = {
    "appendonly": "yes",
    "auto_aof_rewrite_percentage": 0,
    "user": "app on >secret ~page:* ~session:* ~{user*}:* ~*:ranking ~queue:* %R~config:* +@all -@dangerous",
    "maxmemory": "4gb",
    "maxmemory_policy": "allkeys-lru",
    "maxmemory_clients": "5%",
    "notify_keyspace_events": "KEA",
    "latency_monitor_threshold": 100,
}
RATE_LIMITER: Final = b"""
local time = redis.call('TIME')
local now = time[1] + time[2] / 1e6
local bucket = redis.call('HMGET', KEYS[1], 'tokens', 'updated')
local tokens = math.min(100, (tonumber(bucket[1]) or 100) + (now - (tonumber(bucket[2]) or now)) * ARGV[1]) - 1
redis.call('HSET', KEYS[1], 'tokens', tokens, 'updated', now)
redis.call('EXPIRE', KEYS[1], 60)
return {tokens >= 0 and 1 or 0, tostring(tokens)}
"""
_FIELDS: Final = " ".join(f"field{number} {'v' * 16}" for number in range(8))
WEB_DATA: Final = f"SET page:# {'p' * 200} EX 3600; HSET session:# {_FIELDS}; ZADD daily:ranking # user#"
PAGE_VIEW: Final = (
    f"GET page:#; GET page:1%; SET page:# {'q' * 200} EX 3600; HGETALL session:#; HSET session:# seen #;"
    "EXPIRE session:# 3600; MGET {user#}:a {user#}:b {user#}:c {user#}:d {user#}:e; ZINCRBY daily:ranking 1 user#;"
    f"LPUSH queue:mail {'m' * 100}; RPOP queue:mail;"
    f"EVALSHA {hashlib.sha1(RATE_LIMITER).hexdigest()} 1 {{user#}}:rate 10"
)
"""One pipeline, in the notation of everyday_cases.py."""

Figures = Iterator[tuple[str, str, float]]
"""The name, the unit and the value of each sample."""


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run each scenario ``repetitions`` times, alternating between the two servers."""
    samples: dict[tuple[str, str], dict[Kind, list[float]]] = defaultdict(lambda: defaultdict(list))
    with contextlib.ExitStack() as stack:
        scenarios: list[Callable[[Kind], Figures]] = [partial(_reconnect_storm, int(STORM_CLIENTS * scale))]
        for name, is_production in (("replica only", False), ("production", True)):
            shards = {kind: _WebShard(stack, kind, int(USERS * scale), is_production) for kind in KINDS}
            scenarios.append(partial(_page_views, name, shards))
        others: dict[str, _WebShard] = {}
        for build, directory in _other_builds().items():
            with mock.patch.dict(os.environ, {BUILD_VARIABLE: directory}):
                others[build] = _WebShard(stack, "ours", int(USERS * scale), is_production=True)
        scenarios.append(partial(_page_views_of_builds, others, shards[KINDS[1]]))
        if shutil.which("npm"):
            modules = _install_bullmq(stack.enter_context(tempfile.TemporaryDirectory()))
            scenarios.append(partial(_bullmq, modules, int(JOBS * scale)))
        else:
            progress("BullMQ is not measured: npm is missing")
        scenarios *= repetitions
        # Memory does not depend on timing, so one repetition is enough.
        scenarios += [partial(_snapshot_memory, size, int(keys * scale)) for size, keys in SAVED_KEYS.items()]
        for scenario, kind in itertools.product(scenarios, KINDS):
            for name, unit, value in scenario(kind):
                progress(f"{kind}, {name}: {value:.2f} {unit}")
                samples[name, unit][kind].append(round(value, 3))
    return Section(
        command=f"the scenarios of `production.py`; web requests are pipelines of 11 on {CONNECTIONS} connections",
        unit="µs",
        rows=[Row(name, found[KINDS[0]], found[KINDS[1]], unit=unit) for (name, unit), found in samples.items()],
        remark=(
            "All times are the server's CPU time. The replica's is divided by the master's requests, including reads. "
            f"BullMQ runs on a bare node, with {' and '.join(BULLMQ)}. The snapshot's child is stopped while random "
            "keys are overwritten, so that the same writes fall into each server's save."
        ),
    )


def _send_all(connections: list[RawConnection], text: str, numbers: Iterable[int]) -> None:
    for batch in join_runs(encode_runs(text, numbers), 300):
        exchange(connections, [batch])


class _WebShard:
    """A master with all slots, its replica, and the connections of a web application."""

    def __init__(self, stack: contextlib.ExitStack, kind: Kind, users: int, is_production: bool) -> None:
        options: dict[str, Any] = {**PRODUCTION, "tls": shared_certificates()} if is_production else {}
        self.nodes = master, replica = [
            stack.enter_context(make_server(kind, cluster=True, cluster_node_timeout=15_000, **options))
            for _ in range(2)
        ]
        master.call("CLUSTER", "MEET", "127.0.0.1", replica.port)
        own_all_slots(master)
        master_id = master.call("CLUSTER", "MYID")
        eventually(lambda: master_id in replica.call("CLUSTER", "NODES"))
        replica.call("CLUSTER", "REPLICATE", master_id)
        eventually(lambda: replica.info("replication")["master_link_status"] == "up")
        eventually(lambda: replica.info("persistence")["aof_rewrite_in_progress"] == "0")
        master.call("SCRIPT", "LOAD", RATE_LIMITER)
        self.connections = [stack.enter_context(master.raw()) for _ in range(CONNECTIONS)]
        if is_production:
            stack.enter_context(master.raw()).call("PSUBSCRIBE", "__keyevent@*__:expired")
            for connection in self.connections:
                connection.call("AUTH", "app", "secret")
        _send_all(self.connections, WEB_DATA, range(users))
        self.views = encode_runs(PAGE_VIEW, random.Random(1).choices(range(users), k=users))

    def wait_for_replica(self) -> None:
        """Wait until the replica has applied all writes."""
        self.connections[0].call("SET", "page:last", 1)
        assert self.connections[0].call("WAIT", 1, 0) == 1


def _page_views(name: str, shards: dict[Kind, _WebShard], kind: Kind) -> Figures:
    shard = shards[kind]
    shard.wait_for_replica()
    before = list(map(cpu_ns, shard.nodes))
    starts = range(0, len(shard.views), CONNECTIONS)
    requests = sum(exchange(shard.connections, shard.views[start : start + CONNECTIONS]) for start in starts)
    shard.wait_for_replica()
    for role, node, before_ns in zip(("master", "replica"), shard.nodes, before, strict=True):
        yield f"{name}, {role}", "µs", (cpu_ns(node) - before_ns) / 1000 / requests


def _other_builds() -> dict[str, str]:
    """Return the directories of the builds that a user gets without a wheel."""
    directories = {"pip's build": os.environ.get(PIP_BUILD_VARIABLE), "Python build": str(DIRECTORY.parent)}
    return {build: directory for build, directory in directories.items() if directory}


def _page_views_of_builds(builds: dict[str, _WebShard], peer: _WebShard, kind: Kind) -> Figures:
    for build, shard in builds.items():
        yield from _page_views(f"production, {build}", {KINDS[0]: shard, KINDS[1]: peer}, kind)


def _reconnect_storm(clients: int, kind: Kind) -> Figures:
    """Connect as ioredis does, with INFO as the readiness check. Every other client then waits for a job."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(2 * clients, hard)), hard))
    with make_server(kind) as server, contextlib.ExitStack() as stack:
        before_ns = cpu_ns(server)
        for _ in range(clients // STORM_WAVE):
            wave = [stack.enter_context(server.raw()) for _ in range(STORM_WAVE)]
            exchange(wave, encode_runs("INFO", range(STORM_WAVE)))
            for connection in wave[::2]:
                connection.send("BZPOPMIN", "jobs", 0)
        yield "reconnect storm", "ms", (cpu_ns(server) - before_ns) / 1e6


def _install_bullmq(directory: str) -> str:
    """Install the packages into a directory, and return their NODE_PATH."""
    options = ["--prefix", directory, "--loglevel=error", "--ignore-scripts", "--no-audit", "--no-fund"]
    subprocess.run(["npm", "install", *options, *BULLMQ], check=True, stdout=subprocess.DEVNULL, timeout=TIMEOUT_S)
    return os.path.join(directory, "node_modules")


def _bullmq(modules: str, jobs: int, kind: Kind) -> Figures:
    with make_server(kind) as server:
        for count in (20, jobs):  # The first run loads the scripts.
            before_ns = cpu_ns(server)
            command = ["node", str(DIRECTORY / "bullmq_jobs.js"), str(server.port), str(count)]
            subprocess.run(command, env={**os.environ, "NODE_PATH": modules}, check=True, timeout=TIMEOUT_S)
        yield "BullMQ job", "µs", (cpu_ns(server) - before_ns) / 1000 / jobs


def _snapshot_memory(value_bytes: int, keys: int, kind: Kind) -> Figures:
    """Yield the memory of a cache and its child beyond that of the empty process, as a multiple of ``used_memory``."""
    write = f"SET page:# #{'p' * (value_bytes - 5)} EX 3600"  # Equal values could share their memory.
    with make_server(kind, maxmemory="4gb", maxmemory_policy="allkeys-lru") as server, server.raw() as connection:
        empty_bytes = status_bytes(server.pid, "RssAnon")
        _send_all([connection], write, range(keys))
        for percent in CHANGED_PERCENTS:
            with _stopped_save(server):
                _send_all([connection], write, random.Random(percent).sample(range(keys), keys * percent // 100))
            info = server.info()
            peak_bytes = status_bytes(server.pid, "RssAnon") - empty_bytes + int(info["rdb_last_cow_size"])
            yield f"BGSAVE, {value_bytes} bytes, {percent} %", "×", peak_bytes / int(info["used_memory"])


@contextlib.contextmanager
def _stopped_save(server: Server) -> Iterator[None]:
    """Run BGSAVE to its end, with the child stopped during the block."""
    server.call("BGSAVE")
    (child,) = children(server.pid)
    os.kill(child, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(child, signal.SIGCONT)
    eventually(lambda: server.info("persistence")["rdb_bgsave_in_progress"] == "0", TIMEOUT_S)
    assert server.info("persistence")["rdb_last_bgsave_status"] == "ok"
