"""The jobs that give slots to other masters: ``reshard``, ``rebalance`` and ``fix``."""

from __future__ import annotations

from typing import Final

from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.operator import advice
from cluster.simulation.operator.canary_keys import Content, canary_keys_in, new_key, owner_of
from cluster.simulation.operator.job import Job, Words, master_of
from cluster.simulation.steps.flow import Steps
from cluster.simulation.world import World
from cluster.slots.hashing import SLOT_COUNT

_COMMAND_TIMEOUT_MS: Final = 2000
"""SETSLOT waits for the replicas, and MIGRATE for its target."""
_SYNC_MS: Final = 1100
_THRESHOLD_PERCENT: Final = 0.1


def _masters(world: World) -> list[Node]:
    return [node for node in world.present if node.is_master and node.state.myself.slot_count]


def _open_slots(nodes: list[Node]) -> str:
    slots = {slot for node in nodes if node.is_master for slot in (*node.state.migrating, *node.state.importing)}
    return f"the slots {sorted(slots)} are open" if slots else ""


def _save_moved_keys(world: World) -> None:
    """Persist the result of a key-by-key migration.

    As in Redis, a restart from older files brings the moved keys back.
    """
    for node in world.present:
        if not node.settings.appendonly and node.settings.save:
            world.run_until(lambda: node.try_command("SAVE"))  # noqa: B023
    if any(node.settings.appendonly and node.settings.appendfsync != "always" for node in world.present):
        world.run(_SYNC_MS)


class Reshard(Job):
    """``reshard``: some slots in use go to the shard of ``target``."""

    def __init__(self, world: World, slots: list[int], target: Node, options: Words) -> None:
        super().__init__(world)
        self._slots, self._target, self._options = slots, target, options

    def slots_near(self, node: Node) -> list[int]:
        return self._slots

    def _stayed(self) -> list[int]:
        return [slot for slot in self._slots if not self.world.checker.owners.is_in_shard(slot, self._target)]

    def command_line(self) -> Words:
        ranges, master = ",".join(map(str, self._stayed())), master_of(self.world, self._target)
        return ranges and ("reshard", self.contact(), "--to", master.node_id, "--ranges", ranges, *self._options)

    def missing(self, nodes: list[Node]) -> str:
        return f"the slots {self._stayed()} have not moved" if self._stayed() else _open_slots(nodes)

    def recover(self) -> None:
        if "--key-by-key" in self._options:
            advice.repair(self.world)
            self.require_canary_keys(is_done=self.is_undisturbed())
            self.forget_canary_keys()  # The next job writes some.
            Fix(self.world, ()).execute()
        super().recover()


def reshard(world: World, nodes: list[Node], *options: int | str) -> None:
    """Move one or two slots in use to the shard of a node, or to any other. A shard with an absent node takes part."""
    masters = [node for node in _masters(world) if not (node.is_durable and "--key-by-key" in options)]
    migrations = [
        (slot, target)
        for slot in world.slots
        for target in nodes or masters
        if owner_of(world, slot) in masters and owner_of(world, slot) is not target
        if target.is_durable or not owner_of(world, slot).is_durable
    ]
    lacking = [node for absent in world.away for node in world.shard_of(absent)]
    near = [(slot, target) for slot, target in migrations if target in lacking or owner_of(world, slot) in lacking]
    if migrations:
        slot, target = world.rng.choice(near or migrations)
        others = [other for other, recipient in migrations if recipient is target]
        neighbours = [other for other in others if other != slot and owner_of(world, other) is owner_of(world, slot)]
        second = world.rng.choice(world.rng.choice((others, neighbours, neighbours)) or [slot])
        Reshard(world, sorted({slot, second}), target, options).execute()
        if "--key-by-key" in options:
            _save_moved_keys(world)


