"""CPU time of PUBLISH in a cluster, on the node that sends a message and on a node that receives it."""

from __future__ import annotations

from collections import defaultdict
from contextlib import ExitStack
from typing import Final

from benchmarks.everyday import cpu_ns
from benchmarks.figures import Progress, Row, Section, ratio
from tests.support.clusters import ClusterFixture
from tests.support.servers import Kind
from tests.support.wire import encode

SIZES: Final = (3, 6)
PAYLOAD_BYTES: Final = (100, 1000)
PIPELINE: Final = 16
BATCHES: Final = 1000
_KINDS: Final[tuple[Kind, ...]] = ("ours", "real")


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Publish on one master. Each other master has a subscriber."""
    rows = []
    for size in SIZES:
        costs: dict[str, dict[Kind, list[float]]] = defaultdict(lambda: defaultdict(list))
        for kind in _KINDS:
            with ClusterFixture(masters=size, kind=kind) as cluster:
                cluster.prevent_failovers()
                for payload_bytes in PAYLOAD_BYTES * repetitions:
                    for side, cost_us in _costs_us(cluster, payload_bytes, int(BATCHES * scale)).items():
                        costs[f"{side}, {size} nodes, {payload_bytes} bytes"][kind].append(round(cost_us, 2))
        for name, found in costs.items():
            rows.append(Row(name, found["ours"], found["real"]))
            progress(f"{name}: {ratio(rows[-1]):.2f}")
    return Section(
        command=f"`PUBLISH` in pipelines of {PIPELINE}; each other node has a subscriber",
        unit="µs",
        rows=rows,
        remark="CPU time of one node for one message. The next pipeline follows when all messages have arrived.",
    )


def _costs_us(cluster: ClusterFixture, payload_bytes: int, batches: int) -> dict[str, float]:
    """Return the time for a message on the sending node, and on one receiving node."""
    with ExitStack() as stack:
        publisher, *subscribers = (stack.enter_context(node.raw()) for node in cluster.nodes)
        for subscriber in subscribers:
            subscriber.call("SUBSCRIBE", "news")
        batch = encode("PUBLISH", "news", b"x" * payload_bytes) * PIPELINE
        before_ns = list(map(cpu_ns, cluster.nodes))
        for _ in range(batches):
            publisher.sendall(batch)
            for connection in (publisher, *subscribers):
                for _ in range(PIPELINE):
                    connection.reply()
        spent_ns = [cpu_ns(node) - before for node, before in zip(cluster.nodes, before_ns, strict=True)]
    sender, *receivers = (spent / 1000 / batches / PIPELINE for spent in spent_ns)
    return {"sender": sender, "receiver": sum(receivers) / len(receivers)}
