"""Server CPU time spent on monitoring: INFO, and one scrape of the metrics."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from benchmarks.everyday import CONNECTIONS
from benchmarks.support.figures import Progress, Section, ratio
from benchmarks.support.turns import alternate, cost_us, paired_row
from benchmarks.throughput import own_all_slots
from tests.support.metrics import exporter_of, get, metrics_ports
from tests.support.servers import OurNode, RealRedis, Server
from tests.support.wire import RawConnection

SECTIONS = ("default", "all", "memory", "stats", "replication")
PIPELINES = (1, 16)
ROUNDS = 100
USED = "SET k v; GET k; DEL k; INCR k; EXPIRE k 1000; TTL k; HSET h f v; HGETALL h; RPUSH l v; LPOP l; ZADD z 1 m; PING"
"""The commands that have statistics."""


def measure(scale: float, progress: Progress) -> Section:
    """Run each case on both servers."""
    ours, real = OurNode(cluster=True), RealRedis(cluster=True)
    rows = []
    with metrics_ports([ours]), ours, real, exporter_of(real) as exporter:
        connections = []
        for server in (ours, real):
            own_all_slots(server)
            connections.append([server.raw() for _ in range(CONNECTIONS)])
            for request in USED.split(";"):
                server.call(*request.split())
        cases: dict[str, list[Callable[[], int]]] = {
            f"INFO {section}, -P {pipeline}": [partial(_ask, each, section, pipeline) for each in connections]
            for section in SECTIONS
            for pipeline in PIPELINES
        }
        cases["scrape"] = [partial(_scrape, ours), partial(_scrape, exporter)]
        for name, (for_ours, for_real) in cases.items():
            turns = {ours: partial(_turn, ours, for_ours), real: partial(_turn, real, for_real)}
            costs = alternate(turns, int(ROUNDS * scale))
            rows.append(paired_row(name, costs[ours], costs[real]))
            progress(f"{name}: {ratio(rows[-1]):.2f}")
        for connection in (connection for each in connections for connection in each):
            connection.close()
    return Section(
        command=f"alternating turns; `INFO` on {CONNECTIONS} connections, and `/metrics` beside redis_exporter",
        unit="µs",
        rows=rows,
        remark="The server's CPU time, without that of the exporter. One node in cluster mode with all slots.",
    )


def _ask(connections: Sequence[RawConnection], section: str, pipeline: int) -> int:
    for connection in connections:
        connection.sendall(f"INFO {section}\r\n".encode() * pipeline)
    return len([connection.reply() for connection in connections for _ in range(pipeline)])


def _scrape(target: Server | int) -> int:
    assert "\nredis_up 1\n" in get(target, "/metrics")[1]
    return 1


def _turn(server: Server, run: Callable[[], int], _round: int) -> float:
    run()  # Warm the caches.
    return cost_us(server, run)
