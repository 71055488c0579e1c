"""The simulation of whole moves between ordinary and durable shards.

Files       Durable shards have ``appendfsync always``. Ordinary ones have the persistence of the run's settings.
Always      history.py checks the replies, and handovers.py each grant and each release.
In the end  No move is open, each shard has one master, and only the owner's shard has keys of a slot.
"""

from __future__ import annotations

from typing import Final

from cluster.simulation.durable.clients import BUSY_SLOTS
from cluster.simulation.durable.dense_world import DenseChecker, DenseWorld, Team
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.server import SimulatedServer
from cluster.simulation.moves.history import MoveHistory

WORKING_MS: Final = 3000
"""A replica that has been in touch with its master for this long must count as working."""
FIRST_WRITES: Final = 7
"""The writes that each slot gets before the faults."""


class MoveChecker(DenseChecker):
    """The checker of a cluster that can have followers outside it."""

    def on_log(self, node: SimulatedServer, text: str) -> None:
        if isinstance(node, DurableNode):
            super().on_log(node, text)

    def after_input(self, node: SimulatedServer) -> None:
        if isinstance(node, DurableNode):
            super().after_input(node)


class MoveWorld(DenseWorld):
    """The simulation of a cluster whose slots move as a whole."""

    def __init__(self, seed: int, modes: tuple[str, ...], nodes: int, **settings: int | bool | str) -> None:
        self.is_built = False
        self._troubled_ms: dict[int, int] = {}
        """The last time at which each node was away or out of touch, by its index."""
        super().__init__(seed, modes, nodes, **settings)
        self.checker = MoveChecker(self)
        self.history: MoveHistory = MoveHistory(self)
        self.has_moved_slots = True
        for index, own in self.own_settings.items():
            if modes[index % len(modes)] != "no":
                own |= {"appendonly": True, "appendfsync": "always"}

    def start_cluster(self, masters: int, replicas_each: int) -> None:
        """Start the cluster, give each slot keys, and let the nodes with save points write a snapshot."""
        super().start_cluster(masters, replicas_each)
        self.is_built = True
        for slot in sorted([*BUSY_SLOTS] * FIRST_WRITES):
            if (owner := self.owner_of(slot)) is not None:
                self.history.write(owner, slot)
        self.run(30)
        for node in self.nodes:
            self.history.look(node)
            if not node.settings.appendonly and node.settings.save:
                self._save(node)

    def _save(self, node: SimulatedServer) -> None:
        def has_no_child() -> bool:
            return not node.server.saving.child_is_active()

        self.run_until(has_no_child, 3000)  # SAVE is refused while the child of a save point runs.
        node.command("SAVE")

    # -- the truth --------------------------------------------------------------------------------------

    def members(self) -> list[DurableNode]:
        """Return the nodes whose processes have loaded their data, also those that have ended since."""
        return [node for team in self.teams for node in team.nodes if node.has_started]

    def masters_of(self, team: Team) -> list[DurableNode]:
        """Return the running nodes of a shard that take themselves for masters."""
        return [node for node in team.nodes if node.is_running and node.has_started and node.state.myself.is_master]

    def latest_master(self, team: Team) -> DurableNode | None:
        """Return the master of a shard with the greatest epoch, which may have ended."""
        masters = [node for node in team.nodes if node.has_started and node.state.myself.is_master]
        return max(masters, key=lambda node: (node.state.myself.config_epoch, node.is_running), default=None)

    def agreed_owner(self, slot: int) -> DurableNode | None:
        """Return the master that all running nodes name for a slot, if it serves alone and no move is open."""
        owner, members = self.owner_of(slot), self.members()
        if not isinstance(owner, DurableNode) or len(members) < len(self.nodes):
            return None
        team = self.team_of(owner)
        if self.masters_of(team) != [owner] or team.is_promised != (team.mode != "no"):
            return None
        for node in members:
            named = node.state.owners[slot]
            if node.moves.engine.ledger.slots_in() >> slot & 1:
                return None
            if node.is_running and (named is None or named.node_id != owner.node_id):
                return None
        return owner

    def is_ready(self, node: DurableNode) -> bool:
        if self.is_built and self.team_of(node).mode != "no":  # The node may have come from an ordinary shard.
            return node.admits_clients() and self.is_complete(node)
        return super().is_ready(node)

    def is_working(self, node: DurableNode) -> bool:
        """Return whether a node has been in touch with its master for long."""
        return not self._is_away(node) and self.now_ms - self._troubled_ms.get(node.index, 0) >= WORKING_MS

    def _is_away(self, node: DurableNode) -> bool:
        if self.network.cut or self.network.rejected or not node.is_awake or node.is_loading:
            return True
        return node.replication.state.is_replica and not node.replication.state.link_up

    def observe(self) -> None:
        super().observe()
        if self.is_built:
            self._troubled_ms |= {n.index: self.now_ms for team in self.teams for n in team.nodes if self._is_away(n)}
            self.history.settle_slots()

    def follow_replica(self, node: DurableNode) -> None:
        """Count a replica among the nodes of its master's shard. It may have left its own by itself."""
        host, team = node.replication.state.master_host, self.team_of(node)
        if node.state.myself.is_replica and not any(other.ip == host for other in team.nodes):
            if isinstance(master := self.server_at(host), DurableNode):
                team.nodes.remove(node)
                self.team_of(master).nodes.append(node)
                self._troubled_ms[node.index] = self.now_ms

    def end_promise(self, team: Team, reason: str, keeper_ids: tuple[str, ...] = ()) -> None:
        for slot, holders in self.history.holders.items():
            for node in team.nodes if team.is_promised and team in holders else ():
                self.history.unsettle(slot, node.numbers(slot))
        super().end_promise(team, reason, keeper_ids)
