"""Tracks which nodes can reach a majority, and how long messages take."""

from __future__ import annotations

from typing import Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node
from cluster.simulation.system.network import LOSS_DELAY_MS

TICKS_MS: Final = 500
"""The time in which a node acts on a change, if network and disks are quick."""
TRIPS: Final = 6
"""The most network traversals that an update needs: for a new connection, a ping, and the replies."""
AFTERMATH_MS: Final = 10_000
"""A delay counts for so long after its end, because what it has held back is still under way."""


class Reachability(Rule):
    def _init_state(self) -> None:
        self.propagation_ms = TICKS_MS
        """The time within which a node hears of a change, and acts."""
        self._slow_until_ms = 0

    def poll(self) -> None:
        world, network = self.world, self.world.network
        sync_ms = max((node.disk.sync_ms for node in world.nodes), default=0)
        trip_ms = network.delay_ms[1] + network.lost_percent * LOSS_DELAY_MS // 10 + world.bus.uneven_ms + sync_ms
        stalled_until_ms = max((end.stalled_until_ms for node in world.nodes for end in node.endpoints), default=0)
        propagation_ms = TICKS_MS + TRIPS * trip_ms + max(stalled_until_ms - world.now_ms, 0)
        if propagation_ms >= self.propagation_ms or world.now_ms > self._slow_until_ms:
            self.propagation_ms, self._slow_until_ms = propagation_ms, world.now_ms + AFTERMATH_MS

    def has_majority(self, node: Node, *, one_way: bool = False) -> bool:
        """Return whether a node reaches a majority of the masters that it knows, or ``one_way`` only hears them."""
        is_connected = self.world.network.passes if one_way else self.world.network.is_reachable
        voters = {peer.node_id for peer in node.state.nodes.values() if peer.slot_count and peer.is_master}
        machines = [other for other in self.world.nodes if other.in_cluster and other.node_id in voters]
        heard = sum(other is node or (other.is_awake and is_connected(other, node)) for other in machines)
        return heard > len(voters) // 2
