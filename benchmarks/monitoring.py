"""Server CPU time spent on monitoring: INFO, and one scrape of the metrics."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from benchmarks.everyday import CONNECTIONS, cpu_ns
from benchmarks.figures import Progress, Row, Section, ratio
from benchmarks.throughput import own_all_slots
from tests.support.metrics import exporter_of, get, metrics_ports
from tests.support.servers import OurNode, RealRedis, Server
from tests.support.wire import RawConnection

SECTIONS = ("default", "all", "memory", "stats", "replication")
PIPELINES = (1, 16)
USED = "SET k v; GET k; DEL k; INCR k; EXPIRE k 1000; TTL k; HSET h f v; HGETALL h; RPUSH l v; LPOP l; ZADD z 1 m; PING"
"""The commands that have statistics."""


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run each case `repetitions` times, alternating between the two servers."""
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
            count = int((200 if name == "scrape" else 2000) * scale)
            costs = [(_cost_us(ours, for_ours, count), _cost_us(real, for_real, count)) for _ in range(repetitions)]
            rows.append(Row(name, *zip(*costs, strict=True)))  # type: ignore[arg-type]
            progress(f"{name}: {ratio(rows[-1]):.2f}")
        for connection in (connection for each in connections for connection in each):
            connection.close()
    return Section(
        command=f"`INFO` on {CONNECTIONS} connections; `/metrics` beside one scrape of redis-server by redis_exporter",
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


def _cost_us(server: Server, run: Callable[[], int], count: int) -> float:
    """Return the server's time for one request. ``run`` makes some requests, and returns their number."""
    run()
    done, before_ns = 0, cpu_ns(server)
    while done < count:
        done += run()
    return round((cpu_ns(server) - before_ns) / 1000 / done, 1)
