"""Runs the tables of the CLI's decisions. A row has a cluster state, a command line, and what the command must do.

Rows name the nodes by letters, and their ids as ``#A``. Unless a row begins with ``apart``, the cluster is:

    A  0-5460, with the replica D       E, F  masters without slots
    B  5461-10922                       X, Y  empty nodes that know no other
    C  10923-16383

``sends`` lists every command that changes a node, so a refusal must send none. ``says`` are parts of the output in
their order, and every error or warning must contain one of them.
"""

from __future__ import annotations

import random
import re
import signal
from collections.abc import Callable, Iterable, Sequence
from typing import Any
from unittest.mock import patch

import attrs
import pytest

from cluster.admin.address import Address
from cluster.admin.command_line import parse
from cluster.admin.commands import RUNNERS
from cluster.admin.connection import ErrorReply
from cluster.base.machine import MACHINE
from cluster.slots.ranges import compress
from tests.admin.cluster_model import ModelCluster, ModelNode
from tests.admin.fake_user import person_at
from tests.admin.moving_node import MovingNode
from tests.admin.owner_table import Owners, slot_mask

IDS = {name: digit * 40 for name, digit in zip("ABCDEFXY", "abcdef12", strict=True)}
HOSTS = {name: f"10.0.0.{last}" for last, name in enumerate(IDS, start=1)}
MEMBERS = "ABCDEF"
SLOTS = {"A": range(5461), "B": range(5461, 10923), "C": range(10923, 16384)}
K0, K1, K2, K3 = b"{06S}", b"{Qi}", b"{5L5}", b"{4Iu}"
"""A key of each of the slots 0 to 3."""
ANY = "..."
"""In place of ``sends``, if other rows have the same commands."""
NOPERM, BUSY = ErrorReply("NOPERM no permissions"), ErrorReply("BUSY Redis is busy running a script.")
HASHSLOT = {"redis_version": "7.0.15", "hashslot_version": "0.9.0"}
VALKEY = {"redis_version": "7.2.4", "valkey_version": "9.0.0"}

_READING = re.compile(
    rb"(INFO|PING|DBSIZE|SELECT|H?SCAN|TYPE|HPTTL|MODULE|DUMP|MEMORY|DEBUG|ASKING|MULTI|EXEC|CLIENT|CONFIG GET|ACL LIST"
    rb"|COMMAND|SLOWLOG GET|SET hashslot-doctor|FT\._(DEFINITIONS|LIST)"
    rb"|FUNCTION (LIST|DUMP)|CLUSTER (NODES|MYID|INFO|COUNTKEYSINSLOT|GETKEYSINSLOT|GETSLOTMIGRATIONS|SLOT-STATS))\b"
)
_PROBLEM = re.compile(r"^(?:\[ERR\]|\[WARNING\]|\*\*\*|Warning).*", re.MULTILINE)
_OF_THE_CHECK = re.compile(
    r"\[ERR\] (Not all|Nodes don't agree)|\[WARNING\] (Node . has slots in|The following slots|Slot \d+ has)"
    r"|\*\*\* (Slots .* are being migrated|WARNING: . claims to be slave)"
)
"""The findings of the check with which other commands begin. Only the rows of ``check`` must list them."""
_ID_FIELDS = ("migrating", "importing")


