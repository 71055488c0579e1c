"""Steps that start slot migrations without the CLI, wait for their states, and disrupt their connections.

``migrate node1 slot0`` migrates the slot from its owner to the master of node1's shard. Omitted arguments are chosen at
random. Instead of a slot, ``every-slot`` means all slots of a source, and ``back`` reverses the last migration. These
steps and ``until-move`` bind the names ``source`` and ``target`` to the two masters.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from cluster.node.migration.libraries import DIFFERENT_CODE
from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.steps.flow import PATIENCE_MS, Steps, Wait
from cluster.simulation.system.network import Endpoint
from cluster.simulation.world import World
from cluster.slots.exports import Export
from cluster.slots.exports import State as ExportState
from cluster.slots.imports import Import
from cluster.slots.imports import State as ImportState
from cluster.slots.ledger import Phase
from cluster.slots.ranges import bits_to_ranges, lowest_slot

STATES: Final[dict[str, ExportState | ImportState]] = {
    f"{side}:{state.name.lower().replace('_', '-')}": state
    for side, states in (("export", ExportState), ("import", ImportState))
    for state in states
}
"""The states for which ``until-move`` can wait, such as ``export:recording-grant``."""
_USUAL_WAYS: Final[tuple[list[ExportState | ImportState], ...]] = (
    [state for state in ExportState if state.name not in ("RESUMING", "TAKING_BACK")],
    [state for state in ImportState if state.name not in ("IN_DOUBT", "DELETING", "DENYING")],
)
"""The states of each side in a move without faults, in their order.

One event-loop iteration of a node can go through several.
"""
ROUSING_MS: Final = 1000
ROUSING_PAUSE_MS: Final = 60
KEYS_AT_ONCE: Final = 5
RETRY_MS: Final = 200
MIGRATE_MS: Final = 5000


class MigrationRequest(NamedTuple):
    source: Node
    target: Node
    slots: int
    """One bit for each slot."""


def _plan(world: World, nodes: list[Node], what: int | str) -> MigrationRequest | None:
    """Return the migration that a step's arguments describe, or None if a master is missing."""
    if what == "back":
        if world.last_migration is None:
            return None
        nodes, slots = [world.last_migration.source], world.last_migration.slots
    else:
        slots = 1 << (what if isinstance(what, int) else _choose_slot(world, nodes))
    source = world.owner_of(lowest_slot(slots))
    if source is None:
        return None
    masters = [node for node in world.present if node.is_master and node.state.myself.slot_count]
    candidates = world.shard_of(nodes[0])[:1] if nodes else masters
    targets = [node for node in candidates if node.is_master and node not in world.shard_of(source)]
    if not targets:
        return None
    owned = source.state.myself.slot_bits
    order = world.last_migration = MigrationRequest(
        source, world.rng.choice(targets), owned if what == "every-slot" else owned & slots
    )
    world.names |= {"source": [order.source], "target": [order.target]}
    return order


def _choose_slot(world: World, targets: list[Node]) -> int:
    """Return a slot in use. Mostly it is of a shard with an absent node, which then keeps outdated keys."""

    def slots_of(nodes: list[Node]) -> list[int]:
        mates = [mate for node in nodes for mate in world.shard_of(node)]
        return [slot for slot in world.slots if world.owner_of(slot) in mates]

    slots = [slot for slot in world.slots + 3 * slots_of(world.away) if slot not in slots_of(targets)]
    return world.rng.choice(slots or world.slots)


# -- atomic slot migrations ----------------------------------------------------------------------------------------


def migrate(world: World, nodes: list[Node], what: int | str = "") -> None:
    """Begin an atomic slot migration with CLUSTER MIGRATESLOTS."""
    if order := _plan(world, nodes, what):
        _send(world, order)


def migrate_from(world: World, nodes: list[Node]) -> None:
    """Begin an atomic slot migration of any slot in use that this master owns."""
    if slots := list(filter(nodes[0].claims, world.slots)):
        migrate(world, [], world.rng.choice(slots))


