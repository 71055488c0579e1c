"""The clients of durable shards, and the operator who moves slots. No window of allowed loss is open here.

Check       The key of a slot is a list to which each write appends its own number, and each reply shows the whole list.
            The history is linearizable if all shown lists are prefixes of one list, and if each has all that was shown
            before its request began. A replica may show an older prefix. In the end, the owner has all that was shown.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.errors import CommandError
from cluster.gossip.effects import Effect
from cluster.simulation.data_set import SLOTS_WITH_KEYS, Command
from cluster.simulation.durable_node import DurableNode
from cluster.simulation.history import History, Write
from cluster.simulation.server import SimulatedServer

if TYPE_CHECKING:
    from cluster.simulation.durable_world import DurableWorld

BUSY_SLOTS: Final = SLOTS_WITH_KEYS[::4]
"""Clients use few slots, so that two masters of one slot soon get requests for the same key."""
REQUEST_MS: Final = 25
STEP_MS: Final = 1500
"""The time after which the operator repeats a step that got no reply."""


class DurableHistory(History):
    """The requests of all clients, and the replies that they have got."""

    def __init__(self, world: DurableWorld) -> None:
        super().__init__(world)
        self._world = world
        self.shown: dict[int, list[int]] = {slot: [] for slot in BUSY_SLOTS}
        self.slot_move: SlotMove | None = None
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

    def _request(self, node: DurableNode, slot: int, known: int, *, is_write: bool, is_asking: bool = False) -> None:
        """Run a request that began when clients knew ``known`` writes of the slot."""
        state = node.state
        is_owner = state.owners[slot] is state.myself
        if not (is_owner or (is_asking and slot in state.importing)):
            return
        if not node.accepts_queries() or (is_write and node.durability.is_wanted and not node.admits_clients()):
            return  # Reads skip that check, because tickets alone must make them safe.
        numbers = list(node.data.writes.get(slot, ()))
        if is_owner and slot in state.migrating and not numbers:
            target = self._world.by_id(state.migrating[slot].node_id)
            ask = partial(self._request, target, slot, known, is_write=is_write, is_asking=True)
            node.answer(partial(target.deliver, ask))
        elif not is_write:
            self._answer(node, slot, partial(self._check, node, slot, numbers, known))
        elif not node.refuses_writes() and not (self.slot_move and self.slot_move.locked == (node, slot)):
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


class SlotMove:
    """The move of one slot in the steps of redis-cli. After a failover, the operator goes on with the new master."""

    def __init__(self, world: DurableWorld, slot: int, source: DurableNode, target: DurableNode) -> None:
        self._world = world
        self._slot = slot
        self._shard_ids = (source.shard.charter.shard_id, target.shard.charter.shard_id)
        self._steps = [self._import, self._migrate, self._move_key, self._finish_target, self._finish_source]
        self._attempt = 0
        self.locked: tuple[DurableNode, int] | None = None
        """The node and the slot to which writes wait, because MIGRATE is under way."""
        self._try()

    @property
    def is_done(self) -> bool:
        return not self._steps

    def _try(self) -> None:
        self._attempt += 1
        self.locked = None
        if self.is_done:
            return
        self._world.scheduler.after(STEP_MS, self._in_this_attempt(self._try))
        source, target = map(self._world.master_of_shard, self._shard_ids)
        if source is not None and target is not None:
            self._world.trace("operator", f"slot {self._slot}: {self._steps[0].__name__} {source.name} {target.name}")
            self._steps[0](source, target)
            if self._steps[0] == self._finish_target and source.settings.appendfsync == "always":
                self._interrupt(self._world.rng.choice((source, target, None)))

    def _interrupt(self, node: DurableNode | None) -> None:
        """Cut the power of a master while the slot changes hands. Random faults seldom hit these milliseconds."""
        if node is not None:
            self._world.trace("world", f"FAULT cut-power {node.name}")
            node.cut_power()
            self._world.scheduler.after(STEP_MS, lambda: None if node.is_running else node.start())

    def _in_this_attempt(self, action: Callable[[], None]) -> Callable[[], None]:
        attempt = self._attempt
        return lambda: action() if attempt == self._attempt else None

    def _go_on(self) -> None:
        del self._steps[0]
        self._attempt += 1
        self.locked = None
        self._world.scheduler.after(self._world.rng.choice((1, 50, 800)), self._try)

    def _order(self, node: DurableNode, order: Callable[[int, str, int], Sequence[Effect]], other: DurableNode) -> None:
        try:
            node.order(partial(order, self._slot, other.state.myself.node_id))
        except CommandError as refusal:
            self._world.trace(node.name, f"refused: {refusal.message.decode()}")
        else:
            node.answer(self._in_this_attempt(self._go_on))

    def _import(self, source: DurableNode, target: DurableNode) -> None:
        self._order(target, target.engine.operations.set_slot_importing, source)

    def _migrate(self, source: DurableNode, target: DurableNode) -> None:
        self._order(source, source.engine.operations.set_slot_migrating, target)

    def _move_key(self, source: DurableNode, target: DurableNode) -> None:
        """Ask the source for the keys of the slot, then send MIGRATE with REPLACE."""
        slot, leadership = self._slot, (source.incarnation, source.shard.term)

        def write(node: DurableNode, then: Callable[[], None], command: Command) -> None:
            is_same = leadership == (source.incarnation, source.shard.term)
            if is_same and node.admits_clients() and not node.refuses_writes():
                node.answer(self._in_this_attempt(then), command)

        def copy() -> None:
            self.locked = (source, slot)
            value = b",".join([b"%d" % number for number in source.data.writes.get(slot, ())])
            write(target, partial(write, source, self._go_on, (b"DEL", b"%d" % slot)), (b"PUT", b"%d" % slot, value))

        source.answer(self._in_this_attempt(copy if slot in source.data.writes else self._go_on))

    def _finish_target(self, _source: DurableNode, target: DurableNode) -> None:
        self._order(target, target.engine.operations.set_slot_node, target)

    def _finish_source(self, source: DurableNode, target: DurableNode) -> None:
        self._order(source, source.engine.operations.set_slot_node, target)
