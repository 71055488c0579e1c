"""The move of one slot with CLUSTER SETSLOT and MIGRATE, in the steps of redis-cli. Other faults go on meanwhile."""

from __future__ import annotations

from collections.abc import Generator
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import PORT

if TYPE_CHECKING:
    from cluster.simulation.world import World

Steps: TypeAlias = Generator[tuple[SimulatedNode, list[Word]], Reply, None]
"""Commands, each with its node. The generator gets their replies."""

RETRY_MS: Final = 200
KEYS_AT_ONCE: Final = 5


class KeyByKeyMove:
    """An operator who moves a slot. Once keys may have moved, he begins again after every error."""

    def __init__(self, world: World, slot: int, source: SimulatedNode, target: SimulatedNode) -> None:
        self._world, self._slot, self._source, self._target = world, slot, source, target
        self._must_finish = False
        self._greatest_epoch = 0

    def open(self) -> None:
        """Mark the slot as importing and as migrating, and do not go on."""
        self._world.moving_slots.add(self._slot)
        self._advance(self._opening(), None)

    def run(self) -> None:
        """Begin the move. The slot is in ``world.moving_slots`` until its end."""
        self._world.moving_slots.add(self._slot)
        self._advance(self._moving(), None)

    def _opening(self) -> Steps:
        yield self._target, ["CLUSTER", "SETSLOT", self._slot, "IMPORTING", self._source.node_id]
        yield self._source, ["CLUSTER", "SETSLOT", self._slot, "MIGRATING", self._target.node_id]

    def _moving(self) -> Steps:
        source, target, slot = self._source, self._target, self._slot
        if target.state.owners[slot] is not target.state.myself:
            yield from self._opening()
            self._must_finish = True
            while keys := (yield source, ["CLUSTER", "GETKEYSINSLOT", slot, KEYS_AT_ONCE]):
                yield source, ["MIGRATE", target.ip, PORT, "", 0, 5000, "REPLACE", "KEYS", *keys]
            yield target, ["CLUSTER", "SETSLOT", slot, "NODE", target.node_id]
        yield source, ["CLUSTER", "SETSLOT", slot, "NODE", target.node_id]

    def _advance(self, steps: Steps, reply: Reply) -> None:
        world = self._world
        if isinstance(reply, Exception):
            world.trace("world", f"refused: {reply}")
            if self._must_finish:
                world.scheduler.after(RETRY_MS, self._begin_again)
                return
            steps.close()
        try:
            node, words = steps.send(reply)
        except StopIteration:
            world.moving_slots.discard(self._slot)
            return

        def answered(replies: list[Reply]) -> None:
            if words[-2:] == ["NODE", node.node_id] and replies == [b"OK"]:
                self._check_epoch(node)
            world.scheduler.after(1, lambda: self._advance(steps, replies[0]))

        self._greatest_epoch = node.state.max_epoch()
        node.request([words], answered)

    def _check_epoch(self, target: SimulatedNode) -> None:
        if target.state.myself.config_epoch < self._greatest_epoch:
            self._world.checker.fail(f"{target} claims an imported slot, and not under the greatest epoch")

    def _begin_again(self) -> None:
        self._source, self._target = self._master_of(self._source), self._master_of(self._target)
        self.run()

    def _master_of(self, node: SimulatedNode) -> SimulatedNode:
        return self._world.server_at(node.replication.state.master_host) or node
