"""Faults of one member's storage: changed settings of the append-only file, and a command that fails.

Each fault spares a shard in which a member already lacks data or promises less, because only an operator could heal it.
"""

from __future__ import annotations

from cluster.durability.records import Memory
from cluster.simulation.base import AnySimulation
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.world import DurableWorld
from cluster.simulation.machines.machine import Machine


def _is_spare(world: AnySimulation, node: DurableNode) -> bool:
    """Return whether the shard survives that this node loses its data."""
    assert isinstance(world, DurableWorld)
    others = [other for other in world.nodes_of_shard(node.shard.charter.shard_id) if other is not node]
    are_sound = all(other.shard.storage is Memory.INTACT and not other.fails_next_command for other in others)
    return len(others) > 1 and are_sound and world.is_complete(node)


def _working(machines: list[Machine]) -> list[DurableNode]:
    return [node for node in machines if isinstance(node, DurableNode) and node.is_awake and not node.is_loading]


def appendonly_no(world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Send CONFIG SET appendonly no."""
    for node in _working(machines):
        if node.settings.appendonly and not node.has_load and _is_spare(world, node):
            node.switch_file(is_on=False)


def appendonly_yes(_world: AnySimulation, machines: list[Machine], value: int) -> None:
    """Send CONFIG SET appendonly yes. The rewrite takes ``value`` milliseconds."""
    for node in _working(machines):
        if not node.settings.appendonly and not node.has_load:
            node.switch_file(is_on=True, rewrite_ms=value)


def appendfsync(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """Send CONFIG SET appendfsync: everysec for an odd ``value``, otherwise always."""
    for node in _working(machines):
        if not value % 2 or _is_spare(world, node):
            node.settings.appendfsync = "everysec" if value % 2 else "always"
            if not value % 2:
                node.disk.sync_log()
            node.sleep()


def fail_command(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """Let a replica fail the first write that its master sends within ``value`` milliseconds."""
    for node in _working(machines):
        if _is_spare(world, node):
            node.fails_next_command = True
            world.scheduler.after(value, node.run_all_commands)
