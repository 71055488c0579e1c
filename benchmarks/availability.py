"""Duration of a cluster failover for a client: the time without writes after a master exits or stops responding."""

from __future__ import annotations

import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from benchmarks.figures import Progress, Row, Section
from tests.support.clusters import ClusterFixture, key_slot, slot_ranges
from tests.support.servers import Kind, Server
from tests.support.waiting import eventually
from tests.support.writers import ContinuousWriter

NODE_TIMEOUT_MS: Final = 15_000
"""The default of both servers. Test clusters use a shorter one."""
SIGNALS: Final = (signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP)
"""After SIGSTOP, the master answers nothing, and no connection is closed or refused."""
FAILOVER_SECONDS: Final = 60.0
MASTERS: Final = 3
PING_SECONDS: Final = 1.0
"""Each node pings a random one this often. The master is killed at a random moment in between."""
KINDS: tuple[Kind, Kind] = ("ours", "real")


def measure(repetitions: int, progress: Progress) -> Section:
    """Signal a master of a new cluster, `repetitions` times for each kind and signal."""
    return Section(
        command="a client that writes all the time, default timeouts",
        unit="s",
        rows=[_row(ending, repetitions, progress) for ending in SIGNALS],
        remark=(
            "Three masters, one replica each; a writer on the killed master's slots that follows redirections. The "
            "longest time without an acknowledged write. The writer waits one second for a reply, then asks another "
            f"node. {repetitions} clusters of each kind for each signal. Clusters that wait for the node timeout run "
            "at the same time."
        ),
    )


def _row(ending: signal.Signals, repetitions: int, progress: Progress) -> Row:
    outages: dict[Kind, list[float]] = {}
    for kind in KINDS:
        waits_for_timeout = kind == "real" or ending is signal.SIGSTOP
        with ThreadPoolExecutor(repetitions if waits_for_timeout else 1) as pool:
            outages[kind] = list(pool.map(outage, [kind] * repetitions, [ending] * repetitions))
        progress(f"{ending.name}, {kind}: " + ", ".join(f"{seconds:.2f} s" for seconds in outages[kind]))
    return Row(ending.name, outages["ours"], outages["real"])


def outage(kind: Kind, ending: signal.Signals) -> float:
    """Return the seconds between the last write acknowledged by the old master and the first by the new one."""
    cluster = ClusterFixture(MASTERS, 1, kind, create="none", cluster_node_timeout=NODE_TIMEOUT_MS)
    write_nodes_conf(cluster.nodes)
    with cluster:
        cluster.wait_ok()
        cluster.wait_in_sync()
        victim, *others = cluster.nodes
        first, last = slot_ranges(MASTERS)[0]
        keys = [key for key in map(str, range(300)) if first <= key_slot(key.encode()) <= last]
        with ContinuousWriter([node.port for node in others], keys, key_slot, timeout=1.0, pause=0.001) as writer:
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
