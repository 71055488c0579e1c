"""A server beside the world: the source of an import, or a server that shows the content of a file."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import DIR, Configuration, Node

if TYPE_CHECKING:
    from cluster.simulation.world import World

_PLAIN: Final[Configuration] = {
    "appendonly": False,
    "save": "",
    "maxmemory": 0,
    "durable_writes": "no",
    "cluster_plain_port": 0,
}


class ExternalServer(Node):
    """A running server without persistence, invisible to script steps and checkers."""

    def __init__(self, world: World, *, in_cluster: bool = False, snapshot: bytes | None = None) -> None:
        number = len(world.network.hosts)
        super().__init__(world, -1, f"other{number}", f"10.8.0.{number}")
        self.directives = _PLAIN | {"cluster_enabled": in_cluster}
        if in_cluster and world.network.shown_source:  # Without a list of members, others would take that address.
            self.directives |= {"cluster_announce_ip": self.ip}
        self.disk.write(f"{DIR}/dump.rdb", snapshot)
        self._disabled_checker = Rule(world)
        self.start()
        world.run_until(lambda: self.is_ready)

    @property
    def checker(self) -> Rule:
        return self._disabled_checker