class Rebalance(Job):
    """``rebalance``: a master gets a slightly other weight. The lowest slots move, and some are in use."""

    def __init__(self, world: World, node: Node, percent: int) -> None:
        super().__init__(world)
        self._node, self._weight, self._others = node, percent / 100, len(_masters(world)) - 1

    def command_line(self) -> Words:
        weight = f"{master_of(self.world, self._node).node_id}={self._weight}"
        return "rebalance", self.contact(), "--weight", weight, "--threshold", str(_THRESHOLD_PERCENT)

    def missing(self, nodes: list[Node]) -> str:
        share = SLOT_COUNT * self._weight / (self._weight + self._others)
        master = master_of(self.world, self._node)
        count = master.state.myself.slot_count
        is_wrong = master in nodes and master.is_master and abs(count - share) > 2 + share * _THRESHOLD_PERCENT / 100
        return f"{master} has {count} slots instead of {share:.0f}" if is_wrong else ""


def rebalance(world: World, nodes: list[Node], percent: int) -> None:
    """Run ``rebalance``, unless it would have to refuse durable slots for an ordinary shard."""
    if len({node.is_durable for node in _masters(world)}) == 1:
        Rebalance(world, nodes[0], percent).execute()


class Fix(Job):
    """``fix``: no slot stays open or without an owner. The owner gets the stray keys that it lacks, and keeps its own.

    A stray copy with another value stays where it is, unless a migration to that master replaces it.
    """

    def __init__(self, world: World, options: Words) -> None:
        super().__init__(world)
        self._options = options
        strays = self.cli.strays
        lacking = [item for item in strays if item.value_on(owner_of(world, item.slot)) is None]
        self._returned = {item: value for item in lacking if (value := item.value_on(strays[item])) is not None}
        self._opened = [slot for node in _masters(world) for slot in (*node.state.migrating, *node.state.importing)]
        self._slots = [*self._opened, *(item.slot for item in strays)]

    def command_line(self) -> Words:
        is_hidden = any(item.slot not in self._opened for item in self.cli.strays)  # The search costs some seconds.
        return "fix", self.contact(), *self._options, *["--search-multiple-owners"] * is_hidden

    def slots_near(self, node: Node) -> list[int]:
        return self._slots or super().slots_near(node)

    def has_succeeded(self) -> bool:
        """Count a run that has only left copies with other values."""
        has_left_copies = self.cli.status == 1 and self.cli.has_printed("has a different value, which clients see")
        has_failed = any(map(self.cli.has_printed, ("[ERR] Still", "Lost the connection", "Could not connect")))
        return self.cli.status == 0 or (has_left_copies and not has_failed)

    def expected_canary_keys(self, before: Content) -> Content:
        return before | self._returned

    def missing(self, nodes: list[Node]) -> str:
        for item in self._returned:
            if [node for node in _masters(self.world) if item.value_on(node)] != [owner_of(self.world, item.slot)]:
                return f"{item} is not on its owner alone"
        uncovered = [slot for slot in self.world.slots if not any(node.claims(slot) for node in nodes)]
        return f"the slots {uncovered} have no owner" if uncovered and self.is_undisturbed() else _open_slots(nodes)

    def recover(self) -> None:
        advice.repair(self.world)  # A client cannot read an item whose keys are on two nodes.


def _ordinary_move(world: World) -> tuple[int, Node, Node] | None:
    """Draw a slot in use, its master, and another master, both of ordinary shards."""
    masters = [node for node in _masters(world) if not node.is_durable]
    sources = [(slot, source) for slot in world.slots if (source := owner_of(world, slot)) in masters]
    migrations = [(slot, source, target) for slot, source in sources for target in masters if target is not source]
    return world.rng.choice(migrations) if migrations else None


def _set_slot(node: Node, slot: int, *words: str) -> None:
    node.command("CLUSTER", "SETSLOT", slot, *words, wait_ms=_COMMAND_TIMEOUT_MS)


def _migrate(source: Node, target: Node, key: bytes, *options: str) -> None:
    source.command("MIGRATE", target.ip, PORT, key, 0, _COMMAND_TIMEOUT_MS, *options, wait_ms=_COMMAND_TIMEOUT_MS)


