"""The faults that change the members of a durable shard, and the check that the shard still serves (faults.KINDS)."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import cast

from cluster.errors import CommandError
from cluster.simulation.base import AnySimulation
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.machine import Machine


def leave_shard(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Send CLUSTER REPLICATE NO ONE to a node."""
    (node,) = cast(list[DurableNode], machines)
    if node.is_awake and not node.is_starting:
        with suppress(CommandError):
            node.order(node.engine.operations.replicate_no_one)


def join_shard(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Send CLUSTER REPLICATE to the first node, with the id of the second."""
    node, master = cast(list[DurableNode], machines)
    if node.is_awake and not node.is_starting:
        with suppress(CommandError):
            node.order(partial(node.engine.operations.replicate, master.shard.my_id))


def expect_majority(world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Fail unless one of these nodes is a master that admits clients."""
    if not any(node.shard.leads and node.admits_clients() for node in cast(list[DurableNode], machines)):
        world.checker.fail("changes of members have cost the healthy nodes their majority")
