"""The clients of durable shards, and the check of their replies.

Always      The log of a slot (clients/keys.py) has no write twice, and none that no client sent. Each write has the
            same predecessor wherever it appears, so no copy has a gap.
Promised    The history is linearizable if all shown logs are prefixes of one log, and if each has all that was shown
            before its request began. A replica may show an older prefix. No log returns after its deletion.
            A majority has each write at the moment of its reply.
Otherwise   Replies promise nothing new. A master still shows what ``shown`` has, which dense_history.py decides.
In the end  The owner of a slot has all of ``shown``.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.clients.keys import SLOTS_WITH_KEYS
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.judges.history import History, Write
from cluster.simulation.machines.server import SimulatedServer

if TYPE_CHECKING:
    from cluster.simulation.durable.world import DurableWorld

BUSY_SLOTS: Final = SLOTS_WITH_KEYS[::4]
"""Clients use few slots, so that two masters of one slot soon get requests for the same key."""
REQUEST_MS: Final = 25


def common_prefix(one: list[int], other: list[int]) -> list[int]:
    """Return the writes with which both logs begin."""
    size = min(len(one), len(other))
    return one[: next((place for place in range(size) if one[place] != other[place]), size)]


def _may_have_lost_data(node: DurableNode) -> bool:
    return node.incarnation > 1 or not node.shard.has_data


class DurableHistory(History):
    """The requests of all clients, and the replies that they have got."""

    def __init__(self, world: DurableWorld) -> None:
        super().__init__(world)
        self._world = world
        self.shown: dict[int, list[int]] = {slot: [] for slot in BUSY_SLOTS}
        """The beginning of each log that every master of the slot must show."""
        self.only_read: Sequence[object] = ()
        """The nodes that get no writes."""
        self._eras: Counter[int] = Counter()
        """A number for each slot that grows with each :meth:`cut`. A reply counts only in the era of its request."""
        self._predecessors: dict[int, int] = {}
        self._deletions: Counter[int] = Counter()
        """The number of unanswered deletions of each slot."""
        self._deleted: dict[int, set[int]] = {}
        """For each slot that has had a deletion: the first writes of its logs that must not return."""

    def look(self, server: SimulatedServer) -> None:
        """Follow no owners and keepers: the replies are judged instead."""

    def is_promised(self, _slot: int) -> bool:
        """Return whether the shard of the slot must keep each write that a client sees now."""
        return True

    def cut(self, slot: int, numbers: list[int]) -> None:
        """Demand of a slot only what ``numbers`` has too, and count no reply to an earlier request."""
        self._eras[slot] += 1
        self.shown[slot] = common_prefix(self.shown[slot], numbers)
        if slot in self._deleted and not self.is_promised(slot):
            self._deleted[slot].clear()

    def extend(self, slot: int, numbers: list[int]) -> None:
        """Demand ``numbers`` of a slot from now on, unless a deletion is under way."""
        shown = self.shown[slot]
        if not self._deletions[slot] and numbers[: len(shown)] == shown:
            shown += numbers[len(shown) :]

    # -- requests ---------------------------------------------------------------------------------------

    def run_clients(self) -> None:
        """Send a request to each node that takes itself for the owner of a slot, and some to the other nodes."""
        self.has_clients = True
        rng = self.world.rng
        slot = rng.choice(BUSY_SLOTS)
        for node in self._world.durable_nodes if self.is_writing else ():
            if not node.is_running or node.is_starting:
                continue
            owner, myself = node.state.owners[slot], node.state.myself
            if (port := node.settings.cluster_plain_port) and rng.random() < 0.2:
                (self.write if rng.random() < 0.5 else self.read)(node, slot, port)
            elif owner is myself and rng.random() < 0.5 and node not in self.only_read:
                self.write(node, slot)
            elif owner is myself or (owner is myself.master and rng.random() < 0.2):
                self.read(node, slot)
        self.world.scheduler.after(REQUEST_MS, self.run_clients)

    def write(self, server: SimulatedServer, slot: int, port: int = 0) -> None:
        """Send a write, and check its reply."""
        known, era = len(self.shown[slot]), self._eras[slot]

        def acknowledged(number: int, length: int) -> None:
            self.writes.setdefault(slot, []).append(Write(number, slot, server, self.world.now_ms, None))
            logs = (node.numbers(slot)[:length] for node in (server, *self._world.nodes))
            numbers = next((log for log in logs if len(log) == length and log[-1] == number), None)
            if numbers is not None:
                self._check_copies(server, slot, number, era)
                self.on_reply(server, slot, numbers, known + 1, era)
            elif era == self._eras[slot] and self.is_promised(slot) and not self._deletions[slot]:
                self.world.checker.fail(f"{server} acknowledges write {number}, which no node has in its place")

        self.world.clients.write(server, slot, acknowledged, port)

    def read(self, server: SimulatedServer, slot: int, port: int = 0) -> None:
        """Send a read, and check its reply. A plain port passes it on to the master."""
        known, era = len(self.shown[slot]), self._eras[slot]

        def answered(numbers: list[int]) -> None:
            is_fresh = port or not server.replication.state.is_replica
            self.on_reply(server, slot, numbers, known if is_fresh else None, era)

        self.world.clients.read(server, slot, answered, port)

    def delete(
        self, master: DurableNode, slots: Iterable[int], *words: Word, on_done: Callable[[], None] = lambda: None
    ) -> None:
        """Send a command that deletes all keys of these slots, such as FLUSHALL."""
        firsts = {slot: self.shown[slot][:1] for slot in slots}
        for slot in firsts:
            self._deleted.setdefault(slot, set())
            self._deletions[slot] += 1
            self.cut(slot, [])
        eras = self._eras.copy()

        def answered(replies: list[Reply]) -> None:
            is_done = not isinstance(replies[0], Exception)
            for slot, first in firsts.items():
                if is_done and eras[slot] == self._eras[slot] and self.is_promised(slot):
                    self._deleted[slot].update(first)
                self._deletions[slot] -= 1
                self._eras[slot] += 1
            if is_done:
                on_done()

        master.request([list(words)], answered)

    # -- replies ----------------------------------------------------------------------------------------

    def on_reply(self, node: SimulatedServer, slot: int, numbers: list[int], least: int | None, era: int) -> None:
        """Check a log that a client sees. It must have ``least`` writes; None if it is a replica's."""
        self._check_log(node, slot, numbers)
        shown = self.shown[slot]
        if era != self._eras[slot]:
            return
        if least is None:
            may_be_older = slot in self._deleted and (not shown or numbers[:1] != shown[:1])
            if may_be_older or not self.is_promised(slot) or not self._is_member(node):
                return
        elif len(numbers) < least:
            self.world.checker.fail(f"{node} shows {len(numbers)} writes of slot {slot}, and clients know {least}")
        if numbers[: len(shown)] != shown[: len(numbers)]:
            self.world.checker.fail(f"{node} shows slot {slot} without a write that a client has seen")
        if numbers and numbers[0] in self._deleted.get(slot, ()):
            self.world.checker.fail(f"{node} shows keys of slot {slot} that were deleted")
        if self.is_promised(slot):
            self.extend(slot, numbers)

    def _check_copies(self, master: SimulatedServer, slot: int, number: int, era: int) -> None:
        """Check that a majority has an acknowledged write, unless a member may have lost its data in the meantime."""
        assert isinstance(master, DurableNode)
        charter = master.shard.charter
        if not master.leads or charter.mode != "yes" or era != self._eras[slot] or slot in self._deleted:
            return
        members = [node for node in self._world.durable_nodes if node.node_id in charter.members]
        is_settled = master.durability.commits.committed >= charter.position[1]
        if is_settled and len(members) == len(charter.members) and master.numbers(slot):
            if sum(number in node.numbers(slot) or _may_have_lost_data(node) for node in members) < charter.quorum:
                self.world.checker.fail(f"{master} acknowledges write {number}, which no majority has")

    @staticmethod
    def _is_member(node: SimulatedServer) -> bool:
        return isinstance(node, DurableNode) and node.durability.is_wanted

    def _check_log(self, node: SimulatedServer, slot: int, numbers: list[int]) -> None:
        if numbers and max(numbers) > self.world.clients.issued:
            self.world.checker.fail(f"{node} has a write that no client sent")
        for before, number in pairwise([-slot, *numbers]):
            if self._predecessors.setdefault(number, before) != before:
                self.world.checker.fail(f"{node} has write {number} twice, or after a gap, in slot {slot}")

    def check_end(self) -> None:
        for slot, shown in self.shown.items():
            owner = self.world.owner_of(slot)
            if owner is None:
                self.world.checker.fail(f"slot {slot} has no master")
            self.on_reply(owner, slot, owner.numbers(slot), len(shown), self._eras[slot])

    def losses(self) -> dict[str, int]:
        """Return the number of acknowledged writes that are gone: by a deletion, or while no promise held."""
        kept = {number for slot in self.writes for node in self._world.nodes for number in node.numbers(slot)}
        gone = (slot for slot, writes in self.writes.items() for write in writes if write.number not in kept)
        return dict(sorted(Counter("deletion" if slot in self._deleted else "no promise" for slot in gone).items()))

    # -- events: no loss gets a window --------------------------------------------------------------------

    def move_begun(self, slots: int, target: SimulatedServer) -> None:
        """Note that a whole move of these slots has begun, to the shard of ``target``."""

    def restarted(self, server: SimulatedServer) -> None:
        """Check the logs that a process has loaded."""
        for slot in BUSY_SLOTS:
            self._check_log(server, slot, server.numbers(slot))
