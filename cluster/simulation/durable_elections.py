"""Faults for the elections of durable shards (see faults.KINDS)."""

from __future__ import annotations

from typing import cast

from cluster.simulation.base import AnySimulation
from cluster.simulation.durable_node import DurableNode
from cluster.simulation.machine import Machine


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
