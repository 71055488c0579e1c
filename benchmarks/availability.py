"""Duration of a cluster failover for a client: the time without writes after a master exits or stops responding."""

from __future__ import annotations

import math
import random
import signal
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from benchmarks.support.figures import Progress, Row, Section
from tests.support.clusters import ClusterFixture, key_slot, slot_ranges
from tests.support.servers import Kind, Server
from tests.support.waiting import eventually
from tests.support.writers import ContinuousWriter

NODE_TIMEOUT_MS: Final = 15_000
"""The default of both servers. Test clusters use a shorter one."""
RUNS: Final[dict[signal.Signals, dict[Kind, int]]] = {
    signal.SIGKILL: {"ours": 25, "real": 21},
    signal.SIGTERM: {"ours": 3, "real": 3},
    signal.SIGSTOP: {"ours": 7, "real": 33},
}
"""The number of clusters for each signal. An outage depends on random timers, so a median needs many to repeat.

After SIGSTOP, the master answers nothing, and no connection is closed or refused.
"""
CLUSTERS_AT_ONCE: Final = 32
FAILOVER_SECONDS: Final = 60.0
MASTERS: Final = 3
PING_SECONDS: Final = 1.0
"""Each node pings a random one this often. The master is killed at a random moment in between."""


def measure(scale: float, progress: Progress) -> Section:
    """Signal a master of each of many new clusters."""
    runs = [(kind, ending) for ending in RUNS for kind, n in RUNS[ending].items() for _ in range(math.ceil(n * scale))]
    outages: dict[tuple[Kind, signal.Signals], list[float]] = defaultdict(list)

    def record(run: tuple[Kind, signal.Signals]) -> None:
        seconds = outage(*run)
        outages[run].append(seconds)
        progress(f"{run[1].name}, {run[0]}: {seconds:.2f} s")

    with ThreadPoolExecutor(CLUSTERS_AT_ONCE) as pool:
        list(pool.map(record, [run for run in runs if _waits_for_timeout(*run)]))
    for run in runs:
        if not _waits_for_timeout(*run):
            record(run)
    return Section(
        command="a client that writes all the time; default timeouts, `failover-behavior hashslot`",
        unit="s",
        rows=[Row(ending.name, outages["ours", ending], outages["real", ending]) for ending in RUNS],
        remark=(
            "Three masters, one replica each; a writer on the killed master's slots that follows redirections. The "
            "longest time without an acknowledged write. The writer waits one second for a reply, then asks another "
            "node. Clusters that wait for the node timeout run at the same time, and the others alone."
        ),
    )


def _waits_for_timeout(kind: Kind, ending: signal.Signals) -> bool:
    return kind == "real" or ending is signal.SIGSTOP


def outage(kind: Kind, ending: signal.Signals) -> float:
    """Return the seconds between the last write acknowledged by the old master and the first by the new one."""
    cluster = ClusterFixture(
        MASTERS, 1, kind, create="none", failover_behavior="hashslot", cluster_node_timeout=NODE_TIMEOUT_MS
    )
    write_nodes_conf(cluster.nodes)
    with cluster:
        cluster.wait_ok()
        cluster.wait_in_sync()
        victim, *others = cluster.nodes
        first, last = slot_ranges(MASTERS)[0]
        keys = [key for key in map(str, range(300)) if first <= key_slot(key.encode()) <= last]
        pause = 0.02 if _waits_for_timeout(kind, ending) else 0.001  # Many writers share this process.
        with ContinuousWriter([node.port for node in others], keys, key_slot, timeout=1.0, pause=pause) as writer:
            writer.wait_for_writes(100)
            time.sleep(random.uniform(0, PING_SECONDS))
            if ending is signal.SIGSTOP:
                victim.pause()
            else:
                victim.signal(ending)
                eventually(lambda: not victim.running)
            writer.wait_for_writes(100, FAILOVER_SECONDS)
            return writer.stop().longest_gap


def write_nodes_conf(nodes: list[Server]) -> None:
    """Write the nodes.conf of each node, so that the cluster is complete as soon as the nodes have started."""
    ids = [f"{random.getrandbits(160):040x}" for _ in nodes]
    for myself in nodes:
        lines = []
        for index, node in enumerate(nodes):
            shard = index % MASTERS
            first, last = slot_ranges(MASTERS)[shard]
            role, master, slots = ("master", "-", f" {first}-{last}") if index < MASTERS else ("slave", ids[shard], "")
            flags = f"myself,{role}" if node is myself else role
            address = f"127.0.0.1:{node.port}@{node.bus_port}"
            lines.append(f"{ids[index]} {address} {flags} {master} 0 0 {shard + 1} connected{slots}\n")
        lines.append(f"vars currentEpoch {MASTERS} lastVoteEpoch 0\n")
        (myself.directory / "nodes.conf").write_text("".join(lines))
