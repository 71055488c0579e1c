"""Replication lag, lost writes and write pauses while 50 clients write to one shard as fast as they can."""

from __future__ import annotations

import contextlib
import itertools
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from benchmarks.availability import FAILOVER_SECONDS, MASTERS, NODE_TIMEOUT_MS, write_nodes_conf
from benchmarks.support.figures import Progress, Row, Section
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.servers import Kind, Server
from tests.support.waiting import eventually
from tests.support.writers import ContinuousWriter

KINDS: Final[tuple[Kind, Kind]] = ("ours", "valkey-9.1")
UNITS: Final = {
    "writes": "/s",
    "lag": "MB",
    "full syncs": "syncs",
    "pause, CLUSTER FAILOVER": "s",
    "lost, CLUSTER FAILOVER": "writes",
    "pause, SIGKILL": "s",
    "lost, SIGKILL": "writes",
}
TAG: Final = "{b}"
"""A hash tag of the first shard."""
COUNTER: Final = f"{TAG}counter"
STEADY_S: Final = 4.0
SAMPLE_S: Final = 0.1
COUNTER_PAUSE_S: Final = 0.002
WRITES_AROUND_EVENT: Final = 100

Replies = list[tuple[float, int]]
"""The time and the value of each reply to INCR."""


def measure(repetitions: int, progress: Progress) -> Section:
    """Run all events on ``repetitions`` new clusters of each kind."""
    samples: dict[tuple[Kind, str], list[float]] = defaultdict(list)
    for _, kind in itertools.product(range(repetitions), KINDS):
        figures = _run(kind)
        progress(f"{kind}: " + "; ".join(f"{name} {value:g}" for name, value in figures.items()))
        for name, value in figures.items():
            samples[kind, name].append(value)
    rows = []
    for name, unit in UNITS.items():
        ours, peers = (samples[kind, name] for kind in KINDS)
        rows.append(Row(name, ours, peers, {"highest": f"{max(ours):g} / {max(peers):g}"}, unit))
    return Section(
        command="`redis-benchmark -c 50 -P 16` sets 1 kB values in one shard; another client sends `INCR` every 2 ms",
        unit="",
        rows=rows,
        remark=(
            f"Three masters, one replica each, default timeouts, `failover-behavior hashslot`. "
            f"The lag is the highest within {STEADY_S:g} s. Pauses and lost writes are those of the client that sends "
            "INCR. The load ends when its master loses the role."
        ),
    )


def _run(kind: Kind) -> dict[str, float]:
    """Measure a steady load, then a manual failover, then a crash of the new master."""
    cluster = ClusterFixture(
        MASTERS, 1, kind, create="none", failover_behavior="hashslot", cluster_node_timeout=NODE_TIMEOUT_MS
    )
    write_nodes_conf(cluster.nodes)
    with cluster:
        cluster.wait_ok()
        cluster.wait_in_sync()
        first, second = cluster.nodes[0], cluster.nodes[MASTERS]
        with _load(first):
            figures = _steady(first, second)
            with _counting(cluster) as manual:
                second.call("CLUSTER", "FAILOVER")
                eventually(lambda: cluster.is_master(second), FAILOVER_SECONDS)
        cluster.wait_agreement()
        cluster.wait_in_sync()
        with _load(second), _counting(cluster) as crash:
            second.kill9()
    for event, replies in (("CLUSTER FAILOVER", manual), ("SIGKILL", crash)):
        figures[f"pause, {event}"], figures[f"lost, {event}"] = pause_and_loss(replies)
    return figures


def pause_and_loss(replies: Replies) -> tuple[float, int]:
    """Return the longest time between two replies, and the number of acknowledged increments that were undone."""
    pairs = list(itertools.pairwise(replies))
    return max(b[0] - a[0] for a, b in pairs), sum(max(a[1] + 1 - b[1], 0) for a, b in pairs)


def _steady(master: Server, replica: Server) -> dict[str, float]:
    before, began, lag_bytes = master.info("stats"), time.monotonic(), 0
    while time.monotonic() - began < STEADY_S:
        time.sleep(SAMPLE_S)
        written, applied = (int(node.info("replication")["master_repl_offset"]) for node in (master, replica))
        lag_bytes = max(lag_bytes, written - applied)
    after = master.info("stats")
    commands, syncs = (int(after[name]) - int(before[name]) for name in ("total_commands_processed", "sync_full"))
    return {"writes": commands / (time.monotonic() - began), "lag": lag_bytes / 1e6, "full syncs": syncs}


@contextlib.contextmanager
def _load(master: Server) -> Iterator[None]:
    options = f"-p {master.port} -c 50 -P 16 -n 100000000 -r 100000".split()
    command = ["redis-benchmark", *options, "SET", f"{TAG}__rand_int__", "x" * 1000]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            eventually(lambda: int(master.info("clients")["connected_clients"]) > 50, message="the load's clients")
            yield
        finally:
            process.terminate()


@contextlib.contextmanager
def _counting(cluster: ClusterFixture) -> Iterator[Replies]:
    """Increment a counter from some writes before the block until some writes after it."""
    with _Counter(cluster) as counter:
        counter.wait_for_writes(WRITES_AROUND_EVENT, FAILOVER_SECONDS)
        yield counter.replies
        counter.wait_for_writes(WRITES_AROUND_EVENT, FAILOVER_SECONDS)


class _Counter(ContinuousWriter):
    """A writer that sends INCR, whose replies show how many writes a failover has undone."""

    retry_pause = COUNTER_PAUSE_S

    def __init__(self, cluster: ClusterFixture) -> None:
        super().__init__((node.port for node in cluster.nodes), [COUNTER], key_slot, pause=COUNTER_PAUSE_S)
        self.replies: Replies = []

    def _write(self, key: str, _value: str, slot: int) -> None:
        count = self._client.call(key, "INCR", key, slot=slot)
        self.replies.append((time.monotonic(), count))
