"""The jobs that give slots to other masters: ``reshard``, ``rebalance`` and ``fix``."""

from __future__ import annotations

from typing import Final

from cluster.simulation.clients.items import Item
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.operator import advice
from cluster.simulation.operator.job import Job, Words, master_of, owner_of
from cluster.simulation.steps.flow import Steps
from cluster.simulation.world import World
from cluster.slots.hashing import SLOT_COUNT

_ORDER_MS: Final = 2000
"""SETSLOT waits for the replicas, and MIGRATE for its target."""
_SYNC_MS: Final = 1100
_THRESHOLD_PERCENT: Final = 0.1


def _masters(world: World) -> list[Node]:
    return [node for node in world.present if node.is_master and node.state.myself.slot_count]


def _open_slots(nodes: list[Node]) -> str:
    slots = {slot for node in nodes if node.is_master for slot in (*node.state.migrating, *node.state.importing)}
    return f"the slots {sorted(slots)} are open" if slots else ""


def _save_moved_keys(world: World) -> None:
    """Bring a move key by key into the files. As in Redis, a start from older files brings its keys back."""
    for node in world.present:
        if not node.settings.appendonly and node.settings.save:
            world.run_until(lambda: node.order("SAVE"))  # noqa: B023
    if any(node.settings.appendonly and node.settings.appendfsync != "always" for node in world.present):
        world.run(_SYNC_MS)


class Reshard(Job):
    """``reshard``: some slots in use go to the shard of ``target``."""

    def __init__(self, world: World, slots: list[int], target: Node, options: Words) -> None:
        super().__init__(world)
        self._slots, self._target, self._options = slots, target, options

    def _stayed(self) -> list[int]:
        roles = self.world.judge.roles
        return [slot for slot in self._slots if not roles.are_of_one_shard(owner_of(self.world, slot), self._target)]

    def words(self) -> Words:
        ranges, master = ",".join(map(str, self._stayed())), master_of(self.world, self._target)
        return ranges and ("reshard", self.contact(), "--to", master.node_id, "--ranges", ranges, *self._options)

    def missing(self, nodes: list[Node]) -> str:
        return f"the slots {self._stayed()} have not moved" if self._stayed() else _open_slots(nodes)

    def recover(self) -> None:
        if "--key-by-key" in self._options:
            advice.repair(self.world)
            Fix(self.world, ()).carry_out()
        super().recover()


def reshard(world: World, nodes: list[Node], *options: int | str) -> None:
    """Move one or two slots in use to the shard of a node, or to any other. A shard with an absent node takes part."""
    masters = [node for node in _masters(world) if not (node.is_durable and "--key-by-key" in options)]
    moves = [
        (slot, target)
        for slot in world.slots
        for target in nodes or masters
        if owner_of(world, slot) in masters and owner_of(world, slot) is not target
    ]
    lacking = [node for absent in world.away for node in world.shard_of(absent)]
    near = [(slot, target) for slot, target in moves if target in lacking or owner_of(world, slot) in lacking]
    if moves:
        slot, target = world.rng.choice(near or moves)
        second = world.rng.choice([slot] * len(moves) + [other for other, taker in moves if taker is target])
        Reshard(world, sorted({slot, second}), target, options).carry_out()
        if "--key-by-key" in options:
            _save_moved_keys(world)


class Rebalance(Job):
    """``rebalance``: a master gets a slightly other weight. The lowest slots move, and some are in use."""

    def __init__(self, world: World, node: Node, percent: int) -> None:
        super().__init__(world)
        self._node, self._weight, self._others = node, percent / 100, len(_masters(world)) - 1

    def words(self) -> Words:
        weight = f"{master_of(self.world, self._node).node_id}={self._weight}"
        return "rebalance", self.contact(), "--weight", weight, "--threshold", str(_THRESHOLD_PERCENT)

    def missing(self, nodes: list[Node]) -> str:
        share = SLOT_COUNT * self._weight / (self._weight + self._others)
        master = master_of(self.world, self._node)
        count = master.state.myself.slot_count
        is_wrong = master in nodes and master.is_master and abs(count - share) > 2 + share * _THRESHOLD_PERCENT / 100
        return f"{master} has {count} slots instead of {share:.0f}" if is_wrong else ""


