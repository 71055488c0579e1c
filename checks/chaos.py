"""Clusters under faults: what clients notice while masters are killed, stopped and cut off, one after the other.

    python -m checks.chaos --minutes 10        ten minutes for each kind of cluster

Clients increment counters all the time. An acknowledged increment is lost if the counter later has a smaller value than
a client has seen. An increment without an answer can hide a lost one. Units: seconds.
"""

from __future__ import annotations

import argparse
import itertools
import random
import statistics
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import attrs

from benchmarks.figures import Progress, Row, Section
from benchmarks.report import table
from tests.support.clusters import NOT_YET, ClusterFixture, key_slot, slot_ranges
from tests.support.cuttable_links import CuttableLinks
from tests.support.real_servers import real_redis_missing
from tests.support.servers import Kind, Server
from tests.support.waiting import eventually
from tests.support.wire import ReplyError
from tests.support.writers import RETRY_PAUSE, RedirectingClient

MASTERS: Final = 3
NODE_TIMEOUT_MS: Final = 2000
FAULT_SECONDS: Final = 5.0
"""The duration of each fault. A failover takes less."""
REPLY_SECONDS: Final = 0.5
"""The longest wait of a client for an answer."""
PAUSE_SECONDS: Final = 0.002
COUNTERS: Final = 20
"""The number of counters in each shard."""
HEAL_SECONDS: Final = 300.0

CLUSTERS: Final[Mapping[str, Sequence[Kind]]] = {
    "ours": ["ours"] * 6,
    "real": ["real"] * 6,
    "mixed": ["ours", "real", "ours", "real", "ours", "real"],  # Each shard has a node of both kinds.
}


class Incrementer:
    """A client in a thread, which increments the counters of one shard in turn."""

    def __init__(self, ports: Sequence[int], keys: Sequence[str], *, pause: float = PAUSE_SECONDS) -> None:
        self.acknowledged = 0
        self.lost = 0
        self.longest_gap = 0.0
        """The longest time between two acknowledged increments. The caller may set it to 0."""
        self._ports = list(ports)
        self._keys = [(key, key_slot(key.encode())) for key in keys]
        self._pause = pause
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="incrementer", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        self._thread.join()

    def wait_for_all_counters(self) -> None:
        """Wait until each counter was incremented again, so that every loss shows."""
        goal = self.acknowledged + 2 * len(self._keys)
        eventually(lambda: self.acknowledged >= goal, HEAL_SECONDS, message="increments of all counters")

    def _run(self) -> None:
        client = RedirectingClient(self._ports, timeout=REPLY_SECONDS)
        seen: dict[str, int] = defaultdict(int)
        last = time.monotonic()
        for key, slot in itertools.cycle(self._keys):
            while not self._stop.is_set():
                try:
                    value = client.call(key, "INCR", key, slot=slot)
                    break
                except (OSError, ReplyError):
                    client.try_another_seed()
                    time.sleep(RETRY_PAUSE)
            else:
                client.close()
                return
            self.lost += max(0, seen[key] + 1 - value)
            seen[key] = value
            self.acknowledged += 1
            now = time.monotonic()
            self.longest_gap = max(self.longest_gap, now - last)
            last = now
            self._stop.wait(self._pause)


# Faults: each function begins one, and returns what ends it -------------------------------------------------------


def _kill(master: Server, _links: CuttableLinks) -> Callable[[], object]:
    master.kill9()
    return master.restart


def _stop(master: Server, _links: CuttableLinks) -> Callable[[], object]:
    master.pause()
    return master.resume


def _cut_off(master: Server, links: CuttableLinks) -> Callable[[], object]:
    links.isolate(master)
    return links.repair


FAULTS: Final = {"kill -9": _kill, "SIGSTOP": _stop, "partition from the other nodes": _cut_off}


# Runs ---------------------------------------------------------------------------------------------------------------


@attrs.define
class Result:
    """The results for one kind of cluster, by the name of the fault."""

    outages: dict[str, list[float]] = attrs.field(factory=lambda: defaultdict(list))
    lost: dict[str, int] = attrs.field(factory=lambda: defaultdict(int))
    acknowledged: int = 0