def _send(world: World, order: MigrationRequest) -> None:
    ends = [end for one in bits_to_ranges(order.slots) for end in one]
    if order.source.try_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *ends, "NODE", order.target.node_id):
        _rouse_clients(world, order.slots, world.now_ms + ROUSING_MS)


def _jobs(world: World) -> list[tuple[Node, Export | Import]]:
    nodes = [node for node in world.nodes if node.is_running and node.in_cluster]
    return [(node, job) for node in nodes for job in node.migrations.engine.jobs.values()]


def _rouse_clients(world: World, slots: int, end_ms: int) -> None:
    """Wake the clients of migrating slots after each state change. Most states are too short to be hit by chance."""

    def states() -> list[object]:
        return [job.state for _, job in _jobs(world)]

    if (seen := states()) and world.now_ms < end_ms:
        for client in world.clients.all:
            if slots >> client.item.slot & 1:
                client.wake(world.rng.randrange(4))
        world.when(lambda: states() != seen, ROUSING_PAUSE_MS, lambda: _rouse_clients(world, slots, end_ms))


def until_move(world: World, _nodes: list[Node], name: str, limit_ms: int = PATIENCE_MS) -> Iterator[Wait]:
    """Wait until an atomic slot migration has reached or passed one of the STATES, or until the ``end`` of all moves.

    Go on after the limit in any case.
    """
    if name == "end":
        yield Wait(limit_ms, lambda: not _jobs(world))
        return
    state = STATES[name]
    wanted = next((way[way.index(state) :] for way in _USUAL_WAYS if state in way), [state])
    world.names = {"source": [], "target": []} | world.names

    def has_come() -> bool:
        for node, job in _jobs(world):
            if job.state in wanted:
                peer = node.state.nodes.get(job.entry.peer.node_id)
                other = world.node_at(peer.ip) if peer else None
                near, far = ("source", "target") if job.entry.is_export else ("target", "source")
                world.names |= {near: [node], far: world.shard_of(other)[:1] if other else []}
                return True
        return False

    yield Wait(limit_ms, has_come)


def expect_moved(world: World, _nodes: list[Node], within_ms: int = 5000) -> None:
    """Fail unless the last requested migration succeeds within the time.

    The operator repeats the request only if the shard has lost it.
    """
    if (order := world.last_migration) is None:
        world.fail("no migration was requested")
    slot = lowest_slot(order.slots)

    def is_missing() -> bool:
        owner, targets = world.owner_of(slot), world.shard_of(order.target)
        if owner in targets:
            return any(node in (owner, world.shard_of(order.source)[0]) for node, _ in _jobs(world))
        ended = () if owner is None else owner.migrations.engine.ledger.ended.values()
        if any(DIFFERENT_CODE in entry.message for entry in ended):
            return False  # A fault has kept a library from one of the shards, so the source is right to refuse.
        if owner is not None and owner.state.rules.is_durable and not targets[0].state.rules.is_durable:
            return False  # The source must refuse.
        if owner is not None and targets[0].is_master and _has_lost_request(owner, order):
            _send(world, MigrationRequest(owner, targets[0], order.slots))
        return True

    world.run_while(is_missing, f"slot {slot} has not moved to the shard of {order.target}", within_ms)


def _has_lost_request(source: Node, order: MigrationRequest) -> bool:
    entries = source.migrations.engine.ledger.open | source.migrations.engine.ledger.ended
    return not any(entry.slots == order.slots and entry.phase is not Phase.SUCCESS for entry in entries.values())


def evict(_world: World, nodes: list[Node]) -> None:
    """Lower ``maxmemory`` for a moment, so that a node evicts all that its policy allows."""
    for node in nodes:
        if node.is_ready:
            setting: list[Word] = ["CONFIG", "SET", "maxmemory"]
            node.request([[*setting, 1], ["PING"], [*setting, node.settings.maxmemory]], lambda _replies: None)


