"""Faults around full synchronisations and restarts of a durable shard, and the checks that belong to them."""

from __future__ import annotations

from cluster.simulation.base import AnySimulation
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.machine import Machine


def _nodes(machines: list[Machine]) -> list[DurableNode]:
    return [node for node in machines if isinstance(node, DurableNode)]


def expect_election(world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Fail if these two of three members have complete data, but neither a master nor a recent election."""
    nodes = _nodes(machines)
    are_complete = all(
        node.is_awake and node.has_complete_data and len(node.shard.charter.members) == 3 for node in nodes
    )
    is_active = any(
        node.shard.leads or node.now_ms - max(node.shard.term_began_ms, node.shard.heard_ms) < 1500 for node in nodes
    )
    if are_complete and not is_active:
        world.checker.fail(f"{nodes} have complete data, and elect no master")


def tear_write(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Cut the power of the first node in the middle of a write that the others lack: its bookmark is missing."""
    node, *others = _nodes(machines)
    if not node.is_awake or not all(other.is_running and other.shard.has_data for other in others):
        return
    node.cut_power()
    log, known = node.disk.log, max(other.shard.position for other in others)
    for index in range(len(log) - 2, -1, -1):
        if log[index][0] == b"BOOKMARK" and tuple(map(int, log[index][1].split(b":")[1:3])) <= known:
            del log[index + 2 :]
            node.disk.sync_log()
            return
