"""Helpers for simulated clusters that bootstrap themselves from ``cluster-members``."""

from __future__ import annotations

from cluster.base.net.hosts import without_colons
from cluster.node.monitoring.readiness import reason_to_wait
from cluster.simulation.machines.node import Node
from cluster.simulation.script import perform
from cluster.simulation.world import World

LIMIT_MS = 10_000
WHOLE = f"expect-whole {LIMIT_MS}; check"


def machines(count: int, replicas: int, **settings: int | str) -> World:
    world = World(1, 0, **{"appendfsync": "always"} | settings)
    perform(world, f"list-members {count} {replicas}")
    return world


def formed(count: int, replicas: int, **settings: int | str) -> World:
    """Return a cluster with some acknowledged writes, which all replicas have."""
    world = machines(count, replicas, **settings)
    perform(world, "start nodes; expect-whole 5000; clients log; wait 50; writes off; check")
    return world


def give_list(nodes: list[Node], entries: str) -> None:
    for node in nodes:
        node.directives["cluster_members"] = entries


def field(node: Node, name: str) -> str:
    lines = node.command("CLUSTER", "INFO", wait_ms=2000).decode().splitlines() if node.has_started else ()
    fields = dict(line.split(":") for line in lines if line.startswith("cluster_members_"))  # As redis-py does.
    return str(fields.get(f"cluster_members_{name}", ""))


def data_of(node: Node) -> dict[str, object]:
    return {str(item): value for item in node.world.clients.items if (value := item.value_on(node))}


def await_reason(node: Node, words: str) -> None:
    """Wait until the log and CLUSTER INFO name a cause."""
    node.world.run_until(lambda: node.has_logged(words), LIMIT_MS)
    assert without_colons(words) in field(node, "waits")


def lose_disks(*nodes: Node) -> None:
    for node in nodes:
        perform(node.world, f"kill {node}; erase {node}; start {node}")


def readiness(node: Node) -> str:
    return (reason_to_wait(node.server) or "ready") if node.has_started else "down"
