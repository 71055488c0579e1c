"""Checks that a master returns the last acknowledged write, or a later write that got no reply.

There are two exceptions. After a restart or a change of master, a *loss window* (owners.py) lets the item fall back to
the value that the new process has, and the next reply closes the window. Whether that loss is allowed is a matter of
promises.py. And a replaced master may keep serving for a limited time (service.py): its replies form a divergent branch
of the history, which is later discarded. A durable shard has no such branch, except after a takeover.

A replica may return any value that the item has had.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import NamedTuple

import attrs

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.texts import short
from cluster.simulation.clients.items import Expiring, Item, Value, with_absence
from cluster.simulation.machines.node import Node


@attrs.define
class Branch:
    """One branch of an item's history: the values that a master on that branch may return."""

    values: list[Value] = attrs.field(factory=lambda: [None])
    """The last value that a reply has confirmed, and those of later writes without a reply."""
    window: str = ""
    fallback: Value = None
    """The name of the open loss window, if there is one, and the value that the item may fall back to."""

    def __str__(self) -> str:
        return short(self.values) + (f", or after {self.window!r} {short(self.fallback)}" if self.window else "")


@attrs.define
class ItemHistory:
    main: Branch = attrs.field(factory=Branch)
    divergent: dict[Node, Branch] = attrs.field(factory=dict)
    committed: int = 0
    """The last version that a durable shard has committed; 0: none."""


class Attempt(NamedTuple):
    """A write that waits for its reply."""

    item: Item
    node: Node
    before: Value
    values: list[Value]
    if_missing: list[Value]
    """Further values, for an item that can vanish before the write."""
    sent_ms: int


