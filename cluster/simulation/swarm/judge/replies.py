"""The rule about replies: a master shows the last acknowledged write, or a later one that has got no reply.

Windows     Otherwise a window of windows.py is open, and the master shows the value that the window names. The next
            reply closes the window.
Side lines  A master that was replaced may go on for a while (service.py has the limit). Its replies continue a line
            of values of their own, which is lost.
Promises    A durable shard commits every value that it shows. No window and no side line goes back behind such a
            value. Only a takeover ends that promise, or a majority of members that start without complete files.
Replicas    A replica shows a value that the item has had.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

import attrs

from cluster.simulation.swarm.clients.items import Expiring, Item, Value, with_absence
from cluster.simulation.swarm.judge.rule import Rule
from cluster.simulation.swarm.judge.texts import short
from cluster.simulation.swarm.machines.node import Node

if TYPE_CHECKING:
    from cluster.simulation.swarm.world import World

_TAKEOVERS: Final = ("Taking over the master (user request)", "taking over without a majority")


@attrs.define
class Line:
    """The values that a master may show of one item."""

    values: list[Value] = attrs.field(factory=lambda: [None])
    """The last value that a reply has confirmed, and those of later writes without a reply."""
    window: tuple[str, Value] | None = None
    """An open window, and the value that it leaves."""


@attrs.define
class Record:
    """The judge's knowledge of one item."""

    main: Line = attrs.field(factory=Line)
    sides: dict[Node, Line] = attrs.field(factory=dict)
    committed: int = 0
    """The last version that a durable shard has committed; 0: no promise holds."""


class Attempt(NamedTuple):
    """A write that waits for its reply."""

    item: Item
    node: Node
    before: Value
    values: list[Value]
    on_nothing: list[Value]
    """Further values, for an item that can vanish before the write."""
    sent_ms: int


