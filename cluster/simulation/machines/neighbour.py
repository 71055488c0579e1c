"""An empty node of a second deployment, which has the same list of members and the same token as the world's nodes."""

from __future__ import annotations

from typing import Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node

_NOWHERE: Final = "10.9.255.255"


class Neighbour(Node):
    """A running node at the entry of ``twin``. No step names it, and no rule hears of it.

    The name of ``stale`` leads it to that node of the world. Its other names lead nowhere.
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
