"""CPU time of CLUSTER SETSLOT, in the sequence that ``redis-cli --cluster reshard`` sends for each slot."""

from __future__ import annotations

import time
from collections import defaultdict
from contextlib import ExitStack

from benchmarks.support.figures import Progress, Row, Section, medians
from benchmarks.support.turns import cpu_ns
from tests.support.clusters import ClusterFixture
from tests.support.servers import Kind

SLOTS = 2000
REQUESTS_PER_SLOT = 5
_KINDS: tuple[Kind, ...] = ("ours", "real")


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Move empty slots from one of three masters to another."""
    slots = max(int(SLOTS * scale), 10)
    cpu_us: dict[Kind, list[float]] = defaultdict(list)
    wait_us: dict[Kind, list[float]] = defaultdict(list)
    for _ in range(repetitions):
        for kind in _KINDS:
            with ClusterFixture(masters=3, kind=kind) as cluster:
                spent_ns, wait_ns = _move(cluster.prevent_failovers(), slots)
            cpu_us[kind].append(spent_ns / 1000 / slots / REQUESTS_PER_SLOT)
            wait_us[kind].append(wait_ns / 1000 / slots / REQUESTS_PER_SLOT)
            progress(f"{kind} {cpu_us[kind][-1]:.0f} µs of CPU time, reply after {wait_us[kind][-1]:.0f} µs")
    notes = {"µs until the reply": medians(wait_us["ours"], wait_us["real"])}
    return Section(
        command="`CLUSTER SETSLOT`, CPU time of all nodes per request",
        unit="µs",
        rows=[Row(f"{slots:,} empty slots", cpu_us["ours"], cpu_us["real"], notes)],
        remark=(
            "Three masters without replicas. For each slot, the client sends `IMPORTING`, `MIGRATING`, and `NODE` to "
            "every master. The time includes saving `nodes.conf` and the messages on the bus."
        ),
    )


def _move(cluster: ClusterFixture, slots: int) -> tuple[int, int]:
    """Move the first slots to the second master. Return the CPU time and the elapsed time in nanoseconds."""
    source_id, target_id = map(cluster.node_id, cluster.nodes[:2])
    with ExitStack() as stack:
        source, target, other = (stack.enter_context(node.raw(timeout=60)) for node in cluster.nodes)
        before_ns, began_ns = sum(map(cpu_ns, cluster.nodes)), time.perf_counter_ns()
        for slot in range(slots):
            target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source_id)
            source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target_id)
            for master in (target, source, other):
                master.call("CLUSTER", "SETSLOT", slot, "NODE", target_id)
        return sum(map(cpu_ns, cluster.nodes)) - before_ns, time.perf_counter_ns() - began_ns
