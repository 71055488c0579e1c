"""The judges of a cluster that forms itself. Its nodes change their ids and addresses, which the usual ones go by.

Always      All nodes that serve are in one cluster. No epoch is sent before it is on disk.
In the end  The cluster has every acknowledged write, unless it falls into a window.
Windows     ``replication``  In an ordinary shard, the write had not reached all replicas, and its master was replaced.
            ``lost disk``    Its master had no replica, and has lost its disk.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from cluster.gossip.messages import Message
from cluster.simulation.clients.keys import SLOTS_WITH_KEYS
from cluster.simulation.judges.checker import Checker
from cluster.simulation.judges.history import History, Write
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import SimulatedServer

if TYPE_CHECKING:
    from cluster.simulation.members.world import MembersWorld

WRITE_MS: Final = 60


class MembersChecker(Checker):
    """The checker of the nodes."""

    watched_types: frozenset[int] = frozenset()

    def note_working_masters(self, nodes: Sequence[SimulatedNode]) -> None:
        serving = [node for node in nodes if node.is_running and node.has_started and node.accepts_queries()]
        for node in serving:
            if node.state.nodes.keys().isdisjoint(serving[0].state.nodes):
                self.fail(f"{node} and {serving[0]} serve in different clusters")

    def on_log(self, node: SimulatedServer, text: str) -> None:
        pass

    def on_send(self, node: SimulatedNode, target: SimulatedNode, message: Message) -> None:
        pass

    def after_input(self, node: SimulatedServer) -> None:
        self.inputs += 1
        if self.inputs % 2000 == 0 and node.has_started and isinstance(node, SimulatedNode):
            self._check_records(node)


class MembersHistory(History):
    """Clients that write to every node that claims a slot, from the first moment on."""

    world: MembersWorld

    def __init__(self, world: MembersWorld) -> None:
        super().__init__(world)
        self._spreading: dict[Write, tuple[str, int]] = {}
        """The writes to ordinary shards that some replica lacks, with the id and the epoch of their master."""

    def run_clients(self) -> None:
        world = self.world
        slot, nodes = world.rng.choice(SLOTS_WITH_KEYS), [node for node in world.started() if not node.is_loading]
        claimants = [node for node in nodes if node.is_awake and node.state.owners[slot] is node.state.myself]
        if claimants and self.is_writing:
            self._write(world.rng.choice(claimants), slot)
        for write in list(self._spreading):
            if sum(write.number in node.numbers(write.slot) for node in nodes) > world.replicas:
                del self._spreading[write]
        world.scheduler.after(WRITE_MS, self.run_clients)

    def _write(self, node: SimulatedNode, slot: int) -> None:
        def answered(number: int, _length: int) -> None:
            write = Write(number, slot, node, self.world.now_ms, None)
            self.writes.setdefault(slot, []).append(write)
            if self.world.replicas and node.state.rules.can_lose_data:
                self._spreading[write] = (node.node_id, node.state.myself.config_epoch)

        self.world.clients.write(node, slot, answered)

    def emptied(self, server: SimulatedServer) -> None:
        """Note that ``server`` has lost its disk."""
        for writes in () if self.world.replicas else self.writes.values():
            for write in writes:
                write.window = "lost disk" if write.server is server else write.window

    def look(self, server: SimulatedServer) -> None:
        pass

    def on_log(self, server: SimulatedServer, text: str) -> None:
        pass

    def check_end(self) -> None:
        for slot, writes in self.writes.items():
            owner = self.world.owner_of(slot)
            if owner is None:
                self.world.checker.fail(f"slot {slot} has no master, or several")
            present, master = set(owner.numbers(slot)), (owner.node_id, owner.state.myself.config_epoch)
            for write in writes:
                if write.number in present or write.window:
                    continue
                if self._spreading.get(write, master) == master:
                    self.world.checker.fail(f"write {write.number} to {write.server} is lost, in no window")
                write.window = "replication"