def _leave_copies(world: World, slot: int, source: Node, target: Node) -> None:
    """Leave two copies on the target, as a MIGRATE that times out does. A client then changes one at the source."""
    items = [new_key(world, slot) for _ in range(2)]
    for item in items:
        source.command("SET", item.keys[0], "old", wait_ms=_COMMAND_TIMEOUT_MS)
        _migrate(source, target, item.keys[0], "COPY")
    source.command("SET", items[0].keys[0], "new", wait_ms=_COMMAND_TIMEOUT_MS)
    world.cli.strays |= dict.fromkeys(items, target)


def abandon_move(world: World, nodes: list[Node], orders: int, copies: str = "") -> None:
    """Migrate a slot by hand, and stop after a number of commands.

    The first is IMPORTING, the second MIGRATING, and each further one moves a key. The target is the named master or
    any other. With the word ``copies``, some keys are on both nodes.
    """
    if move := _ordinary_move(world):
        slot, source, target = *move[:2], nodes[0] if nodes else move[2]
        _set_slot(target, slot, "IMPORTING", source.node_id)
        if copies == "copies":
            _leave_copies(world, slot, source, target)
        if orders > 1:
            _set_slot(source, slot, "MIGRATING", target.node_id)
        lasting = [item.keys[0] for item, value in canary_keys_in(world).items() if item.slot == slot and value]
        listed = source.command("CLUSTER", "GETKEYSINSLOT", slot, orders, wait_ms=_COMMAND_TIMEOUT_MS)
        keys = dict.fromkeys([*lasting[:1], *listed])
        copied = [item.keys[0] for item in world.cli.strays]
        for key in [key for key in keys if key not in copied][: max(orders - 2, 0)]:
            _migrate(source, target, key)


def leave_strays(world: World, _nodes: list[Node], state: str) -> None:
    """Leave keys on a master that does not own their slot, which is ``importing`` or ``stable`` there.

    The owner lacks one of them, has one with the same value, and has one with a newer value.
    """
    if move := _ordinary_move(world):
        slot, source, target = move
        _set_slot(target, slot, "IMPORTING", source.node_id)
        _leave_copies(world, slot, source, target)
        item = new_key(world, slot)
        source.command("SET", item.keys[0], "moved", wait_ms=_COMMAND_TIMEOUT_MS)
        _migrate(source, target, item.keys[0])
        world.cli.strays[item] = target
        if state == "stable":
            _set_slot(target, slot, "STABLE")


def _delete_strays(world: World) -> None:
    """Delete the copies that ``fix`` has left, by hand. They would be in the way of a later move."""
    if any(item.slot in owner_of(world, item.slot).state.migrating for item in world.cli.strays):
        return  # ``fix`` has refused to finish this migration, and STABLE would break it.
    for item, holder in world.cli.strays.items():
        if not holder.claims(item.slot) and item.value_on(holder) is not None:
            _set_slot(holder, item.slot, "IMPORTING", owner_of(world, item.slot).node_id)
            holder.request([["ASKING"], ["DEL", item.keys[0]]], lambda _replies: None)
            world.run_until(lambda: item.value_on(holder) is None)  # noqa: B023
            _set_slot(holder, item.slot, "STABLE")
    world.cli.strays.clear()


def uncover(world: World, _nodes: list[Node]) -> None:
    """Let the master of an ordinary shard give up a slot in use. It keeps the keys."""
    if move := _ordinary_move(world):
        move[1].try_command("CLUSTER", "DELSLOTS", move[0])


def fix(world: World, _nodes: list[Node], *options: int | str) -> None:
    """Run ``fix``, which must leave no slot open or without an owner."""
    Fix(world, options).execute()
    _delete_strays(world)
    _save_moved_keys(world)


STEPS: Final[Steps] = {
    "reshard": reshard,
    # Give a master this weight, in percent of the others' weight.
    "rebalance": rebalance,
    "abandon-move": abandon_move,
    "leave-strays": leave_strays,
    "uncover": uncover,
    "fix": fix,
}