class Replies(Rule):
    """The judge of the replies to all clients."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.writes = 0
        self.lost: Counter[str] = Counter()
        """The number of times that an item has lost writes in each window."""
        self.had_takeover = False
        """True from a takeover until the world is calm. Both sides of a partition can have a majority then."""
        self._records: dict[Item, Record] = defaultdict(Record)
        self._forgetful: set[Node] = set()
        """The nodes that have started without complete files since the world was last calm."""
        self._unix_ms_max = 0

    def _line(self, item: Item, node: Node) -> Line:
        record = self._records[item]
        return record.sides.get(node, record.main)

    def possible(self, item: Item) -> list[Value]:
        """Return the values that the rightful master may have now."""
        line = self._records[item].main
        return line.values + ([line.window[1]] if line.window else [])

    # -- reads ------------------------------------------------------------------------------------------

    def read(self, item: Item, node: Node, value: Value, sent_ms: int) -> None:
        """Check the value that a master has shown to the item's client."""
        line = self._line(item, node)
        if value not in self._as_seen(line.values, node, sent_ms):
            if line.window is None or value not in self._as_seen([line.window[1]], node, sent_ms):
                window = f", or after {line.window[0]!r} {short(line.window[1])}" if line.window else ""
                self.world.fail(
                    f"{node} shows {item} as {short(value)}, but it must be in {short(line.values)}{window}"
                )
            self.lost[line.window[0]] += 1
        self._confirm(item, node, value)

    def shown(self, item: Item, node: Node, value: Value) -> None:
        """Check the value that any node has shown to another client, perhaps during a write."""
        if value not in with_absence(item.history):
            self.world.fail(f"{node} shows {item} as {short(value)}, which no client has written")
        line = self._line(item, node)
        if self._commits(item, node) and value == line.values[-1] and item.history.count(value) == 1:
            if type(line.values[0]) is not Expiring:
                line.values, self._records[item].committed = [value], item.history.index(value)

    def _as_seen(self, values: Iterable[Value], node: Node, sent_ms: int) -> list[Value]:
        """Return what a request can find of values that may expire, or that ``maxmemory`` may evict."""
        unix_ms = node.unix_ns() // 1_000_000
        earliest_ms = unix_ms - 2 * (self.world.now_ms - sent_ms)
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
        record, line = self._records[item], self._line(item, node)
        line.values, line.window = [value], None
        item.note(value)
        if line is record.main and self._commits(item, node):
            record.committed = len(item.history) - 1

    def _commits(self, item: Item, node: Node) -> bool:
        mode = node.shard.charter.mode if node.is_durable and not self.had_takeover else "no"
        return mode == "yes" or (mode == "on-request" and item.asks_for_durability)

    # -- writes -----------------------------------------------------------------------------------------

    def sent(self, item: Item, node: Node, values: list[Value], on_nothing: Iterable[Value]) -> Attempt:
        """Note a write, which may leave one of these values from now on."""
        line = self._line(item, node)
        before = line.values[0]
        attempt = Attempt(item, node, before, values, list(on_nothing) * (type(before) is Expiring), self.world.now_ms)
        line.values = line.values + attempt.on_nothing + values
        for value in attempt.on_nothing + values:
            item.note(value)
        return attempt

    def refused(self, attempt: Attempt) -> None:
        """Note that a write has had no effect."""
        line, written = self._line(attempt.item, attempt.node), attempt.on_nothing + attempt.values
        line.values = [value for value in line.values if value not in written or value == attempt.before] or line.values

    def unanswered(self, attempt: Attempt) -> None:
        """Note that a write may have run, wholly or in part."""
        if self._may_have_vanished(attempt):
            self._line(attempt.item, attempt.node).values.append(None)

    def acknowledged_write(self, attempt: Attempt, value: Value) -> None:
        """Note the reply to a write."""
        item, node = attempt.item, attempt.node
        self.writes += 1
        has_vanished, committed = self._may_have_vanished(attempt), self._records[item].committed
        self._confirm(item, node, value)
        if has_vanished:
            self._line(item, node).values += attempt.on_nothing or [None]
            self._records[item].committed = committed
        self.world.judge.acknowledged(item, node, attempt.sent_ms)

    def _may_have_vanished(self, attempt: Attempt) -> bool:
        return attempt.before is not None and None in self._as_seen([attempt.before], attempt.node, attempt.sent_ms)

    # -- operators --------------------------------------------------------------------------------------

    def expect(self, item: Item, values: list[Value]) -> None:
        """Expect one of these values and no other, because an operator replaces the item. Its client must rest."""
        self._records[item] = Record(Line(list(values)))
        for value in values:
            item.note(value)

    def allow(self, item: Item, values: list[Value]) -> None:
        """Accept these values too, because an operator's command may have written them."""
        self._records[item].main.values += values
        for value in values:
            item.note(value)

    # -- windows and side lines -------------------------------------------------------------------------

    def open_window(self, item: Item, name: str, value: Value, version: int) -> None:
        """Let the rightful master show an older value, unless a later one is committed."""
        record = self._records[item]
        if version >= record.committed:
            record.main.window = name, value

    def leave_side_line(self, item: Item, node: Node) -> None:
        """Let a master that was replaced go on with what it has."""
        record = self._records[item]
        if not self._commits(item, node):
            record.sides.setdefault(node, Line(self.possible(item)))

    def begin_side_line(self, item: Item, node: Node) -> None:
        """Let a master that is not the rightful one begin with what it has."""
        if not self._commits(item, node):
            self._records[item].sides[node] = Line([item.value_on(node)])

    def adopt_side_line(self, item: Item, node: Node, window: str) -> None:
        """Make the side line of a node the main line."""
        record = self._records[item]
        if (line := record.sides.pop(node, None)) is not None:
            self.lost[window] += line.values != record.main.values
            record.main = line

    def end_side_line(self, item: Item, node: Node) -> None:
        self._records[item].sides.pop(node, None)

    def calmed(self) -> None:
        for record in self._records.values():
            self.lost["old master"] += sum(line.values[0] not in record.main.values for line in record.sides.values())
            record.sides.clear()

    # -- the end of a promise ---------------------------------------------------------------------------

    def end_promise(self, item: Item) -> None:
        self._records[item].committed = 0

    def _end_promises_of_shard(self, node: Node) -> None:
        judge = self.world.judge
        for item in self.world.clients.items:
            if item.slot in judge.owners.of and judge.roles.are_of_one_shard(judge.owners.of[item.slot].node, node):
                self.end_promise(item)

    def on_log(self, node: Node, text: str) -> None:
        if any(words in text for words in _TAKEOVERS):
            self.had_takeover = True
            self._end_promises_of_shard(node)

    def started(self, node: Node) -> None:
        """End the promises of a shard in which a majority, or the master of an ordinary shard, has lost writes."""
        if not self.world.judge.files[node].is_whole:
            self._forgetful.add(node)
            shard = self.world.shard_of(node)
            voters = max((len(other.shard.charter.members) for other in shard if other.is_durable), default=0)
            if len(self._forgetful.intersection(shard)) > voters // 2:
                self._end_promises_of_shard(node)

    def at_rest(self) -> None:
        self.had_takeover = False
        self._forgetful.clear()
