"""The clients of durable shards. No window of allowed loss is open here.

Check       The key of a slot is a list to which each write appends its own number, and each reply shows the whole list.
            The history is linearizable if all shown lists are prefixes of one list, and if each has all that was shown
            before its request began. A replica may show an older prefix. In the end, the owner has all that was shown.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.simulation.durable.node import DurableNode
from cluster.simulation.judges.history import History, Write
from cluster.simulation.machines.data_set import SLOTS_WITH_KEYS, Command
from cluster.simulation.machines.server import SimulatedServer

if TYPE_CHECKING:
    from cluster.simulation.durable.world import DurableWorld

BUSY_SLOTS: Final = SLOTS_WITH_KEYS[::4]
"""Clients use few slots, so that two masters of one slot soon get requests for the same key."""
REQUEST_MS: Final = 25


class DurableHistory(History):
    """The requests of all clients, and the replies that they have got."""

    def __init__(self, world: DurableWorld) -> None:
        super().__init__(world)
        self._world = world
        self.shown: dict[int, list[int]] = {slot: [] for slot in BUSY_SLOTS}
        self.only_read: Sequence[object] = ()
        """The nodes that get no writes."""
        self.deletes_percent = 0

    def is_promised(self, _slot: int) -> bool:
        """Return whether the shard of the slot must keep its writes now."""
        return True

    def _answer(self, node: DurableNode, _slot: int, on_reply: Callable[[], None], *writes: Command) -> None:
        node.answer(on_reply, *writes)

    def run_clients(self) -> None:
        """Send a request to each node that takes itself for the owner of a slot, and a read to a replica."""
        self.has_clients = True
        rng = self.world.rng
        slot = rng.choice(BUSY_SLOTS)
        for node in self._world.durable_nodes if self.is_writing else ():
            owner, myself = node.state.owners[slot], node.state.myself
            if owner is myself:
                is_write = rng.random() < 0.5 and node not in self.only_read
                node.deliver(partial(self._request, node, slot, len(self.shown[slot]), is_write=is_write))
            elif owner is myself.master and rng.random() < 0.2 and node.admits_clients():
                self._answer(node, slot, partial(self._check, node, slot, list(node.data.writes.get(slot, ())), 0))
        self.world.scheduler.after(REQUEST_MS, self.run_clients)

    def _request(self, node: DurableNode, slot: int, known: int, *, is_write: bool) -> None:
        """Run a request that began when clients knew ``known`` writes of the slot."""
        if node.state.owners[slot] is not node.state.myself or node.moves.holds(slot, is_write=is_write):
            return
        if not node.accepts_queries() or (is_write and node.durability.is_wanted and not node.admits_clients()):
            return  # Reads skip that check, because tickets alone must make them safe.
        numbers = list(node.data.writes.get(slot, ()))
        if not is_write:
            self._answer(node, slot, partial(self._check, node, slot, numbers, known))
        elif not node.refuses_writes():
            self.issued += 1
            is_delete = self.deletes_percent and self.world.rng.randrange(100) < self.deletes_percent
            write = Write(-self.issued if is_delete else self.issued, slot, node, self.world.now_ms, None)

            def acknowledge() -> None:
                self.writes.setdefault(slot, []).append(write)
                self._check(node, slot, [*numbers, write.number], known + 1)

            self._answer(node, slot, acknowledge, (b"ADD", b"%d" % slot, b"%d" % write.number))

    def _check(self, node: SimulatedServer, slot: int, numbers: list[int], least: int) -> None:
        shown = self.shown[slot]
        if len(numbers) < least:
            self.world.checker.fail(f"{node} shows {len(numbers)} writes of slot {slot}, and clients know {least}")
        if numbers[: len(shown)] != shown[: len(numbers)]:
            self.world.checker.fail(f"{node} shows slot {slot} without a write that a client has seen")
        shown += numbers[len(shown) :]

    def check_end(self) -> None:
        for slot, shown in self.shown.items():
            owner = self.world.owner_of(slot)
            if owner is None:
                self.world.checker.fail(f"slot {slot} has no master")
            self._check_numbers(owner, owner.data.writes.get(slot, []))
            if self.is_promised(slot):
                self._check(owner, slot, owner.data.writes.get(slot, []), len(shown))

    def take_slots(self, server: SimulatedServer, slots: Iterable[int]) -> None:
        """Note no owner, so that no loss gets a window."""
