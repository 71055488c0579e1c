"""The time without writes after the master's machine is unplugged: durable shards, Redis with Sentinel, and etcd.

A machine is "unplugged" by making the bridge drop its packets, and the outage lasts until a client on another machine
can write again. To measure lost writes, a second client is unplugged along with the master and keeps writing to it.

Each server has a network namespace, so this needs root and `ip`. It also needs `etcd` on PATH: Debian's etcd-server,
or conda-forge's etcd. Units: seconds.
"""

from __future__ import annotations

import os
import random
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from typing import Final, NamedTuple

from benchmarks.support import report
from benchmarks.support.etcd_cluster import etcd_missing
from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.unplugged_servers import Servers, durable_shards, etcd, etcd_version, redis_with_sentinels
from tests.support.machine_clusters import Writer, wait_for_write
from tests.support.machines import Machine, Network, machines_missing

Setup = Callable[[Network], AbstractContextManager[Servers]]

OURS: Final[dict[str, Setup]] = {
    "three members": durable_shards,
    "five members": partial(durable_shards, members=5),
    "TLS": partial(durable_shards, has_tls=True),
    "two shards": partial(durable_shards, shards=2),
    "passed on": partial(durable_shards, way="passed on"),
    "Sentinel client": partial(durable_shards, way="Sentinel"),
}
OTHERS: Final[dict[str, Setup]] = {
    "Sentinel": redis_with_sentinels,
    "hasty Sentinel": partial(redis_with_sentinels, down_after_ms=1000),
    "etcd": etcd,
}
RUNS_MAX: Final = {"Sentinel": 3}
"""With its default, Sentinel waits for 30 seconds in each run."""
BESIDE: Final = {"three members": "Sentinel", "Sentinel client": "Sentinel"}
REST_SECONDS: Final = (1.0, 2.0)
"""The clients write for a random time first, so that the fault is not aligned with the servers' timers."""


class Run(NamedTuple):
    """The result of unplugging one master."""

    seconds: float
    acknowledged: int
    lost: int
    load: float


def missing() -> str | None:
    """Return the reason why this measurement cannot run, or None if it can."""
    return etcd_missing() or machines_missing()


def measure(repetitions: int, progress: Progress) -> Section:
    """Unplug the master of each setup `repetitions` times. The setups run concurrently, since all mostly wait."""

    def run_all(setups: dict[str, Setup]) -> dict[str, list[Run]]:
        return {
            name: runs(setup, min(repetitions, RUNS_MAX.get(name, repetitions)), partial(_tell, progress, name))
            for name, setup in setups.items()
        }

    with ThreadPoolExecutor(2) as pool:
        ours, others = pool.map(run_all, (OURS, OTHERS))
    rows = [_row(name, found, others.get(BESIDE.get(name, ""))) for name, found in ours.items()]
    rows.append(_row("beside a hasty Sentinel", ours["three members"], others["hasty Sentinel"]))
    rows.append(_row("beside etcd", ours["three members"], others["etcd"], etcd=etcd_version()))
    load = statistics.median(run.load for found in ours.values() for run in found)
    build = report.our_node()["build"].replace("plain", "Python")
    return Section(
        command=f"{repetitions} runs, {build} build, load {load:.0f}",
        unit="s",
        rows=rows,
        remark=(
            "A network namespace for each server, and one for the clients. From the unplugging to the reply to the "
            "first later write. The master returns before the next run. Redis: a master and two replicas, each with a "
            f"Sentinel of quorum 2; at most {RUNS_MAX['Sentinel']} runs with the default down-after-milliseconds, and "
            "the hasty Sentinel uses 1000 ms. etcd: three members."
        ),
    )


def _tell(progress: Progress, name: str, run: Run) -> None:
    progress(f"{name}: {run.seconds:.2f} s, {run.lost} of {run.acknowledged} writes lost")


def _row(name: str, ours: list[Run], others: list[Run] | None, **notes: str) -> Row:
    sides = [ours, others] if others else [ours]
    notes |= {
        "longest s": " / ".join(f"{max(run.seconds for run in side):.2f}" for side in sides),
        "acknowledged": " / ".join(f"{sum(run.acknowledged for run in side):,}" for side in sides),
        "lost": " / ".join(f"{sum(run.lost for run in side):,}" for side in sides),
    }
    return Row(name, [run.seconds for run in ours], [run.seconds for run in others] if others else None, notes)


def runs(setup: Setup, count: int, tell: Callable[[Run], None]) -> list[Run]:
    """Start the servers of a setup, and unplug their master `count` times."""
    found = []
    with Network() as network, setup(network) as servers:
        outside = network.add_machine()
        for _ in range(count):
            found.append(_unplug(network, outside, servers))
            tell(found[-1])
    return found


def _unplug(network: Network, outside: Machine, servers: Servers) -> Run:
    scene = servers.settle()
    with ExitStack() as stack:
        beside = stack.enter_context(Writer(scene.master, scene.beside_master))
        ways = [[stack.enter_context(Writer(outside, client)) for client in way] for way in scene.ways]
        wait_for_write([beside], 0)
        time.sleep(random.uniform(*REST_SECONDS))
        began = time.monotonic()
        network.unplug(scene.master)
        unplugged = time.monotonic()
        try:
            served = max(wait_for_write(way, unplugged) for way in ways)
        finally:
            network.plug(scene.master)
    servers.settle()
    kept = servers.numbers()
    writers = [beside, *(writer for way in ways for writer in way)]
    acknowledged = sum(len(writer.acknowledged) for writer in writers)
    return Run(served - began, acknowledged, sum(writer.lost(kept) for writer in writers), os.getloadavg()[0])
