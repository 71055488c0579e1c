"""Canary keys, which reveal whether a CLI command loses keys or resurrects deleted ones.

Just before each step of the CLI (machines/cli.py), a client creates one key and changes or deletes another, preferably
one that the request names. Every gap between two steps therefore has concurrent writes. The invariant checker ignores
these keys: the job (job.py) verifies them, unless a fault has killed a server or changed a role.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import Final, TypeAlias

from cluster.simulation.checkers.texts import short
from cluster.simulation.clients.client import REFUSALS
from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.clients.items import About, Expiring, Item, Value, together
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import Node
from cluster.simulation.steps.flow import Steps
from cluster.simulation.world import World

Content: TypeAlias = dict[Item, Value]
"""The values of items or of canary keys: in a file, on a server, or in a cluster."""
_KEY: Final = re.compile(rb"\{\d+\}ballast(\d+)\r\n")
_FAR_MS: Final = 1_800_000_000_000
_DAY_MS: Final = 86_400_000
_KIND: Final = re.compile(rb"\r\n((?:CLUSTER\r\n\$\d+\r\n)?[A-Z]+)\r\n")
_STEPS_MAX: Final = 8
"""The number of steps of each kind that get writes in one run. Requests cost CPU time."""
_CHANGES_MAX: Final = 2
"""The number of changes of one key in a run. ``import`` gives up a key that changes too often."""


def owner_of(world: World, slot: int) -> Node:
    """Return the rightful master of a slot in use, which may be down."""
    return world.checker.owners.of[slot].node


def importers_of(world: World, slot: int) -> list[Node]:
    """Return the masters that get a slot key by key."""
    return [node for node in world.present if node.is_master and node.in_cluster and slot in node.state.importing]


def keys_of(item: Item, value: Value) -> tuple[Value, ...]:
    """Return the value of each key of an item."""
    return (value,) * len(item.keys) if value is None or len(item.keys) == 1 else tuple(value)


def joined(item: Item, values: list[Value]) -> Value:
    """Return the value of an item whose keys are on several nodes. The first node that has a key counts."""
    copies = zip(*(keys_of(item, value) for value in values), strict=True)
    return together([next((copy for copy in key if copy is not None), None) for key in copies])


def values_in(world: World, items: list[Item]) -> Content:
    """Return the values on the rightful masters, or else on the masters that import a slot."""
    holders = {slot: [owner_of(world, slot), *importers_of(world, slot)] for slot in world.slots}
    return {
        item: joined(item, [item.value_on(node) if node.has_started else None for node in holders[item.slot]])
        for item in items
    }


def canary_keys_in(world: World) -> Content:
    """Return the canary keys without the keys whose write has no reply. MIGRATE makes an expiry time a little later."""
    values = values_in(world, [item for item in world.cli.canary_keys if item not in world.cli.undecided])
    return {
        item: Expiring(value.value, About(value.unix_ms)) if type(value) is Expiring else value
        for item, value in values.items()
    }


def differences(expected: Content, found: Content) -> list[str]:
    """Name each key that both know, and that has another value."""
    wrong = [item for item in expected if item in found and not expected[item] == found[item]]  # noqa: SIM201
    return [f"{item} is {short(found[item])}, not {short(expected[item])}" for item in wrong]


def new_key(world: World, slot: int) -> Item:
    """Return a canary key that no server has yet."""
    world.cli.canary_keys.append(Item(slot, (tag_of(slot) + b"ballast%d" % len(world.cli.canary_keys),)))
    return world.cli.canary_keys[-1]


def _setting(world: World, item: Item) -> tuple[list[Word], Value]:
    """Draw a SET, and return it with its value. ``maxmemory`` would evict a key with an expiry time."""
    word, unix_ms = b"%d" % world.rng.getrandbits(32), _FAR_MS + world.rng.randrange(10_000) * _DAY_MS
    if "maxmemory" in world.settings or world.rng.random() < 0.7:
        return ["SET", item.keys[0], word], word
    return ["SET", item.keys[0], word, "PXAT", unix_ms], Expiring(word, About(unix_ms))


class Writer:
    """The client of the canary keys during one run of the CLI."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.written: Content = {}
        """The acknowledged values in the cluster."""
        self._changed: list[Item] = []
        self._steps: Counter[bytes] = Counter()

    def _named(self, request: bytes) -> list[Item]:
        return [self._world.cli.canary_keys[int(number)] for number in dict.fromkeys(_KEY.findall(request))]

    def _choose(self, items: list[Item]) -> Item | None:
        cli = self._world.cli
        free = [item for item in items if item not in cli.undecided and item not in cli.strays]
        if not (free := [item for item in free if self._changed.count(item) < _CHANGES_MAX]):
            return None
        self._changed.append(self._world.rng.choice(free))
        return self._changed[-1]

    def write_named(self, request: bytes) -> None:
        """Set a key that a request names, now and then."""
        if self._world.rng.random() < 0.5 and (item := self._choose(self._named(request))):
            self._send(owner_of(self._world, item.slot), item, *_setting(self._world, item))

    def write_in(self, slots: list[int], request: bytes) -> None:
        """Create a key in one of these slots, change or delete another, and wake a client of the slot."""
        world, rng = self._world, self._world.rng
        kind = found[1] if (found := _KIND.search(request)) else b""
        self._steps[kind] += 1
        if self._steps[kind] > _STEPS_MAX or not slots:
            return
        slot = rng.choice(slots)
        old = self._choose(self._named(request) or [item for item in world.cli.canary_keys if item.slot == slot])
        new = new_key(world, slot)
        self._send(owner_of(world, slot), new, *_setting(world, new))
        if old is not None:
            deletion: tuple[list[Word], Value] = ["DEL", old.keys[0]], None
            self._send(owner_of(world, old.slot), old, *(deletion if rng.random() < 0.5 else _setting(world, old)))
        if clients := [client for client in world.clients.all if client.item.slot == slot]:
            rng.choice(clients).wake()

    def _send(self, node: Node, item: Item, command: list[Word], value: Value, *, is_asking: bool = False) -> None:
        world = self._world

        def on_replies(replies: list[Reply]) -> None:
            kind, *words = str(replies[-1]).split() if isinstance(replies[-1], Exception) else [""]
            if kind == "ASK" and not is_asking and (target := world.node_at(words[-1].partition(":")[0])):
                world.scheduler.after(0, lambda: self._send(target, item, command, value, is_asking=True))
            elif not kind or kind in REFUSALS:
                world.cli.undecided.discard(item)
                self.written |= {} if kind else {item: value}

        if node.is_ready:
            world.cli.undecided.add(item)
            asking: list[list[Word]] = [["ASKING"]] * is_asking
            node.request([*asking, command], on_replies)
            node.process.run_now()

    def write_at_source(self, source: Node, request: bytes, *, creates: bool) -> Content:
        """Change the value or only the expiry time of a key on an external server. Return the new values."""
        world, rng = self._world, self._world.rng
        items = [new_key(world, slot) for slot in world.slots[:1] if creates and source.serves(slot)]
        commands = [_setting(world, item)[0] for item in items]
        if old := self._choose([item for item in self._named(request) if item.value_on(source) is not None]):
            postponement: list[Word] = ["PEXPIREAT", old.keys[0], _FAR_MS + rng.randrange(10_000) * _DAY_MS]
            value_only: list[Word] = [*_setting(world, old)[0][:3], "KEEPTTL"]
            items, commands = [*items, old], [*commands, rng.choice((postponement, value_only))]
        for command in commands:
            source.command(*command)
        return {item: item.value_on(source) for item in items}


def canary_keys(world: World, nodes: list[Node], count: int) -> None:
    """Write about so many further keys into the slots in use. Change two older keys in each, and delete two.

    If the step names a master, only its slots get their share.
    """
    for slot in [slot for slot in world.slots if count and (not nodes or nodes[0].claims(slot))]:
        older = [item for item in world.cli.canary_keys if item.slot == slot]
        older = world.rng.sample(older, min(len(older), 4))
        new = [new_key(world, slot) for _ in range(count // len(world.slots))]
        commands = [_setting(world, item)[0] for item in (*older[:2], *new[:3])]
        commands += [["DEL", item.keys[0]] for item in older[2:]]
        commands += [["MSET", *(word for item in new[3:] for word in (item.keys[0], b"1"))]] if new[3:] else []
        owner, items = owner_of(world, slot), {*older, *new}
        world.cli.undecided |= items
        owner.request(commands, lambda _replies, items=items: world.cli.undecided.difference_update(items))  # type: ignore[misc]
    world.run(50)


STEPS: Final[Steps] = {"ballast": canary_keys}
