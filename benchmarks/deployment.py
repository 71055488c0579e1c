"""Costs that appear in deployments rather than on a bare node, beside Valkey.

The scenarios are a reconnect storm, BullMQ jobs, and the peak memory of a snapshot under writes. BullMQ needs npm and
Node.js, and is left out without them.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import random
import resource
import shutil
import signal
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from benchmarks.everyday import encode_runs, exchange, send_all
from benchmarks.support.figures import DIRECTORY, Progress, Row, Section
from benchmarks.support.memory_watch import children, status_bytes
from benchmarks.support.turns import cpu_ns
from tests.support.servers import Kind, Server, make_server
from tests.support.waiting import eventually

KINDS: Final[tuple[Kind, Kind]] = ("ours", "valkey-9.1")
STORM_CLIENTS: Final = 3000
STORM_WAVE: Final = 50
JOBS: Final = 2000
BULLMQ: Final = ("bullmq@6.9.0", "ioredis@6.2.0")
SAVED_KEYS: Final = {200: 300_000, 3000: 30_000}
"""The number of keys in the snapshot for each value size."""
CHANGED_PERCENTS: Final = (1, 25)
TIMEOUT_S: Final = 300

Figures = Iterator[tuple[str, str, float]]
"""The name, the unit and the value of each sample."""


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run each scenario ``repetitions`` times, alternating between the two servers."""
    samples: dict[tuple[str, str], dict[Kind, list[float]]] = defaultdict(lambda: defaultdict(list))
    with contextlib.ExitStack() as stack:
        scenarios: list[Callable[[Kind], Figures]] = [partial(_reconnect_storm, int(STORM_CLIENTS * scale))]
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
        command="the scenarios of `deployment.py`",
        unit="µs",
        rows=[Row(name, found[KINDS[0]], found[KINDS[1]], unit=unit) for (name, unit), found in samples.items()],
        remark=(
            "All times are the server's CPU time. "
            f"BullMQ runs on a bare node, with {' and '.join(BULLMQ)}. The snapshot's child is stopped while random "
            "keys are overwritten, so that the same writes fall into each server's save."
        ),
    )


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
            command = ["node", str(DIRECTORY / "support" / "bullmq_jobs.js"), str(server.port), str(count)]
            subprocess.run(command, env={**os.environ, "NODE_PATH": modules}, check=True, timeout=TIMEOUT_S)
        yield "BullMQ job", "µs", (cpu_ns(server) - before_ns) / 1000 / jobs


def _snapshot_memory(value_bytes: int, keys: int, kind: Kind) -> Figures:
    """Yield the memory of a cache and its child beyond that of the empty process, as a multiple of ``used_memory``."""
    write = f"SET page:# #{'p' * (value_bytes - 5)} EX 3600"  # Equal values could share their memory.
    with make_server(kind, maxmemory="4gb", maxmemory_policy="allkeys-lru") as server, server.raw() as connection:
        empty_bytes = status_bytes(server.pid, "RssAnon")
        send_all(connection, write, range(keys))
        for percent in CHANGED_PERCENTS:
            with _stopped_save(server):
                send_all(connection, write, random.Random(percent).sample(range(keys), keys * percent // 100))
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
