"""Starts a cluster, a master with replicas, or Sentinels, and waits for convergence."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.simulation import convergence
from cluster.simulation.machines.node import BUS_PORT, NODES_CONF, PORT, Node
from cluster.simulation.machines.sentinel import MASTER, SENTINEL_PORT, Sentinel
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.simulation.world import World

SENTINEL_OPTIONS: Final = {"down-after-milliseconds": 1000, "failover-timeout": 5000}
SHORT_PERIODS: Final = {"info-period": 1000, "publish-period": 500, "tilt-period": 2000}
"""With these periods, Sentinels correct a server within three seconds instead of twenty."""


class Shape(NamedTuple):
    """The number of nodes of a shard, and its ``durable-writes`` if that differs from the world's."""

    nodes: int
    durable_writes: str = ""


def start_cluster(world: World, shapes: Sequence[Shape]) -> None:
    """Start nodes whose nodes.conf names them all, which is quicker to simulate than ``create``.

    The masters get the first indexes, then the first replica of each shard, and so on.
    """
    firsts = [number * SLOT_COUNT // len(shapes) for number in range(len(shapes) + 1)]
    world.slots = [first + offset for first in firsts[:-1] for offset in (0, 100)]
    master_ids: list[str] = []
    lines: dict[Node, str] = {}
    for rank in range(max(shape.nodes for shape in shapes)):
        for number, shape in enumerate(shapes):
            if rank < shape.nodes:
                node, node_id = world.new_node(cluster_enabled=True), world.rng.randbytes(20).hex()
                node.directives |= {"durable_writes": shape.durable_writes} if shape.durable_writes else {}
                master_ids += [node_id] * (rank == 0)
                role = f"slave {master_ids[number]}" if rank else "master -"
                slots = "" if rank else f" {firsts[number]}-{firsts[number + 1] - 1}"
                lines[node] = f"{node_id} {node.ip}:{PORT}@{BUS_PORT} {role} 0 0 {number + 1} connected{slots}\n"
    for node, line in lines.items():
        text = "".join(lines.values()).replace(line, line.replace(f"@{BUS_PORT} ", f"@{BUS_PORT} myself,"))
        node.disk.write(NODES_CONF, f"{text}vars currentEpoch {len(shapes)} lastVoteEpoch 0\n".encode())
        node.start()
    _settle(world)


def start_servers(world: World, count: int, form: str = "") -> None:
    """Start a master without cluster mode and its replicas.

    In a ``chain``, each replica follows the server before it. In ``one-directory``, all use the same files.
    """
    for _ in range(count):
        above = world.nodes[-1:] if form == "chain" else world.nodes[:1]
        node = world.new_node(cluster_enabled=False)
        if above:
            node.directives["replicaof"] = f"{above[0].ip} {PORT}"
        if above and form == "one-directory":
            node.share_disk_of(above[0])
        node.start()
    _settle(world)


def start_follower(world: World, master: Node) -> Node:
    """Start a server without cluster mode that replicates a node of a cluster, whatever role that node has later."""
    node = world.new_node(cluster_enabled=False, cluster_plain_port=0, durable_writes="no")
    node.directives["replicaof"] = f"{master.ip} {PORT}"
    world.followers.append(world.nodes.pop())
    node.start()
    return node


def start_sentinels(world: World, count: int, options: dict[str, int], periods: dict[str, int]) -> None:
    """Start Sentinels for the first server. Their files name each other, which saves two seconds."""
    world.sentinels = [Sentinel(world, number) for number in range(count)]
    options = SENTINEL_OPTIONS | options
    quorum = options.pop("quorum", count // 2 + 1)
    for sentinel in world.sentinels:
        others = [other for other in world.sentinels if other is not sentinel]
        sentinel.lines += [f"monitor {MASTER} {world.nodes[0].ip} {PORT} {quorum}"]
        sentinel.lines += [f"{name} {MASTER} {value}" for name, value in options.items()]
        sentinel.lines += [f"known-sentinel {MASTER} {other.ip} {SENTINEL_PORT} {other.run_id}" for other in others]
        sentinel.periods = dict(periods)
        sentinel.start()
    _settle(world)


def _settle(world: World) -> None:
    world.run_while(lambda: convergence.why_not_converged(world) or convergence.lag(world), limit_ms=120_000)
