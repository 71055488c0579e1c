"""The base class of jobs that write keys: ``restore`` and ``import``.

Clients pause during the command, as the manual advises, and read every item afterwards. On success, each selected item
has exactly the value that the command specifies. It counts as arrived once its master and the connected replicas have
it, and only a later loss window may then lose it. ``restore`` and ``import`` wait for replicas, so all their changes
must have arrived when they exit.

On failure, each selected key has its old or its new value, or is missing if the command deletes keys. After "Nothing
was changed" it must have the old one. Other items never change. If a loss window opens during the command, the command
may also apply its rule to the value of that window.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable
from typing import Final, TypeAlias

from cluster.admin.loading.restore_plan import UNCHANGED
from cluster.simulation.checkers.texts import short
from cluster.simulation.clients.items import Expiring, Item, Value, together
from cluster.simulation.machines.node import Node
from cluster.simulation.operator.canary_keys import Content, importers_of, keys_of, owner_of, values_in
from cluster.simulation.operator.job import Job
from cluster.simulation.system.host import UNIX_OFFSET_MS
from cluster.simulation.world import World
from cluster.store.replication.replica import ReplicaState

KeyRule: TypeAlias = Callable[[Value, Value], Value]

RULES: Final[dict[str, KeyRule]] = {
    "--replace": lambda _own, new: new,
    "--overwrite": lambda own, new: own if new is None else new,
    "--missing": lambda own, new: new if own is None else own,
}
"""The value of a key after a restore, from the target's own value and the new one."""
_SOON_MS: Final = 60_000
"""An expiry time within this time may have come on some clock."""


def may_vanish(world: World, value: Value) -> bool:
    """Return whether a value can expire soon, or be evicted."""
    is_soon = type(value) is Expiring and value.unix_ms < UNIX_OFFSET_MS + world.now_ms + _SOON_MS
    return is_soon or (type(value) is Expiring and "maxmemory" in world.settings)


def or_vanished(world: World, values: Iterable[Value]) -> list[Value]:
    """Return the values, and None if one of them may vanish."""
    values = list(values)
    return [*values, None] if any(may_vanish(world, value) for value in values) else values


def _distinct(values: Iterable[Value]) -> list[Value]:
    """Drop repeated objects. Equality does not serve, because a value that the server chooses equals many others."""
    return list({id(value): value for value in values}.values())


def content_of(world: World, servers: Iterable[Node]) -> Content:
    """Return the items and the canary keys on some masters."""
    content: Content = dict.fromkeys([*world.clients.items, *world.cli.canary_keys])
    for server in servers:
        content |= {item: value for item in content if (value := item.value_on(server)) is not None}
    return content


def changes_in(world: World) -> object:
    """Return a cheap fingerprint that changes whenever an item or a slot owner does."""
    return [world.checker.files[node].values for node in world.nodes], dict(world.checker.owners.of)


def _fed_by(master: Node) -> list[str]:
    """Return the addresses of the replicas that a master counts as online."""
    links = master.replication.feed.replicas if master.is_master else ()
    return [link.name.partition(":")[0] for link in links if link.state is ReplicaState.ONLINE]