class Fix(Job):
    """``fix``: no slot stays open or without an owner. ``strays`` are keys that must reach the owner of their slot."""

    def __init__(self, world: World, options: Words, strays: tuple[Item, ...] = ()) -> None:
        super().__init__(world)
        self._options, self._strays = options, strays

    def words(self) -> Words:
        return "fix", self.contact(), *self._options

    def missing(self, nodes: list[Node]) -> str:
        for item in self._strays:
            if [node for node in _masters(self.world) if item.value_on(node)] != [owner_of(self.world, item.slot)]:
                return f"{item} is not on its owner alone"
        uncovered = [slot for slot in self.world.slots if not any(node.claims(slot) for node in nodes)]
        return f"the slots {uncovered} have no owner" if uncovered and self.is_undisturbed() else _open_slots(nodes)

    def recover(self) -> None:
        advice.repair(self.world)  # A client cannot read an item whose keys are on two nodes.


def _ordinary_move(world: World) -> tuple[int, Node, Node] | None:
    """Draw a slot in use, its master, and another master, both of ordinary shards."""
    masters = [node for node in _masters(world) if not node.is_durable]
    moves = [(slot, owner_of(world, slot), target) for slot in world.slots for target in masters]
    moves = [(slot, source, target) for slot, source, target in moves if source in masters and source is not target]
    return world.rng.choice(moves) if moves else None


def abandon_move(world: World, _nodes: list[Node], orders: int) -> None:
    """Move a slot by hand, and stop after 1: IMPORTING, 2: MIGRATING, 3 and more: a key with each further order."""
    if move := _ordinary_move(world):
        slot, source, target = move
        target.command("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id, wait_ms=_ORDER_MS)
        if orders > 1:
            source.command("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id, wait_ms=_ORDER_MS)
        for key in source.command("CLUSTER", "GETKEYSINSLOT", slot, max(orders - 2, 0)):
            source.command("MIGRATE", target.ip, PORT, key, 0, _ORDER_MS, wait_ms=_ORDER_MS)


def uncover(world: World, _nodes: list[Node]) -> None:
    """Let the master of an ordinary shard give up a slot in use. It keeps the keys."""
    if move := _ordinary_move(world):
        move[1].order("CLUSTER", "DELSLOTS", move[0])


def fix(world: World, _nodes: list[Node], *options: int | str) -> None:
    """Run ``fix``, which must leave no slot open or without an owner."""
    Fix(world, options).carry_out()
    _save_moved_keys(world)


def fix_stray_key(world: World, _nodes: list[Node]) -> None:
    """Put a key on a master that does not own its slot, and let ``fix`` find it."""
    if move := _ordinary_move(world):
        slot, source, target = move
        stray = Item(slot, (tag_of(slot) + b"stray%d" % world.now_ms,))
        target.command("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id, wait_ms=_ORDER_MS)
        target.request([["ASKING"], ["SET", stray.keys[0], 1]], lambda _replies: None)
        world.run_until(lambda: stray.value_on(target))
        target.command("CLUSTER", "SETSLOT", slot, "STABLE", wait_ms=_ORDER_MS)
        Fix(world, ("--search-multiple-owners",), (stray,)).carry_out()
        _save_moved_keys(world)


STEPS: Final[Steps] = {
    "reshard": reshard,
    # Give a master this weight, in percent of the others' weight.
    "rebalance": lambda world, nodes, percent: Rebalance(world, nodes[0], percent).carry_out(),
    "abandon-move": abandon_move,
    "uncover": uncover,
    "fix": fix,
    "fix-stray-key": fix_stray_key,
}
