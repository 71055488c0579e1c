"""The checks at the two steps at which a whole move hands slots over.

Grant       The target has exactly the source's keys of the slots, with their expiry times. It has each library of the
            source, and has kept its own code of each library that it had.
Release     An ordinary target has finished, and each of its working replicas has the keys. If its master saves
            anything, it has them after its next start too, except after a power cut with ``appendfsync no``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.simulation.durable.clients import BUSY_SLOTS, common_prefix
from cluster.simulation.durable.dense_world import Team
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.server import SimulatedServer
from cluster.slots import exports, imports
from cluster.slots.ledger import Entry, Phase

if TYPE_CHECKING:
    from cluster.simulation.moves.world import MoveWorld


class Handovers:
    """The grants and releases of one simulation."""

    def __init__(self, world: MoveWorld) -> None:
        self._world = world
        self._seen: set[tuple[str, Phase]] = set()
        self._libraries: dict[str, dict[bytes, bytes]] = {}
        """The libraries that the target had at the beginning of each attempt."""
        self._granted: dict[tuple[str, int], list[int]] = {}
        """The log of each slot at its grant, by the attempt and the slot."""
        self.stored: dict[int, tuple[DurableNode, list[int]]] = {}
        """For each moved slot: the target's master, and the writes that its files must have."""

    def look(self, node: DurableNode) -> None:
        """Check the steps that a node has taken since the last look."""
        if self.stored and not node.state.myself.is_master:
            self.forget_files(node)
        for job in node.moves.engine.jobs.values():
            entry = job.entry
            if (step := (entry.attempt or entry.name, entry.phase)) in self._seen:
                continue
            self._seen.add(step)
            if entry.phase is Phase.IMPORTING:
                self._libraries[entry.name] = _libraries_of(node)
            elif entry.phase is Phase.GRANTED:
                self._on_grant(node, entry)
                if job.state is exports.State.RECORDING_GRANT and job.link is not None:
                    self._compare(node, self._world.by_id(job.link.peer_id), entry)
            elif entry.phase is Phase.RELEASED:
                self._on_release(node, entry)

    def _target_of(self, entry: Entry) -> Team:
        return self._world.team_of(self._world.by_id(entry.peer.node_id))

    def _on_grant(self, source: DurableNode, entry: Entry) -> None:
        for slot in busy_slots_in(entry.slots):
            self._granted[entry.attempt, slot] = source.numbers(slot)
            self.stored.pop(slot, None)
            self._world.history.granted(source, slot, self._target_of(entry))

    def _compare(self, source: DurableNode, target: DurableNode, entry: Entry) -> None:
        job = None if target.is_starting else target.moves.engine.jobs.get(entry.attempt)
        if job is None or job.state is not imports.State.REQUESTED or job.failure:
            return
        fail = self._world.checker.fail
        for slot in busy_slots_in(entry.slots):
            own, copied = _keys_of(source, slot), _keys_of(target, slot)
            lasting = {(key, at_ms) for key, at_ms in copied if at_ms is None}  # Others can expire in the pause.
            if differing := sorted({key for key, _ in (own - copied) | (lasting - own)}):
                fail(f"{source} grants slot {slot}, and {target} differs in the keys {differing} or their expiry")
            if source.numbers(slot) != target.numbers(slot):
                fail(f"{source} grants slot {slot}, of which {target} has other writes")
        libraries = _libraries_of(target)
        if not libraries.items() >= self._libraries.get(entry.attempt, {}).items():
            fail(f"a move has replaced a library of {target}")
        if missing := sorted(_libraries_of(source).keys() - libraries.keys()):
            fail(f"{source} grants slots, and {target} lacks the libraries {missing}")

    def _on_release(self, source: DurableNode, entry: Entry) -> None:
        world = self._world
        for slot in busy_slots_in(entry.slots):
            world.history.released(source, slot)
            granted = self._granted.pop((entry.attempt, slot), None)
            masters = [] if granted is None else world.masters_of(team := self._target_of(entry))
            if granted is None or len(masters) != 1 or team.mode != "no":
                continue
            if world.history.is_promised(slot) and entry.attempt in masters[0].moves.engine.ledger.open:
                world.checker.fail(f"{source} deletes slot {slot} before {masters[0]} has finished its import")
            if not masters[0].state.myself.owns(slot):
                continue
            numbers = common_prefix(granted, masters[0].numbers(slot))
            for node in team.nodes:
                if world.is_working(node) and node.numbers(slot)[: len(numbers)] != numbers:
                    world.checker.fail(f"{source} deletes slot {slot}, and {node} works and lacks the keys")
            if not masters[0].saves_nothing and entry.attempt in masters[0].moves.engine.finished:
                self.stored[slot] = masters[0], numbers

    def forget_files(self, node: SimulatedServer) -> None:
        """Demand nothing of the files of this node."""
        self.stored = {slot: stored for slot, stored in self.stored.items() if stored[0] is not node}

    def check_loaded(self, node: DurableNode) -> None:
        """Check the data that a process has loaded."""
        for slot, (master, numbers) in self.stored.items():
            if master is node and node.numbers(slot)[: len(numbers)] != numbers:
                self._world.checker.fail(f"{node} starts without the keys of slot {slot}, which the source has deleted")


def busy_slots_in(slots: int) -> list[int]:
    """Return the slots with keys among these bits."""
    return [slot for slot in BUSY_SLOTS if slots >> slot & 1]


def _keys_of(node: DurableNode, slot: int) -> set[tuple[bytes, int | None]]:
    table = node.server.keyspace.databases[0].table
    return {(key, table.expire_at(key)) for key in table.slot_keys(slot, -1)}


def _libraries_of(node: DurableNode) -> dict[bytes, bytes]:
    return {name: library.code for name, library in node.server.scripting.functions.current.libraries.items()}
