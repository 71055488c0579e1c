"""The judge of the clients' writes to slots that move. It holds for every kind of shard and of persistence.

Settled     The history of a settled slot is linearizable (durable/clients.py), also while the slot moves.
Holders     The owner's shard holds a slot. From the grant until the release, the source and the target both hold it.
Shaken      A new or restarted master of a holder without the promise of durable writes unsettles the slot. Only the
            writes that this master lacks may be lost, and only if no other holder keeps them. Meanwhile every master
            shows what all holders have.
Again       The slot settles when all nodes name one owner and no move is open. That owner has all writes that are left.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from cluster.simulation.durable.clients import BUSY_SLOTS, common_prefix
from cluster.simulation.durable.dense_history import DenseHistory
from cluster.simulation.durable.dense_world import Team
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.server import SimulatedServer
from cluster.simulation.moves.handovers import Handovers, busy_slots_in

if TYPE_CHECKING:
    from cluster.simulation.moves.world import MoveWorld


class MoveHistory(DenseHistory):
    """The clients of slots that move."""

    def __init__(self, world: MoveWorld) -> None:
        super().__init__(world)
        self._move_world = world
        self.handovers = Handovers(world)
        self.holders = {slot: [world.team_of_slot(slot)] for slot in BUSY_SLOTS}
        """The holders of each slot, the latest one last."""
        self._floors: dict[int, list[int]] = {}
        """The writes that every master shows of each slot that is not settled."""
        self._reigns: dict[int, int] = {}
        """The incarnation of each node at the last look, by its index. 0 for a node that was no master."""
        self._states: dict[tuple[int, str], object] = {}
        """The state of each job at the last look, by the index of its node and the name of its move."""
        self.last_move: tuple[int, SimulatedServer] | None = None
        """The slots of the last move that has begun, and a node of its target."""

    def move_begun(self, slots: int, target: SimulatedServer) -> None:
        self.last_move = slots, target

    def is_promised(self, slot: int) -> bool:
        return slot not in self._floors

    def cut(self, slot: int, numbers: list[int]) -> None:
        super().cut(slot, numbers)
        if slot in self._floors:
            self._floors[slot] = common_prefix(self._floors[slot], numbers)

    def on_reply(self, node: SimulatedServer, slot: int, numbers: list[int], least: int | None, era: int) -> None:
        if (floor := self._floors.get(slot)) is None:
            super().on_reply(node, slot, numbers, least, era)
            return
        self._check_log(node, slot, numbers)
        if least is not None and era == self._eras[slot] and numbers[: len(floor)] != floor:
            self.world.checker.fail(f"{node} serves slot {slot} without writes that all its holders have had")

    def empty(self, master: DurableNode, slots: list[int], *words: str | bytes | int) -> None:
        """Send a command that deletes all keys of these slots."""
        for slot in slots:
            self.handovers.stored.pop(slot, None)
            if not master.state.myself.owns(slot):
                self.unsettle(slot, [])  # The source may have to take the slot back.
        self.delete(master, [slot for slot in slots if master.state.myself.owns(slot)], *words)

    # -- holders ----------------------------------------------------------------------------------------

    def granted(self, source: DurableNode, slot: int, target: Team) -> None:
        """Note the grant of a slot. A durable source may lose it, together with the writes that await their replies."""
        world = self._move_world
        own = world.team_of(source)
        self.holders[slot] = [*(team for team in self.holders[slot] if team is not target), target]
        if world.masters_of(own) == [source] and not own.is_promised:
            self.extend(slot, source.numbers(slot))
        if len(world.masters_of(target)) > 1 or not (target.is_promised or target.mode == "no"):
            self.unsettle(slot, self.shown[slot])

    def released(self, source: DurableNode, slot: int) -> None:
        """Note that a source deletes its keys of a slot."""
        team = self._move_world.team_of(source)
        if team in self.holders[slot][:-1]:
            self.holders[slot].remove(team)

    def look(self, server: SimulatedServer) -> None:
        """Follow the moves and the role of a node."""
        world = self._move_world
        if not isinstance(server, DurableNode) or server.is_starting or not world.is_built:
            return
        self.handovers.look(server)
        self._disturb(server)
        world.follow_replica(server)
        is_master = server.state.myself.is_master and not server.state.lacks_data
        reign, former = server.incarnation * is_master, self._reigns.get(server.index)
        self._reigns[server.index] = reign
        if former is None or reign == former or (team := world.team_of(server)).is_promised:
            return
        master = world.latest_master(team)
        # A replaced master that starts again asks the others before it serves.
        if master is not None and not (is_master and former and master is not server):
            self._shake(team, server if is_master else master)

    def _disturb(self, node: DurableNode) -> None:
        """Let clients use a moving slot just after each step of its move. Most steps are too short for chance."""
        for name, job in node.moves.engine.jobs.items():
            if self._states.get((node.index, name)) is not job.state:
                self._states[node.index, name] = job.state
                for slot in busy_slots_in(job.entry.slots)[:1]:
                    self.world.scheduler.after(self.world.rng.randrange(4), partial(self._use, slot))

    def _use(self, slot: int) -> None:
        for node in self._move_world.members() if self.is_writing else ():
            if node.is_running and node.state.myself.owns(slot):
                self.write(node, slot)
                self.read(node, slot)

    def _shake(self, team: Team, master: DurableNode) -> None:
        """Excuse the writes that a shard loses with its new master."""
        for slot, holders in self.holders.items():
            if master.state.myself.owns(slot) and team is not holders[-1]:
                self.holders[slot] = [team, *(other for other in holders if other is not team)]
                self.unsettle(slot, master.numbers(slot))  # It has missed the grant, and may keep the slot.
            elif team in holders:
                masters = [master if other is team else self._move_world.latest_master(other) for other in holders]
                logs = [common_prefix(self.shown[slot], _log_to_keep(one, slot)) for one in masters]
                self.unsettle(slot, max(logs, key=len))
                self._floors[slot] = common_prefix(self._floors[slot], min(logs, key=len))

    def unsettle(self, slot: int, numbers: list[int]) -> None:
        """Demand of a slot only what ``numbers`` has too, and nothing new until the slot settles."""
        self._floors.setdefault(slot, self.shown[slot][:])
        lost = len(self.shown[slot]) - len(common_prefix(self.shown[slot], numbers))
        self.world.trace("world", f"slot {slot} is not settled, and may lose {lost} writes")
        self.cut(slot, numbers)

    def settle_slots(self) -> None:
        """Settle the slots that have one owner and no open move."""
        for slot, holders in self.holders.items():
            if (slot in self._floors or len(holders) > 1) and (owner := self._move_world.agreed_owner(slot)):
                self.holders[slot] = [self._move_world.team_of(owner)]
                if self._floors.pop(slot, None) is not None:
                    self.world.trace("world", f"slot {slot} is settled at {owner}")
                    self.cut(slot, self.shown[slot])  # Earlier requests had no promise.
                    self.on_reply(owner, slot, owner.numbers(slot), len(self.shown[slot]), self._eras[slot])

    def settle(self, team: Team) -> None:
        """Do nothing, because :meth:`settle_slots` decides for each slot."""

    def lower_to(self, team: Team, node: DurableNode) -> None:
        """Do nothing, because :meth:`look` finds each new master."""

    # -- files and the end --------------------------------------------------------------------------------

    def lost_power(self, server: SimulatedServer) -> None:
        if server.settings.appendonly and server.settings.appendfsync == "no":
            self.handovers.forget_files(server)

    def restored(self, server: SimulatedServer) -> None:
        self.forget_files(server)
        self.handovers.forget_files(server)

    def ended(self, server: SimulatedServer) -> None:
        if isinstance(server, DurableNode):
            super().ended(server)

    def restarted(self, server: SimulatedServer) -> None:
        if isinstance(server, DurableNode):
            super().restarted(server)
            self.handovers.check_loaded(server)

    def check_end(self) -> None:
        self.settle_slots()
        if self._floors:
            self.world.checker.fail(f"slots {list(self._floors)} do not settle")
        super().check_end()
        for node in self._move_world.nodes:
            if node.state.importing:
                self.world.checker.fail(f"{node} takes a whole move for one key by key: {list(node.state.importing)}")
            master = node.state.myself.shard_master
            if strays := [slot for slot in node.writes() if master is None or not master.owns(slot)]:
                self.world.checker.fail(f"{node} holds keys of slots that are another's: {strays}")


def _log_to_keep(master: DurableNode | None, slot: int) -> list[int]:
    """Return a master's log of a slot, if it owns the slot or knows its move."""
    if master is None or not (master.state.myself.owns(slot) or master.moves.engine.ledger.slots_in() >> slot & 1):
        return []
    return master.numbers(slot)
