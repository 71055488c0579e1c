"""Adds and removes servers as an operator would, in the background of a simulated test."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from cluster.simulation import convergence
from cluster.simulation.machines.node import PORT, Node, address_of
from cluster.simulation.machines.sentinel import Sentinel
from cluster.simulation.script import begin_step
from cluster.simulation.steps.flow import Wait
from cluster.simulation.testing.servers import Servers
from cluster.slots.placement import MINIMUM_MASTERS

_POLL_MS: Final = 40
_WAIT_MS_MAX: Final = 60_000
_START_DELAY_MS: Final = 2000
"""A new master answers CLUSTERDOWN for this long, by which time a short test would be over."""


def until(world: Servers, condition: Callable[[], object], limit_ms: int = _WAIT_MS_MAX) -> Iterator[Wait]:
    """Wait for a condition that is too expensive to check every few milliseconds."""
    end_ms = world.now_ms + limit_ms
    while world.now_ms < end_ms and not condition():
        yield Wait(_POLL_MS)


def is_healthy(world: Servers) -> bool:
    """Return whether the servers have recovered from all earlier faults."""
    return not (
        convergence.why_machines_not_converged(world) or (world.provider and world.provider.why_not_converged())
    )


def until_healthy(world: Servers) -> Iterator[Wait]:
    return until(world, lambda: is_healthy(world))


def masters_with_slots(world: Servers) -> list[Node]:
    """Return the masters that vote in a cluster."""
    return [node for node in world.nodes if node.is_master and node.state.myself.slot_count]


def is_redundant(world: Servers, machine: Node) -> bool:
    """Return whether healthy servers would recover on their own without this machine."""
    if isinstance(machine, Sentinel):
        return len(world.sentinels) - 1 > world.setup.sentinels // 2
    others = [node for node in world.shard_of(machine) if node is not machine]
    if machine.is_durable:
        return len(others) >= machine.shard.shard_config.quorum
    if not machine.is_master:
        return True
    if not machine.in_cluster:
        return any(node.settings.replica_priority for node in others)
    has_candidate = any(not node.settings.cluster_replica_no_failover for node in others)
    return has_candidate and len(masters_with_slots(world)) >= MINIMUM_MASTERS


def has_initial_address(world: Servers, node: Node) -> bool:
    """Return whether a node has neither joined nor moved during the test."""
    return node.ip in map(address_of, range(world.setup.masters * (1 + world.setup.replicas)))


def keeps_a_seed_address(world: Servers, leaving: Sequence[Node]) -> bool:
    """Return whether an initial address outlasts these machines. Without one, even a correct client could not start."""
    return any(has_initial_address(world, node) for node in world.nodes if node not in leaving)


def forget(world: Servers, gone: Sequence[Node]) -> None:
    """Remove retired nodes from the cluster's node tables."""
    for node_id in [node.node_id for node in gone if node.in_cluster]:
        for node in world.nodes:
            node.try_command("CLUSTER", "FORGET", node_id)


def node_like(world: Servers, model: Node) -> Node:
    """Add a machine with the directives of another, except for its role and address."""
    own = ("replicaof", "cluster_announce_ip")
    return world.new_node(**{name: value for name, value in model.directives.items() if name not in own})


def meet(world: Servers, new: Sequence[Node]) -> Iterator[Wait]:
    """Start empty cluster nodes, and wait until all nodes know each other."""
    for node in new:
        node.start()
    yield from until(world, lambda: all(node.is_ready for node in new))
    for node in new:
        yield from begin_step(world, f"skip-time {node} {_START_DELAY_MS}")
        for other in world.nodes[: world.nodes.index(node)]:
            node.try_command("CLUSTER", "MEET", other.ip, PORT)
    ids = {node.node_id for node in world.nodes}
    yield from until(world, lambda: all(ids <= node.state.nodes.keys() for node in world.nodes))


def replicate(world: Servers, node: Node, master: Node) -> Iterator[Wait]:
    """Make a node a replica, also across its restarts."""
    words = ("CLUSTER", "REPLICATE", master.node_id) if master.in_cluster else ("REPLICAOF", master.ip, PORT)
    yield from until(world, lambda: node.try_command(*words))
    if not master.in_cluster:
        node.try_command("CONFIG", "REWRITE")


def add_replica(world: Servers, master: Node) -> Iterator[Wait]:
    """Give a master a replica on a new machine."""
    node = node_like(world, master)
    world.announce("join-as-replica", node)
    if master.in_cluster:
        yield from meet(world, [node])
    else:
        node.start()
    yield from replicate(world, node, master)
