"""An empty node of a second deployment, which has the same list of members and the same token as the world's nodes."""

from __future__ import annotations

from typing import Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node

_NOWHERE: Final = "10.9.255.255"


class Neighbour(Node):
    """A node of another deployment, with the same ``cluster-members`` entry as ``twin``.

    Script steps and checkers do not see it. For this node, the host name of ``stale`` resolves to that node of the
    simulated cluster, and the other names lead to no node.
    """

    def __init__(self, twin: Node, stale: Node) -> None:
        world, number = twin.world, len(twin.network.hosts)
        super().__init__(world, -1, f"neighbour{number}", f"10.9.0.{number}")
        self.directives = dict(twin.directives)
        self.names = dict.fromkeys((node.name for node in world.nodes), _NOWHERE)
        self.names |= {stale.name: stale.ip, twin.name: self.ip}
        self._disabled_checker = Rule(world)
        self.start()

    @property
    def checker(self) -> Rule:
        return self._disabled_checker