class Load(Job):
    """A command that writes ``content`` by one of the RULES. Its :meth:`command_line` calls :meth:`begin`."""

    command: str
    first_write = ""
    """A text that the command prints before it writes the new values."""

    def __init__(self, world: World, content: Content, rule: str) -> None:
        super().__init__(world)
        self.content, self.rule = content, rule
        self.arrived: set[Item] = set()
        self._due: list[Item] = []
        """The items that the command must write."""
        self._on_the_way: dict[Item, list[Value]] = {}
        self._changes: object = None

    def _finals(self, item: Item) -> list[Value]:
        """Return the values that the command may give an item."""
        world, rule = self.world, RULES[self.rule]
        pairs = itertools.product(
            or_vanished(world, world.checker.replies.possible(item)), or_vanished(world, [self.content[item]])[::-1]
        )
        return _distinct(together(list(map(rule, keys_of(item, own), keys_of(item, new)))) for own, new in pairs)

    def _intermediate_values(self, item: Item) -> list[Value]:
        """Return the values that an item can have during the command, the final ones last."""
        finals = self._finals(item)
        ends = [*self.world.checker.replies.possible(item), *[None] * (self.rule == "--replace"), *finals]
        choices = zip(*(keys_of(item, value) for value in ends), strict=True)
        mixes = [together(list(keys)) for keys in itertools.product(*map(_distinct, choices))]
        return [value for value in mixes if value not in finals] + finals

    def run(self) -> bool:
        self.forget_canary_keys()
        with self.world.clients.stopped():
            has_succeeded = super().run()
            if self.may_meet_fault:
                self.world.end_faults()
                self.world.converge()
        return has_succeeded

    def has_refused(self) -> bool:
        return self.cli.has_printed(UNCHANGED) and super().has_refused()

    def before_step(self, node: Node, request: bytes) -> None:
        """Write nothing, because the command would replace it."""

    def _is_due(self, item: Item) -> bool:
        world, new = self.world, self.content[item]
        own = or_vanished(world, world.checker.replies.possible(item))
        return new is not None and not may_vanish(world, new) and not any(final in own for final in self._finals(item))

    def begin(self) -> None:
        """Note the values that nodes can have from now on."""
        chosen = [item for item in self.world.clients.items if item in self.content]
        self._on_the_way, self.arrived = {item: self._intermediate_values(item) for item in chosen}, set()
        self._due = list(filter(self._is_due, chosen))
        for item, values in self._on_the_way.items():
            self.world.checker.promises.overwritten(item)
            for value in values:
                item.note(value)

    def watch(self) -> None:
        changes = changes_in(self.world), len(self.cli.lines), [_fed_by(node) for node in self.world.nodes]
        if changes != self._changes and self.cli.has_printed(self.first_write):
            self._changes = changes
            for item in self._on_the_way:
                if item not in self.arrived and self._has_arrived(item):
                    self._expect(item)

    def _has_arrived(self, item: Item) -> bool:
        world, master = self.world, owner_of(self.world, item.slot)
        replicas = [node for node in world.nodes if node.is_ready and node.master is master is not node]
        linked = [
            node for node in replicas if node.is_awake and node.replication.state.link_up and node.ip in _fed_by(master)
        ]
        finals = self._finals(item)
        lasting = [value for value in finals if value is not None] or finals
        if importers_of(world, item.slot):
            return values_in(world, [item])[item] in lasting
        return master.is_master and all(
            world.checker.files[node].values.get(item) in lasting for node in (master, *linked)
        )

    def _expect(self, item: Item) -> None:
        self.arrived.add(item)
        self.world.checker.replies.expect(item, self._finals(item))

    def _allow_write_after_loss(self, item: Item, *, has_succeeded: bool) -> None:
        """Accept what the command makes of the value to which an item has fallen back.

        For example, ``import`` must not replace a key that master A has. But if A restarts without its data before the
        command reaches that key, the command finds it missing and writes the source's value.
        """
        replies = self.world.checker.replies
        if replies.has_window(item) and not self.cli.has_printed(UNCHANGED):
            values = self._finals(item) if has_succeeded else self._intermediate_values(item)
            replies.allow(item, [value for value in values if value not in replies.possible(item)])

    def ended(self, *, has_succeeded: bool) -> None:
        world, replies = self.world, self.world.checker.replies
        for item in self._due if has_succeeded else ():
            if item not in self.arrived:
                event = f"{self.command} has succeeded"
                world.fail(f"{event}, but {item} has not been on its master and on all linked replicas")
        for item, values in self._on_the_way.items():
            self._allow_write_after_loss(item, has_succeeded=has_succeeded)
            if has_succeeded:
                if item not in self.arrived:
                    self._expect(item)
                master, wanted = owner_of(world, item.slot), or_vanished(world, replies.possible(item))
                value = values_in(world, [item])[item]
                if self.has_stayed_up(master) and master.claims(item.slot) and value not in wanted:
                    found = short(value)
                    world.fail(f"the CLI has succeeded, but {master} has {item} as {found}, not in {short(wanted)}")
            elif not self.cli.has_printed(UNCHANGED) and (item not in self.arrived or self.rule == "--replace"):
                replies.allow(item, values)

    def expected_canary_keys(self, before: Content) -> Content:
        rule = RULES[self.rule]
        return {item: rule(own, self.content[item]) if item in self.content else own for item, own in before.items()}
