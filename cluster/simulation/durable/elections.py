"""Faults for the elections of durable shards, and for their beginning and end (see faults.KINDS)."""

from __future__ import annotations

from typing import Final, cast

from cluster.simulation.base import AnySimulation
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.machine import Machine

ORDER_RETRY_MS: Final = 10


def close_client_port(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """End the replication links of a node, and refuse new ones for ``value`` milliseconds. Its bus works."""
    (node,) = cast(list[DurableNode], machines)
    address = (node.ip, node.settings.port)
    if world.network.hosts.pop(address, None) is not None:
        world.scheduler.after(value, lambda: world.network.hosts.update({address: node}))
    for replica in node.replica_connections() if node.is_running else ():
        world.network.reset_link(replica.socket)


def expect_master(world: AnySimulation, _machines: list[Machine], _value: int) -> None:
    """Fail if no master admits clients."""
    if not any(node.shard.leads and node.admits_clients() for node in cast(list[DurableNode], world.nodes)):
        world.checker.fail("a healthy majority has elected no master")


def expect_no_master(world: AnySimulation, _machines: list[Machine], _value: int) -> None:
    """Fail if a master admits clients. The plan has kept a replica from hearing that the shard is durable."""
    if any(node.shard.leads and node.admits_clients() for node in cast(list[DurableNode], world.nodes)):
        world.checker.fail("a master serves although a replica does not know that the shard is durable")


def expect_durable(world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Fail if a node has left its shard. The plan has cut it off before an order to end durable writes."""
    (node,) = cast(list[DurableNode], machines)
    if not node.shard.is_active:
        world.checker.fail(f"{node} has ended durable writes without a majority")


def begin_durable_writes(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Set ``durable-writes`` to ``yes``."""
    for node in cast(list[DurableNode], machines):
        node.settings.durable_writes = "yes"


def end_durable_writes(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """Order ``durable-writes no``. As on a real master, the order waits for a majority, or is refused."""
    (node,) = cast(list[DurableNode], machines)
    if not node.is_awake or node.durability.refusal_of_master(node.now_ms):
        return
    if node.durability.orders.is_confirmed(node.index, node.now_ms):
        node.settings.durable_writes = "no"
    else:
        world.scheduler.after(ORDER_RETRY_MS, lambda: end_durable_writes(world, machines, value))
    node.sleep()


def end_durable_writes_now(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Set ``durable-writes`` to ``no``, as a master does that has just got the answers of a majority."""
    for node in cast(list[DurableNode], machines):
        node.settings.durable_writes = "no"
