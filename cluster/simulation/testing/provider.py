"""The failovers of a master with replicas and without Sentinels, as a hosted service does them."""

from __future__ import annotations

from typing import Final

from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.world import World
from cluster.store.replication.state import FailoverState

LOOK_MS: Final = 100
PATIENCE_MS: Final = 1000
"""A master that no replica reaches for so long is replaced."""


class Provider:
    """A managed service that replaces a lost master by the replica with the most data.

    In a partition, it is on the replicas' side.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self.master = world.nodes[0]
        self.patience_ms = PATIENCE_MS
        self._untold: list[Node] = []
        """The servers that have yet to get their role under the present master."""
        self._former: set[Node] = set()
        """The former masters among them. They disconnect their clients, which then find the new master."""
        self._seen_ms = world.now_ms
        self._poll()

    def why_not_converged(self) -> str:
        """Return why the last failover is not over, or nothing."""
        is_changing = self._untold or not self.master.is_master or _hands_over(self.master)
        return "the servers have not got their new roles" if is_changing else ""

    def promote(self, successor: Node) -> None:
        """Make a server the master."""
        self._former.add(self.master)
        self.master, self._untold, self._seen_ms = successor, list(self._world.nodes), self._world.now_ms
        self._tell_roles()

    def _poll(self) -> None:
        world, master = self._world, self.master
        world.scheduler.after(LOOK_MS, self._poll)
        successors = [node for node in world.nodes if node is not master and node.is_awake and node.is_ready]
        if not successors or any(self._reaches_master(node) for node in successors):
            self._seen_ms = world.now_ms
        if world.now_ms - self._seen_ms >= self.patience_ms:
            self.promote(
                max(successors, key=lambda node: (not node.is_master, node.replication.state.master_repl_offset))
            )
        elif master.is_ready and master not in self._untold and master.master is not master and not _hands_over(master):
            self.promote(master.master)  # The command FAILOVER has exchanged the roles.
        self._tell_roles()

    def _reaches_master(self, node: Node) -> bool:
        return self.master.is_awake and self._world.network.is_reachable(node, self.master)

    def _tell_roles(self) -> None:
        self._untold = [node for node in self._untold if node in self._world.nodes]
        for node in list(self._untold):
            role = ("NO", "ONE") if node is self.master else (self.master.ip, PORT)
            if (
                self._reaches_master(node)
                and node.try_command("REPLICAOF", *role)
                and node.try_command("CONFIG", "REWRITE")
            ):
                self._untold.remove(node)
                for kind in ("normal", "pubsub") if node in self._former and node is not self.master else ():
                    node.try_command("CLIENT", "KILL", "TYPE", kind)
                self._former.discard(node)


def _hands_over(master: Node) -> bool:
    return master.replication.state.failover is not FailoverState.NONE
