"""A fault of durable shards: a replication link that acknowledges in the names of other members."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.machine import Machine

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation

_INTERVAL_MS: Final = 20


def forge_acks(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """For ``value`` milliseconds, let the second node's link acknowledge the first node's marks for all members."""
    master, impostor = cast(list[DurableNode], machines)

    def forge() -> None:
        if not master.is_awake:
            return
        numbers = (*master.shard.position, master.durability.commits.marked_ms)
        for replica in master.replication.feed.replicas:
            for node_id in master.shard.charter.members[1:] if replica.host == impostor.ip else ():
                master.on_durable_ack(replica, b"%b %d %d %d 0" % (node_id.encode(), *numbers))
        master.sleep()

    for delay_ms in range(0, value, _INTERVAL_MS):
        world.scheduler.after(delay_ms, forge)
