"""The weaker check of clients' writes, for shards whose promise has ended, or that are not durable.

Rule        A write that all nodes of its shard have had is kept. It may be lost only after a node has lost it for one
            of these reasons: a restart without complete files, CLUSTER RESET, or a forced failover to that node.
            A process whose files are complete at its end starts with these writes, also while the promise holds.
"""

from __future__ import annotations

from functools import reduce
from typing import TYPE_CHECKING

from cluster.simulation.durable.clients import DurableHistory, common_prefix
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.server import SimulatedServer

if TYPE_CHECKING:
    from cluster.simulation.durable.dense_world import DenseWorld, Team


class DenseHistory(DurableHistory):
    """The clients of shards that are not always durable."""

    def __init__(self, world: DenseWorld) -> None:
        super().__init__(world)
        self._dense_world = world
        self._saved: dict[int, dict[int, list[int]]] = {}
        """The logs that the files of each ended process must have, by the index of its node."""

    def is_promised(self, slot: int) -> bool:
        return self._dense_world.team_of_slot(slot).is_promised

    def move_begun(self, slots: int, target: SimulatedServer) -> None:
        self._dense_world.has_moved_slots = True

    def settle(self, team: Team) -> None:
        """Demand of a shard without a promise the writes that all its nodes have now."""
        if not self._dense_world.has_moved_slots and all(n.is_running and not n.is_loading for n in team.nodes):
            for slot in team.busy_slots:
                self.extend(slot, reduce(common_prefix, [node.numbers(slot) for node in team.nodes]))

    def lower_to(self, team: Team, node: DurableNode) -> None:
        """Demand of a shard without a promise only the writes that ``node`` has."""
        for slot in () if team.is_promised else team.busy_slots:
            self.cut(slot, node.numbers(slot))

    def kept(self, slot: int, shown: set[int], since_ms: int) -> set[int]:
        """Return ``shown`` and the writes that were acknowledged later, or nothing if a client has deleted keys."""
        later = {write.number for write in self.writes.get(slot, ()) if write.at_ms >= since_ms}
        return set() if slot in self._deleted else shown | later

    def forget_files(self, server: SimulatedServer) -> None:
        """Note that an operator has changed the files of a node that is down."""
        self._saved.pop(server.index, None)

    restored = forget_files

    def ended(self, server: SimulatedServer) -> None:
        assert isinstance(server, DurableNode)
        settings = server.settings
        stop = server.server.stopping.options  # As in Redis, a shutdown that begins during a load saves nothing.
        has_saved = server.process.exit_code == 0 and bool(settings.save) and not (stop and stop.save is False)
        is_complete = server.has_synced_file if settings.appendonly else has_saved
        if is_complete and settings.appendonly == self.world.settings["appendonly"] and not server.is_loading:
            self._saved[server.index] = {
                slot: common_prefix(shown, server.numbers(slot)) for slot, shown in self.shown.items()
            }

    def restarted(self, server: SimulatedServer) -> None:
        assert isinstance(server, DurableNode)
        super().restarted(server)
        for slot, numbers in self._saved.pop(server.index, {}).items():
            if server.numbers(slot)[: len(numbers)] != numbers:
                self.world.checker.fail(f"{server} had complete files, and has lost writes of slot {slot} in a restart")
        for team in self._dense_world.teams:
            if server in team.nodes:
                self.lower_to(team, server)
