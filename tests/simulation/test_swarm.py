"""The scenario ``swarm``: its judge fails when it must, and a seed repeats its story."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import Any, cast

import attrs
import pytest

from cluster.simulation.swarm import stories
from cluster.simulation.swarm.chores import CHORES
from cluster.simulation.swarm.exclusions import KNOWN_FAULTS, UNDECIDED
from cluster.simulation.swarm.faults import FAULTS
from cluster.simulation.swarm.judge import Judge
from cluster.simulation.swarm.model import Expiring, Item, Value
from cluster.simulation.swarm.node import Content, Shard
from cluster.simulation.swarm.setups import FILES, SHARDS
from cluster.simulation.swarm.workloads import WORKLOADS
from cluster.simulation.swarm.world import World
from cluster.simulation.system.host import UNIX_OFFSET_MS
from cluster.simulation.system.scheduler import Scheduler

KEY = b"key"
TABLES = (SHARDS, stories.SETUPS, WORKLOADS, CHORES, FAULTS)


@attrs.define(eq=False)
class FakeNode:
    """The part of a node that the judge reads."""

    shard: Shard
    value: Value = None
    place: tuple[str, int] | None = None
    is_ready: bool = True
    may_exit: bool = False
    saved_ms: int = 0
    promoted_ms: int = 0
    ended_ms: int = 0
    appendonly: bool = True
    appendfsync: str = "everysec"

    @property
    def server(self) -> FakeNode:
        return self

    settings = server

    def content(self, _keys: object = None) -> Content:
        return {} if self.value is None else {KEY: (repr(self.value).encode(), None)}


class Case:
    """A judge with one item, and a shard whose master has acknowledged "a", "b" and "c", ten seconds apart."""

    def __init__(self, durable_writes: str = "no", *, asks_for_durability: bool = False) -> None:
        self.clock, shard = Scheduler(), Shard(durable_writes)
        self.judge, self.item = Judge(self.clock), Item((KEY,), asks_for_durability)
        self.master: Any = FakeNode(shard)
        self.replica: Any = FakeNode(shard)
        shard.nodes.extend(cast(Any, (self.master, self.replica)))
        self.judge.items.append(self.item)
        for value in "abc":
            self.clock.now_ms += 10_000
            self.write(value)

    def write(self, value: Value, *, is_acknowledged: bool = True) -> None:
        self.judge.sent(self.item, value)
        self.master.value = value
        self.judge.answered(self.item, self.master, None, self.clock.now_ms, is_acknowledged=is_acknowledged)

    def fail_over(self, value: Value, window: str | None = "failover") -> None:
        if window is not None:
            self.judge.failed[self.master] = window
        self.replica.value = value
        self.judge.promoted(self.replica)

    def crash(self, value: Value, *, has_lost_power: bool = False) -> None:
        self.judge.failed[self.master], self.master.value, self.master.ended_ms = "failover", value, self.clock.now_ms
        if has_lost_power:
            self.judge.without_power.add(self.master)
        self.judge.started(self.master)

    def accepted(self) -> list[Value]:
        """Return the values that the next read may show."""
        values = []
        for value in (None, "a", "b", "c", "d"):
            item = attrs.evolve(self.item, versions=list(self.item.versions))
            try:
                self.judge.read(item, self.master, value, self.clock.now_ms)
            except AssertionError:
                continue
            values.append(value)
        return values


def test_only_the_last_acknowledged_write_may_show() -> None:
    assert Case().accepted() == ["c"]


def test_a_deleted_key_stays_deleted() -> None:
    case = Case()
    case.write(None)
    assert case.accepted() == [None]


def test_a_write_without_a_reply_may_show_until_a_read_decides() -> None:
    case = Case()
    case.write("d", is_acknowledged=False)
    assert case.accepted() == ["c", "d"]
    case.judge.read(case.item, case.master, "c", case.clock.now_ms)
    assert case.accepted() == ["c"]


def test_a_refused_write_must_not_show() -> None:
    case = Case()
    case.judge.sent(case.item, "d")
    case.judge.refused(case.item)
    assert case.accepted() == ["c"]


def test_a_key_expires_neither_early_nor_late() -> None:
    case = Case()
    case.write(value := Expiring(1, case.clock.now_ms + UNIX_OFFSET_MS + 100))
    assert case.accepted() == []
    case.clock.now_ms += 101
    assert case.accepted() == [None]
    with pytest.raises(AssertionError, match="must be one of"):
        case.judge.read(case.item, case.master, value, case.clock.now_ms)


@pytest.mark.parametrize(
    ("durable_writes", "asks", "window", "expected"),
    [
        ("no", False, "failover", ["b", "c"]),
        ("no", False, None, ["c"]),
        ("yes", False, "failover", ["c"]),
        ("on-request", True, "failover", ["c"]),
        ("on-request", False, "failover", ["b", "c"]),
        ("yes", False, "takeover", ["b", "c"]),
    ],
)
def test_a_failover_keeps_what_the_successor_had_or_all(
    durable_writes: str, asks: bool, window: str | None, expected: list[Value]
) -> None:
    case = Case(durable_writes, asks_for_durability=asks)
    case.fail_over("b", window)
    assert case.accepted() == expected


def test_the_first_reply_of_the_successor_closes_the_window() -> None:
    case = Case()
    case.fail_over("b")
    case.judge.read(case.item, case.replica, "c", case.clock.now_ms)
    assert case.accepted() == ["c"]


@pytest.mark.parametrize(
    ("appendfsync", "has_lost_power", "is_synced", "expected"),
    [
        ("everysec", False, False, ["c"]),
        ("always", True, False, ["c"]),
        ("everysec", True, False, ["b", "c"]),
        ("everysec", True, True, ["c"]),
    ],
)
def test_a_crash_keeps_what_the_file_has_promised(
    appendfsync: str, has_lost_power: bool, is_synced: bool, expected: list[Value]
) -> None:
    case = Case()
    case.master.appendfsync = appendfsync
    if is_synced:
        case.judge.synced(case.item, case.master)
    case.crash("a", has_lost_power=has_lost_power)
    assert case.accepted() == expected


@pytest.mark.parametrize(("loaded", "expected"), [("b", ["b", "c"]), (None, ["c"])])
def test_a_crash_keeps_the_last_snapshot_and_an_empty_master_wipes_no_replica(
    loaded: Value, expected: list[Value]
) -> None:
    case = Case()
    case.master.appendonly, case.master.saved_ms, case.replica.value = False, case.clock.now_ms - 1, "c"
    case.crash(loaded)
    assert case.accepted() == expected


def test_an_older_folder_excuses_only_its_own_content() -> None:
    case = Case()
    case.judge.with_older_folder.add(case.master)
    case.crash("a")
    assert case.accepted() == ["a", "c"]


def test_a_restore_leaves_the_backup_and_nothing_later() -> None:
    case = Case()
    case.clock.now_ms += 1
    backup = case.judge.begin_backup()()
    case.write("d")
    case.judge.restored(backup)
    assert case.accepted() == ["c"]


def test_wait_must_not_count_a_replica_without_the_write() -> None:
    case = Case()
    with pytest.raises(AssertionError, match="WAIT"):
        case.judge.replicated(case.item, case.master, 1)
    case.replica.value = "c"
    case.judge.replicated(case.item, case.master, 1)


def test_one_offset_means_one_content() -> None:
    case = Case()
    case.master.place = case.replica.place = ("id", 7)
    case.judge.look(case.master)
    with pytest.raises(AssertionError, match="differ at the offset 7"):
        case.judge.look(case.replica)


def test_seeds_draw_every_row_and_no_name_stands_for_two() -> None:
    names = [name for table in TABLES for name in table]
    assert sorted({name for seed in range(200) for name in stories.draw(seed)}) == sorted(names)
    exclusions = (UNDECIDED | KNOWN_FAULTS).values()
    assert {name for exclusion in exclusions for group in exclusion.groups for name in group.split()} <= set(names)


@pytest.fixture
def world() -> Iterator[World]:
    with closing(World(1)) as world:
        world.start([SHARDS["ordinary"]] * 3, [FILES["no-files"]], {})
        yield world


@pytest.mark.slow
def test_the_judge_notices_keys_that_vanish_from_real_nodes(world: World) -> None:
    world.add_clients("large", WORKLOADS["large-values"])
    world.run(400)
    world.command(world.nodes[0], "FLUSHALL")
    with pytest.raises(AssertionError, match="as None, but it must be one of"):
        world.check()


@pytest.mark.slow
def test_one_seed_gives_one_trace() -> None:
    rows = ["ordinary", "ordinary", "ordinary", "aof-everysec", "queue", "reshard"]
    traces: tuple[list[str], list[str]] = ([], [])
    for trace in traces:
        assert stories.tell(3, rows, on_trace=trace.append).writes
    assert traces[0] == traces[1]
    assert any("exit status 0" in line for line in traces[0])


def test_a_failure_names_the_seed_and_the_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(World, "start", lambda *_: 1 / 0)
    with pytest.raises(AssertionError, match="seed 5, rows: ordinary queue"):
        stories.tell(5, ["ordinary", "queue"])