def run(kinds: Sequence[Kind], seconds: float, progress: Progress) -> Result:
    """Inject one fault after the other for a time, and each kind of fault at least once."""
    rng, result = random.Random(1), Result()
    cluster = ClusterFixture(
        MASTERS, len(kinds) // MASTERS - 1, kinds, cluster_node_timeout=NODE_TIMEOUT_MS, appendonly="yes"
    )
    with CuttableLinks(cluster.nodes) as links, cluster:
        ports = [node.port for node in cluster.nodes]
        ranges = slot_ranges(MASTERS)
        clients = [Incrementer(ports, keys_in(first, last)) for first, last in ranges]
        end = time.monotonic() + seconds
        for number, name in enumerate(itertools.cycle(FAULTS)):
            if number >= len(FAULTS) and time.monotonic() >= end:
                break
            shard = rng.randrange(MASTERS)
            client = clients[shard]
            lost_before = sum(each.lost for each in clients)
            client.longest_gap = 0.0
            repair = FAULTS[name](cluster.master_of(ranges[shard][0]), links)
            time.sleep(FAULT_SECONDS)
            repair()
            cluster.wait_ok(HEAL_SECONDS)
            eventually(
                lambda: _has_replicas(cluster),
                HEAL_SECONDS,
                ignore=NOT_YET,
                message="replicas in sync",
            )
            for each in clients:
                each.wait_for_all_counters()
            result.outages[name].append(client.longest_gap)
            result.lost[name] += sum(each.lost for each in clients) - lost_before
            progress(f"{name}: {client.longest_gap:.2f} s without service, {result.lost[name]} increments lost so far")
        for client in clients:
            client.stop()
        result.acknowledged = sum(client.acknowledged for client in clients)
    return result


def _has_replicas(cluster: ClusterFixture) -> bool:
    """Return whether each replica receives its master's stream."""
    return all(node.info("replication").get("master_link_status", "up") == "up" for node in cluster.nodes)


def keys_in(first: int, last: int) -> list[str]:
    """Return the names of counters in a range of slots."""
    names = (f"counter:{number}" for number in itertools.count())
    return list(itertools.islice((name for name in names if first <= key_slot(name.encode()) <= last), COUNTERS))


def measure(minutes: float, progress: Progress) -> Section:
    """Run each kind of cluster for ``minutes``."""
    results = {}
    for name, kinds in CLUSTERS.items():
        results[name] = run(kinds, minutes * 60, lambda text, name=name: progress(f"{name}: {text}"))  # type: ignore[misc]
    ours, real, mixed = results.values()
    rows = [
        Row(
            fault,
            ours.outages[fault],
            real.outages[fault],
            {
                "mixed shards": f"{statistics.median(mixed.outages[fault]):.2f} s",
                "increments lost: ours / redis-server / mixed": " / ".join(
                    f"{result.lost[fault]:,}" for result in results.values()
                ),
            },
        )
        for fault in FAULTS
    ]
    acknowledged = " / ".join(f"{result.acknowledged:,}" for result in results.values())
    return Section(
        unit="s",
        rows=rows,
        command=f"three masters, one replica each, cluster-node-timeout {NODE_TIMEOUT_MS}, appendonly yes; one master "
        f"after the other fails for {FAULT_SECONDS:.0f} s",
        remark=f"{minutes:g} minutes for each kind of cluster: our nodes, redis-server, and mixed shards. "
        f"Clients increment counters, and can still reach a partitioned master. Acknowledged increments, in this "
        f"order: {acknowledged}.",
    )


def main(arguments: list[str]) -> int:
    """Print the table. Return 1 if redis-server is missing."""
    parser = argparse.ArgumentParser(prog="python -m checks.chaos", description="Clusters under faults.")
    parser.add_argument("--minutes", type=float, default=10, help="the time for each kind of cluster (default: 10)")
    options = parser.parse_args(arguments)
    if reason := real_redis_missing():
        print(f"chaos compares with redis-server: {reason}", file=sys.stderr)
        return 1
    section = measure(options.minutes, lambda text: print(text, file=sys.stderr, flush=True))
    print(
        f"\nTime without service while masters fail\n\n{section.command}\n{section.remark}\n", *table(section), sep="\n"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
