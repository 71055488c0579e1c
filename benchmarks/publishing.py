"""CPU time of PUBLISH in a cluster, on the node that sends a message and on a node that receives it.

`python -m benchmarks.publishing` compares six nodes that have a password with six that have none, and writes nothing.
"""

from __future__ import annotations

import argparse
from contextlib import ExitStack
from functools import partial
from typing import Final

from benchmarks.support.figures import Progress, Section, ratio
from benchmarks.support.report import table
from benchmarks.support.turns import alternate, paired_row, settled_us
from tests.support.clusters import ClusterFixture
from tests.support.servers import Kind, Server
from tests.support.wire import RawConnection, encode

SIZES: Final = (3, 6)
PAYLOAD_BYTES: Final = (100, 1000)
PIPELINE: Final = 16
ROUNDS: Final = 200
TURN_BATCHES: Final = 15
_KINDS: Final[tuple[Kind, ...]] = ("ours", "real")


def measure(scale: float, progress: Progress) -> Section:
    """Publish on one master. Each other master has a subscriber."""
    rows = []
    for size in SIZES:
        with ExitStack() as stack:
            clusters = {kind: _subscribed_cluster(stack, kind, size) for kind in _KINDS}
            for payload_bytes in PAYLOAD_BYTES:
                turns = {kind: partial(_turn, clients, payload_bytes) for kind, clients in clusters.items()}
                costs = alternate(turns, int(ROUNDS * scale))
                for side in ("sender", "receiver"):
                    ours, real = ([turn[side] for turn in costs[kind]] for kind in _KINDS)
                    rows.append(paired_row(f"{side}, {size} nodes, {payload_bytes} bytes", ours, real))
                    progress(f"{rows[-1].name}: {ratio(rows[-1]):.2f}")
    return Section(
        command=f"alternating turns of `PUBLISH` in pipelines of {PIPELINE}; each other node has a subscriber",
        unit="µs",
        rows=rows,
        remark="CPU time of one node for one message. The next pipeline follows when all messages have arrived.",
    )


def measure_password(rounds: int) -> Section:
    """Measure what the authentication of the bus adds."""
    rows = []
    with ExitStack() as stack:
        clusters = {password: _subscribed_cluster(stack, "ours", SIZES[-1], password) for password in ("secret", "")}
        for payload_bytes in PAYLOAD_BYTES:
            costs = alternate({name: partial(_turn, each, payload_bytes) for name, each in clusters.items()}, rounds)
            for side in ("sender", "receiver"):
                protected, plain = ([turn[side] for turn in costs[password]] for password in clusters)
                rows.append(paired_row(f"{side}, {payload_bytes} bytes", protected, plain))
    return Section(command=f"`PUBLISH` in pipelines of {PIPELINE} among {SIZES[-1]} nodes", unit="µs", rows=rows)


def _subscribed_cluster(stack: ExitStack, kind: Kind, size: int, password: str = "") -> dict[Server, RawConnection]:
    """Start a cluster, and return a connection to each node. All but the first one are subscribed."""
    cluster = stack.enter_context(ClusterFixture(masters=size, kind=kind, password=password))
    cluster.prevent_failovers()
    clients = {node: stack.enter_context(node.raw()) for node in cluster.nodes}
    for node in cluster.nodes[1:]:
        clients[node].call("SUBSCRIBE", "news")
    return clients


def _turn(clients: dict[Server, RawConnection], payload_bytes: int, _round: int) -> dict[str, float]:
    """Return the time for a message on the sending node, and on one receiving node."""
    publisher = next(iter(clients.values()))
    batch = encode("PUBLISH", "news", b"x" * payload_bytes) * PIPELINE
    before_us = {node: settled_us(node) for node in clients}
    for _ in range(TURN_BATCHES):
        publisher.sendall(batch)
        for connection in clients.values():
            for _ in range(PIPELINE):
                connection.reply()
    sender, *receivers = ((settled_us(node) - before_us[node]) / TURN_BATCHES / PIPELINE for node in clients)
    return {"sender": sender, "receiver": sum(receivers) / len(receivers)}


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.publishing", description=__doc__)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    print(*table(measure_password(parser.parse_args().rounds), "no password"), sep="\n")


if __name__ == "__main__":
    main()