class World:
    """The nodes and the user of one row."""

    def __init__(self, answers: Sequence[str]) -> None:
        self.cluster = ModelCluster()
        self.nodes = {
            name: MovingNode(self.cluster, Address(HOSTS[name], 7000), IDS[name], has_migrations=False) for name in IDS
        }
        self.cluster.nodes += [self.nodes[name] for name in MEMBERS]
        self.cluster.form({spelled(name): slots for name, slots in SLOTS.items()}, {spelled("D"): spelled("A")})
        self.cluster.nodes += [self.nodes[name] for name in "XY"]
        self.user = person_at(self.cluster, *map(spelled, answers))
        self.user.context.console.err = self.user.screen
        self.events: list[tuple[Callable[[str], bool], Sequence[State]]] = []
        """The changes of state that wait for a command, a time or a question."""
        self.cluster.after = self._after_command
        self.user.clock.after_sleep = lambda: self._notify("")
        self.user.context.console.answers.before_answer = lambda: self._notify("?")

    def apply(self, states: Iterable[State]) -> None:
        for state in states:
            state(self)

    def _after_command(self, node: ModelNode, words: Sequence[bytes]) -> None:
        if self.events:
            self._notify(_as_change(str(node.address), words))

    def _notify(self, happening: str) -> None:
        for event in [event for event in self.events if event[0](happening)]:
            self.events.remove(event)
            self.apply(event[1])

    def run(self, line: str) -> int:
        name, arguments = parse(spelled(line).split())
        arguments.yes = getattr(arguments, "yes", False)
        with patch.object(type(MACHINE.process), "new_random", lambda _process: random.Random(1)):
            return self.user.context.run(RUNNERS[name], arguments)

    @property
    def output(self) -> str:
        return _abbreviated(self.user.seen)

    @property
    def changes(self) -> list[str]:
        trace = self.cluster.trace
        return [_as_change(address, words) for address, words in trace if not _READING.match(b" ".join(words[:2]))]


State = Callable[[World], object]


def spelled(text: str) -> str:
    return re.sub(r"(#?)\b([A-FXY])\b", lambda found: IDS[found[2]] if found[1] else f"{HOSTS[found[2]]}:7000", text)


def _abbreviated(text: str) -> str:
    for name, host in HOSTS.items():
        text = text.replace(IDS[name], f"#{name}").replace(f"{host}:7000", name).replace(f"{host} 7000", name)
    return text


def _as_change(address: str, words: Sequence[bytes]) -> str:
    if words[1:2] in ([b"ADDSLOTS"], [b"DELSLOTS"]):
        words = [words[1], ",".join(map(str, compress(map(int, words[2:])))).encode()]
    text = b" ".join(words).decode("ascii", "replace").removeprefix("CLUSTER ").replace("  0 60000", "")
    return _abbreviated(f"{address} {text}")


# States


def on(names: str, **fields: Any) -> State:
    """Set fields of these nodes. A dictionary is added to the present one."""

    def change(world: World) -> None:
        for node in (world.nodes[name] for name in names):
            for field, value in fields.items():
                if field in _ID_FIELDS:
                    setattr(node, field, {slot: IDS[name] for slot, name in value.items()})
                elif isinstance(value, dict):
                    setattr(node, field, (getattr(node, field) or {}) | value)
                else:
                    setattr(node, field, value)

    return change


def apart(world: World) -> None:
    """Make all nodes empty, and let them know no other."""
    for node in world.nodes.values():
        node.known, node.owners, node.master_id, node.epoch = {node.node_id: node}, Owners(), None, 0


def knows(names: str, others: str) -> State:
    return lambda world: [
        world.nodes[name].known.update({IDS[one]: world.nodes[one] for one in others}) for name in names
    ]


def forgets(names: str, others: str) -> State:
    return lambda world: [world.nodes[name].known.pop(IDS[one], None) for name in names for one in others]


def marks(names: str, other: str, flag: str) -> State:
    """Let these nodes list another with a flag, such as ``fail``."""
    return on(names, marks={IDS[other]: flag})


def owns(name: str | None, slots: Iterable[int], *, seen_by: str = MEMBERS) -> State:
    mask = slot_mask(slots)
    return lambda world: [world.nodes[one].owners.assign(mask, name and IDS[name]) for one in seen_by]


def follows(names: str, master: str | None) -> State:
    return on(names, master_id=master and IDS[master])


def down(names: str) -> State:
    return on(names, is_down=True)


def unsynced(names: str) -> State:
    return on(names, info={"master_link_status": "down"})


def has(names: str, *keys: bytes, value: bytes = b"v") -> State:
    return on(names, data=dict.fromkeys(keys, value))


def answers(names: str, start: str, reply: object) -> State:
    """Let these nodes give this reply to the commands that begin with ``start``."""
    return on(names, replies={start: reply})


