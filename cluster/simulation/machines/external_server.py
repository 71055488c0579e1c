"""Servers beside the world, which script steps and checkers do not see."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import DIR, Configuration, Node

if TYPE_CHECKING:
    from cluster.simulation.world import World

_NOWHERE: Final = "10.9.255.255"
_PLAIN: Final[Configuration] = {
    "appendonly": False,
    "save": "",
    "maxmemory": 0,
    "durable_writes": "no",
    "cluster_plain_port": 0,
}


class ExternalServer(Node):
    """A running server without persistence: the source of an import, or one that shows the content of a file."""

    def __init__(self, world: World, *, in_cluster: bool = False, snapshot: bytes | None = None) -> None:
        number = len(world.network.hosts)
        super().__init__(world, -1, f"other{number}", f"10.8.0.{number}")
        self.directives = _PLAIN | {"cluster_enabled": in_cluster}
        if in_cluster and world.network.shown_source:  # Without a list of members, others would take that address.
            self.directives |= {"cluster_announce_ip": self.ip}
        self.disk.write(f"{DIR}/dump.rdb", snapshot)
        self.checker = Rule(world)
        self.start()
        world.run_until(lambda: self.is_ready)


class Neighbour(Node):
    """An empty node of a second deployment, with the same token, members and ``cluster-members`` entry as ``twin``.

    For this node, the host name of ``stale`` resolves to that node of the simulated cluster, and the other names lead
    to no node.
    """

    def __init__(self, twin: Node, stale: Node) -> None:
        world, number = twin.world, len(twin.network.hosts)
        super().__init__(world, -1, f"neighbour{number}", f"10.9.0.{number}")
        self.directives = dict(twin.directives)
        self.names = dict.fromkeys((node.name for node in world.nodes), _NOWHERE)
        self.names |= {stale.name: stale.ip, twin.name: self.ip}
        self.checker = Rule(world)
        self.start()