class Replies(Rule):
    def _init_state(self) -> None:
        self.writes = 0
        self.lost: Counter[str] = Counter()
        """The number of times that an item has lost writes in each window."""
        self._records: dict[Item, ItemHistory] = defaultdict(ItemHistory)
        self._unix_ms_max = 0

    def _branch(self, item: Item, node: Node) -> Branch:
        """Return the node's divergent branch, or else the branch of the rightful master."""
        record = self._records[item]
        return record.divergent.get(node, record.main)

    def possible(self, item: Item) -> list[Value]:
        """Return the values that the rightful master may have now."""
        main = self._records[item].main
        return main.values + ([main.fallback] if main.window else [])

    def committed_version(self, item: Item) -> int:
        return self._records[item].committed

    def has_window(self, item: Item) -> bool:
        """Return whether an open loss window lets the item fall back on the rightful master."""
        return bool(self._records[item].main.window)

    def items_in(self, slot: int) -> list[Item]:
        return [item for item in self.world.clients.items if item.slot == slot]

    def items_of_shard(self, node: Node) -> list[Item]:
        """Return the items whose rightful master is in the shard of this node."""
        return [item for item in self.world.clients.items if self.world.checker.owners.is_in_shard(item.slot, node)]

    # -- reads ------------------------------------------------------------------------------------------

    def read(self, item: Item, node: Node, value: Value, sent_ms: int) -> None:
        """Check the value that a master has returned to the item's client."""
        self.world.checker.promises.note_service(node, item.slot)  # It may have begun in this iteration.
        branch = self._branch(item, node)
        if value not in self.as_seen(branch.values, node, sent_ms):
            if not branch.window or value not in self.as_seen([branch.fallback], node, sent_ms):
                self.world.fail(f"{node} shows {item} as {short(value)}, but it must be in {branch}")
            self.lost[branch.window] += 1
        self._confirm(item, node, value)
        if value is None and type(kept := item.value_on(node)) is Expiring:
            branch.values.append(kept)  # A paused master deletes nothing, and its successor's clock may be behind.
        self._report_commit(item, node, value, sent_ms)

    def shown(self, item: Item, node: Node, value: Value, sent_ms: int) -> None:
        """Check the value that any node has returned to another client, possibly during a write."""
        if value not in with_absence(item.history):
            self.world.fail(f"{node} shows {item} as {short(value)}, which no client has written")
        branch = self._branch(item, node)
        if self._commits(item, node) and _proves_last_write(item, branch, value):
            branch.values, self._records[item].committed = [value], item.history.index(value)
        self._report_commit(item, node, value, sent_ms)

    def as_seen(self, values: Iterable[Value], node: Node, sent_ms: int) -> list[Value]:
        """Return what a request can find of values that may expire, or that ``maxmemory`` may evict."""
        unix_ms = node.unix_ns() // 1_000_000
        earliest_ms = unix_ms - 2 * (self.world.now_ms - sent_ms)  # The node's clock may have run fast meanwhile.
        times = [value.unix_ms for value in values if type(value) is Expiring]
        alive = [value for value in values if type(value) is not Expiring or value.unix_ms >= earliest_ms]
        if not times:
            return alive
        self.poll()
        return [*alive, None] if min(times) <= self._unix_ms_max or node.settings.maxmemory else alive

    def poll(self) -> None:
        """Note the fastest clock. Any server may have deleted a key by it."""
        self._unix_ms_max = max([self._unix_ms_max, *(node.unix_ns() // 1_000_000 for node in self.world.nodes)])

    def _confirm(self, item: Item, node: Node, value: Value) -> None:
        """Make a value the only possible one on its branch, and close the loss window."""
        record, branch = self._records[item], self._branch(item, node)
        branch.values, branch.window = [value], ""
        item.note(value)
        if branch is record.main and self._commits(item, node):
            record.committed = len(item.history) - 1
        elif branch is record.main and not node.is_durable:
            record.committed = 0

    def _commits(self, item: Item, node: Node) -> bool:
        """Return whether a reply from this node guarantees that the value is durable."""
        acts = self.world.checker.operator_acts
        return _waits_for_majority(item, node) and not acts.has_got("TAKEOVER", self.world.shard_of(node))

    def _report_commit(self, item: Item, node: Node, value: Value, sent_ms: int) -> None:
        if _waits_for_majority(item, node):
            self.world.checker.committed(item, node, value, sent_ms)

    # -- writes -----------------------------------------------------------------------------------------

    def sent(self, item: Item, node: Node, values: list[Value], if_missing: Iterable[Value]) -> Attempt:
        """Note a write, which may leave one of these values from now on."""
        branch = self._branch(item, node)
        before = branch.values[0]
        attempt = Attempt(item, node, before, values, list(if_missing) * (type(before) is Expiring), self.world.now_ms)
        branch.values = branch.values + attempt.if_missing + values
        for value in attempt.if_missing + values:
            item.note(value)
        return attempt

    def refused(self, attempt: Attempt) -> None:
        """Note that a write has had no effect."""
        branch, written = self._branch(attempt.item, attempt.node), attempt.if_missing + attempt.values
        branch.values = [
            value for value in branch.values if value not in written or value == attempt.before
        ] or branch.values

    def unanswered(self, attempt: Attempt) -> None:
        """Note that a write may have run, wholly or in part."""
        if self._may_have_vanished(attempt):
            self._branch(attempt.item, attempt.node).values.append(None)

    def acknowledged_write(self, attempt: Attempt, value: Value) -> None:
        item, node = attempt.item, attempt.node
        self.writes += 1
        self.lost["old master"] += node in self._records[item].divergent
        has_vanished, committed = self._may_have_vanished(attempt), self._records[item].committed
        self._confirm(item, node, value)
        if has_vanished:  # The write may have met no key, and the reply does not tell. So it commits no known value.
            self._branch(item, node).values += attempt.if_missing or [None]
            self._records[item].committed = committed
        else:
            self._report_commit(item, node, value, attempt.sent_ms)
        self.world.checker.acknowledged(item, node, attempt.sent_ms)

    def _may_have_vanished(self, attempt: Attempt) -> bool:
        return attempt.before is not None and None in self.as_seen([attempt.before], attempt.node, attempt.sent_ms)

    # -- operators --------------------------------------------------------------------------------------

    def expect(self, item: Item, values: list[Value]) -> None:
        """Expect only these values, because an operator replaces the item. Its client must be idle."""
        self.world.checker.promises.overwritten(item)
        # A replaced master keeps its own value, unless the command has reached it.
        divergent = {node: Branch(branch.values + values) for node, branch in self._records[item].divergent.items()}
        self._records[item] = ItemHistory(Branch(list(values)), divergent)
        for value in values:
            item.note(value)

    def allow(self, item: Item, values: list[Value]) -> None:
        """Accept these values too, because an operator's command may have written them."""
        self._records[item].main.values += values
        for value in values:
            item.note(value)

    # -- loss windows and divergent branches ------------------------------------------------------------

    def open_window(self, name: str, successor: Node, slot: int) -> None:
        """Let the items of a slot fall back to the values that a new process or master has."""
        for item in self.items_in(slot):
            main = self._records[item].main
            if slot in self.world.checker.owners.importers:  # An open window may be that of the slot's other master.
                main.values = self.possible(item)
            main.window, main.fallback = name, item.value_on(successor)

    def fork_branch(self, item: Item, node: Node) -> None:
        """Fork a divergent branch for a replaced master, starting from the currently possible values."""
        record = self._records[item]
        if not self._commits(item, node):
            record.divergent.setdefault(node, Branch(self.possible(item)))

    def begin_branch(self, item: Item, node: Node) -> None:
        """Start a divergent branch for a stale master, from the value in its memory."""
        if not self._commits(item, node):
            self._records[item].divergent[node] = Branch([item.value_on(node)])

    def end_branch(self, item: Item, node: Node) -> None:
        self._records[item].divergent.pop(node, None)

    def converged(self) -> None:
        for record in self._records.values():
            record.divergent.clear()

    def end_guarantee(self, item: Item) -> None:
        """Forget the committed version of an item that now belongs to an ordinary shard."""
        self._records[item].committed = 0


def _proves_last_write(item: Item, branch: Branch, value: Value) -> bool:
    """Return whether a shown value can only come from the last write. A repeated value, or an expiry, proves none."""
    return value == branch.values[-1] and item.history.count(value) == 1 and type(branch.values[0]) is not Expiring


def _waits_for_majority(item: Item, node: Node) -> bool:
    """Return whether this node guarantees durable writes to the item's client."""
    mode = node.shard.shard_config.mode if node.is_durable else "no"
    return mode == "yes" or (mode == "on-request" and item.asks_for_durability)