def recovers(names: str) -> State:
    """Undo ``down``, ``answers``, and the fields of CLUSTER INFO."""

    def change(world: World) -> None:
        for node in (world.nodes[name] for name in names):
            node.is_down, node.replies, node.cluster_info = False, {}, {}

    return change


def durable(names: str, **fields: str) -> State:
    """Make these nodes a durable shard. ``fields`` replace those of CLUSTER INFO that begin with ``durable_``."""

    def change(world: World) -> None:
        world.cluster.make_durable([world.nodes[name] for name in names])
        reports(names, **fields)(world)

    return change


def reports(names: str, **fields: str) -> State:
    return on(names, cluster_info={f"durable_{name}": value for name, value in fields.items()})


def atomic(names: str = MEMBERS) -> State:
    """Give these nodes atomic slot migrations."""
    return on(names, has_migrations=True)


def job(source: str, target: str, slots: range, state: str = "snapshotting", **fields: object) -> State:
    """Let a node list an atomic slot migration. An open one ends after a few looks."""

    def change(world: World) -> None:
        jobs = world.nodes[source].jobs
        listed = {"name": b"old%d" % len(jobs), "operation": b"EXPORT", "state": state.encode(), "create_time": 0}
        listed |= {"source_node": IDS[source].encode(), "target_node": IDS[target].encode(), "looks": -3}
        jobs.append(listed | {"slot_ranges": b"%d-%d" % (slots[0], slots[-1]), "slots": set(slots)} | fields)

    return change


def bus_is_filtered(world: World) -> None:
    world.cluster.is_bus_filtered = True


def terminal(world: World) -> None:
    world.user.context.console.is_terminal = True


def verbose_terminal(world: World) -> None:
    """Give the user a terminal that shows redis-cli's lines, with hints."""
    terminal(world)
    world.user.context.console.is_verbose = True


def ctrl_c(_world: World) -> None:
    signal.raise_signal(signal.SIGINT)


def after(command: str, *states: State) -> State:
    """Change the state once, after a command such as ``A MEET B``, or when the user is asked (``?``)."""
    return lambda world: world.events.append((lambda happening: happening.startswith(command), states))


def after_s(seconds: int, *states: State) -> State:
    return lambda world: world.events.append((lambda _happening: world.user.clock.now >= 1000 * seconds, states))


# Rows


@attrs.frozen
class Row:
    name: str
    line: str
    states: Sequence[State]
    status: int
    says: str | Sequence[str] = ()
    sends: str = ""
    types: Sequence[str] = ()
    """The user's answers."""
    never_says: str = ""
    waits_s: int | None = None

    def verify(self) -> None:
        world = World(self.types)
        world.apply(self.states)
        status = world.run(self.line)
        output, parts = world.output, [self.says] if isinstance(self.says, str) else self.says
        sent = "; ".join(world.changes)
        details = f"\n{output}\nsent: {sent}"

        assert status == self.status, details
        assert self.sends in (ANY, sent), details
        assert re.search(".*".join(map(re.escape, parts)), output, re.DOTALL), details
        problems = [line for line in _PROBLEM.findall(output) if not any(part.split("\n")[0] in line for part in parts)]
        assert not [line for line in problems if self.line.startswith("check") or not _OF_THE_CHECK.match(line)], (
            details
        )
        assert not self.never_says or self.never_says not in output, details
        assert self.waits_s in (None, world.user.clock.now // 1000), f"{world.user.clock.now} ms{details}"
        assert not world.user.context.console.answers.read(), f"a question was not asked{details}"


def succeeds(name: str, line: str, *states: State, **expected: Any) -> Row:
    return Row(name, line, states, 0, **expected)


def fails(name: str, line: str, *states: State, **expected: Any) -> Row:
    return Row(name, line, states, 1, **expected)


def table(*rows: Row) -> pytest.MarkDecorator:
    """Parametrize a test's argument ``row``."""
    return pytest.mark.parametrize("row", rows, ids=[row.name for row in rows])