# -- links ----------------------------------------------------------------------------------------------


def _ends(world: World, nodes: list[Node], links: str) -> Iterator[Endpoint]:
    """Yield the nodes' ends of the links of their ``moves``, or of the ``stream`` inside their shard."""
    for node in nodes:
        for end in list(node.endpoints):
            if end.port == PORT and end.peer is not None and end.peer.host in world.nodes:
                if (end.peer.host in world.shard_of(node)) == (links == "stream"):
                    yield end


def hold_back(world: World, nodes: list[Node], links: str, duration_ms: int) -> None:
    """Delay all that nodes send on these links from now on, until the time is over."""
    for end in _ends(world, nodes, links):
        end.stalled_until_ms = world.now_ms + duration_ms


def reset_moves(world: World, nodes: list[Node]) -> None:
    """Break the links of the nodes' atomic slot migrations."""
    for end in _ends(world, nodes, "moves"):
        world.network.reset(end)


# -- key by key -----------------------------------------------------------------------------------------


class _RefusedError(Exception):
    """An error of a node, or the lack of its reply."""


def _ask(node: Node, *words: Word) -> Generator[Wait, None, Reply]:
    replies: list[Reply] = []
    node.request([list(words)], replies.extend)
    yield Wait(2 * MIGRATE_MS, lambda: replies)
    if not replies or isinstance(replies[0], Exception):
        node.world.trace(node.name, f"refused: {replies[0] if replies else 'no answer'}")
        raise _RefusedError
    return replies[0]


def _open(source: Node, target: Node, slot: int) -> Iterator[Wait]:
    yield from _ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
    yield from _ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id)


def open_slot(world: World, nodes: list[Node], what: int | str = "") -> Iterator[Wait]:
    """Mark a slot as importing and as migrating, and do not go on."""
    if order := _plan(world, nodes, what):
        with suppress(_RefusedError):
            yield from _open(order.source, order.target, lowest_slot(order.slots))


def move_keys(world: World, nodes: list[Node], what: int | str = "") -> Iterator[Wait]:
    """Move a slot key by key, in the steps of redis-cli. After an error, begin again with the present masters."""
    if order := _plan(world, nodes, what):
        end_ms = world.now_ms + world.patience_ms
        while world.now_ms < end_ms:
            source, target = world.shard_of(order.source)[0], world.shard_of(order.target)[0]
            with suppress(_RefusedError):
                if source.is_master and target.is_master:
                    yield from _move_keys(source, target, lowest_slot(order.slots))
                    return
            yield Wait(RETRY_MS)
        world.fail(f"slot {lowest_slot(order.slots)} has not moved key by key")


def _move_keys(source: Node, target: Node, slot: int) -> Iterator[Wait]:
    if not target.claims(slot):
        yield from _open(source, target, slot)
        while keys := (yield from _ask(source, "CLUSTER", "GETKEYSINSLOT", slot, KEYS_AT_ONCE)):
            yield from _ask(source, "MIGRATE", target.ip, PORT, "", 0, MIGRATE_MS, "REPLACE", "KEYS", *keys)
        greatest = target.state.max_epoch()
        least_epoch = greatest if target.state.myself.config_epoch == greatest else greatest + 1
        yield from _ask(target, "CLUSTER", "SETSLOT", slot, "NODE", target.node_id)
        if target.state.myself.config_epoch < least_epoch:
            target.world.fail(f"{target} claims the imported slot {slot}, and not under the greatest epoch")
    if source.is_master:  # A master can follow the target of its last slot.
        yield from _ask(source, "CLUSTER", "SETSLOT", slot, "NODE", target.node_id)


STEPS: Final[Steps] = {
    "migrate": migrate,
    "migrate-from": migrate_from,
    "until-move": until_move,
    "expect-moved": expect_moved,
    "evict": evict,
    "hold-back": hold_back,
    "reset-moves": reset_moves,
    "open-slot": open_slot,
    "move-keys": move_keys,
}
