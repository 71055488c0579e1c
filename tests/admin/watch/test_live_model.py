"""The live view without a terminal: what becomes of the nodes' answers, and the text that is shown."""

from __future__ import annotations

import asyncio

import attrs
import pytest

from cluster.admin.address import Address
from cluster.admin.amounts import short_bytes, short_count
from cluster.admin.connection import Credentials
from cluster.admin.slots.migration_jobs import Job
from cluster.admin.watch.live_answers import Answer
from cluster.admin.watch.live_model import Event, LiveModel, Severity
from cluster.admin.watch.live_poller import Poller, watch
from cluster.admin.watch.live_text import (
    GOOD,
    RED_BAR,
    YELLOW_BAR,
    curve,
    headline,
    node_table,
    slot_map,
    timeline,
    verdict,
)

ROUND_MS = 1000


@attrs.define
class FakeNode:
    """A node of the cluster that is watched."""

    port: int
    slots: str = ""
    master: FakeNode | None = None
    epoch: int = 0
    offset: int = 1000
    commands: int = 0
    run: int = 1
    is_link_up: bool = True
    flags: str = ""  # "fail?" or "fail": what the others hold against it.
    is_up: bool = True
    maxmemory: int = 0
    jobs: tuple[Job, ...] | None = None

    @property
    def node_id(self) -> str:
        return f"{self.port:040x}"


@attrs.define
class Watched:
    """Three masters with a replica each, and the model that watches them."""

    nodes: list[FakeNode]
    model: LiveModel
    now_ms: int = 0

    def round(self) -> list[str]:
        """One round of questions; the texts of the events that it brought."""
        self.now_ms += ROUND_MS
        seen = {id(event) for event in self.model.events}
        answers = {Address("10.0.0.1", node.port): self.answer(node) for node in self.nodes if node.is_up}
        self.model.update(
            {address: answers[address] for address in self.model.addresses() if address in answers}, self.now_ms
        )
        return [event.text.replace("10.0.0.1:", "") for event in self.model.events if id(event) not in seen]

    def answer(self, asked: FakeNode) -> Answer:
        asked.commands += 3
        rows = []
        for node in self.nodes:
            role = "slave" if node.master else "master"
            flags = f"myself,{role}" if node is asked else ",".join(filter(None, (role, node.flags)))
            master_id = node.master.node_id if node.master else "-"
            address = f"10.0.0.1:{node.port}@{node.port + 10000}"
            rows.append(f"{node.node_id} {address} {flags} {master_id} 0 0 {node.epoch} connected {node.slots}")
        info = {
            "run_id": asked.run,
            "connected_clients": 3,
            "maxmemory": asked.maxmemory,
            "used_memory": 2_000_000,
            "total_commands_processed": asked.commands,
            "master_repl_offset": asked.offset,
            "slave_repl_offset": asked.offset,
            "master_link_status": "up" if asked.is_link_up else "down",
            "db0": "keys=12,expires=0,avg_ttl=0",
        }
        text = "# Server\r\n" + "\r\n".join(f"{name}:{value}" for name, value in info.items())
        answer = Answer.parse([text, "cluster_state:ok\r\n", "\n".join(rows)], self.now_ms)
        return attrs.evolve(answer, jobs=asked.jobs)


@pytest.fixture
def watched() -> Watched:
    masters = [FakeNode(1, "0-5460", epoch=1), FakeNode(2, "5461-10922", epoch=2), FakeNode(3, "10923-16383", epoch=3)]
    replicas = [FakeNode(master.port + 3, master=master) for master in masters]
    one = Watched([*masters, *replicas], LiveModel(Address("10.0.0.1", 1)))
    # The first round asks the contact alone, the second all that it knows.
    assert one.round() == one.round() == one.round() == []
    return one


def texts(lines: list[list[tuple[str, str]]]) -> list[str]:
    return ["".join(part for part, _style in line).rstrip() for line in lines]


def test_an_atomic_migration_is_shown_as_it_goes(watched: Watched) -> None:
    source, target = watched.nodes[:2]
    job = Job("name", "", target.node_id, ((0, 999),), "snapshotting", "", 0, 2000, 1000, 3 << 20, 4200)
    source.jobs = (job,)

    assert [watched.round(), watched.round()] == [["A migration of 1000 slots from 1 to 2 is under way"], []]
    picture = watched.model.picture
    assert texts(node_table(picture, 80, 20))[0] == "» 1000 slots 1 → 2 ━━━━━····· 1.0k/2.0k keys, 3.0 MB, 5 s left"
    assert texts(slot_map(picture, 64, 1))[0].startswith("»»»» ")

    source.jobs = (attrs.evolve(job, state="failed", message="OOM"),)
    assert [watched.round(), watched.round()] == [["A migration of 1000 slots from 1 to 2 failed: OOM"], []]
    assert not watched.model.picture.open_slots


def test_all_nodes_are_found_through_one(watched: Watched) -> None:
    assert {address.port for address in watched.model.addresses()} == {1, 2, 3, 4, 5, 6}
    shards = watched.model.picture.shards()
    assert [(shard.master.address.port, [node.address.port for node in shard.replicas]) for shard in shards] == [
        (1, [4]),
        (2, [5]),
        (3, [6]),
    ]
    assert len({shard.master.colour for shard in shards}) == 3


def test_requests_are_counted_without_the_questions(watched: Watched) -> None:
    watched.nodes[0].commands += 50
    watched.round()
    rates = [node.requests_per_s for node in watched.model.picture.nodes.values()]
    assert sorted(rates) == [0, 0, 0, 0, 0, 50]


def test_the_lag_of_a_replica(watched: Watched) -> None:
    watched.nodes[1].offset += 500
    watched.round()
    assert watched.model.picture.nodes[watched.nodes[4].node_id].lag_bytes == 500


def test_the_timeline_of_a_failover(watched: Watched) -> None:
    old, new = watched.nodes[1], watched.nodes[4]
    colour = watched.model.picture.nodes[old.node_id].colour
    old.is_up = False
    assert watched.round() == ["2 does not answer"]
    old.flags = "fail?"
    assert watched.round() == ["2 is suspected to have failed"]
    old.flags = "fail"
    assert watched.round() == ["2 has failed"]
    new.master, new.slots, new.epoch, old.slots = None, old.slots, 7, ""
    assert watched.round() == ["5 took over from 2"]
    assert watched.model.picture.nodes[new.node_id].colour == colour
    old.is_up, old.run, old.flags, old.master = True, 2, "", new
    assert sorted(watched.round()) == ["2 is a replica of 5", "2 was restarted", "2 works again"]
    assert watched.round() == []


def test_slots_that_move_one_after_the_other_are_one_line(watched: Watched) -> None:
    source, target = watched.nodes[:2]
    for first in (10, 20, 30):
        source.slots, target.slots = f"{first}-5460", f"0-{first - 1} 5461-10922"
        assert watched.round() == [f"{first} slots moved from 1 to 2"]
    assert len(watched.model.events) == 1
    for _ in range(6):
        watched.round()
    source.slots, target.slots = "31-5460", "0-30 5461-10922"
    assert watched.round() == ["1 slot moved from 1 to 2"]
    assert len(watched.model.events) == 2


def test_slots_without_owner(watched: Watched) -> None:
    watched.nodes[0].slots = "0-5459"
    assert watched.round() == ["1 slot without owner"]
    [row] = texts(slot_map(watched.model.picture, 60, 1))
    assert row.count("×") == 1


@pytest.mark.parametrize(("width", "rows"), [(94, 2), (198, 6)])
def test_a_range_over_several_rows_names_its_master_once(watched: Watched, width: int, rows: int) -> None:
    assert " ".join(texts(slot_map(watched.model.picture, width, rows))).split() == ["1", "2", "3"]


def test_a_new_node_and_a_forgotten_one(watched: Watched) -> None:
    watched.nodes.append(FakeNode(7))
    assert watched.round() == ["7 joined"]
    watched.round()
    # A forgotten node still lists the others, and itself.
    gone = watched.nodes.pop()
    answers = {Address("10.0.0.1", node.port): watched.answer(node) for node in watched.nodes}
    watched.nodes.append(gone)
    answers[Address("10.0.0.1", 7)] = watched.answer(gone)
    watched.model.update(answers, watched.now_ms + 1)
    assert watched.model.events[-1].text == "10.0.0.1:7 left"
    assert len(watched.model.addresses()) == 6


def test_a_lost_connection_to_the_master(watched: Watched) -> None:
    watched.nodes[3].is_link_up = False
    assert watched.round() == ["4 lost the connection to its master"]
    watched.nodes[3].is_link_up = True
    assert watched.round() == ["4 is in sync with its master"]


def test_nobody_answers(watched: Watched) -> None:
    for node in watched.nodes:
        node.is_up = False
    assert len(watched.round()) == 6
    assert watched.round() == []
    for node in watched.nodes:
        node.is_up = True
    assert len(watched.round()) == 6


def test_a_dead_node_does_not_speed_up_the_rounds(watched: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    steps: list[int | str] = []

    class FivePoller(Poller):
        async def ask(self, addresses, timeout_s):
            steps.append(len(addresses))
            return {one: watched.answer(watched.nodes[one.port - 1]) for one in addresses if one.port != 6}

    async def sleep(_seconds: float) -> None:
        steps.append("sleep")

    async def two_reports() -> None:
        reports = watch(LiveModel(Address("10.0.0.1", 1)), FivePoller(Credentials()))
        for _ in range(2):
            steps.append(verdict((await anext(reports)).picture)[1])

    monkeypatch.setattr(asyncio, "sleep", sleep)
    asyncio.run(two_reports())
    assert steps == [1, 6, YELLOW_BAR, "sleep", 6, YELLOW_BAR]


# Text


@pytest.mark.parametrize(
    ("down", "expected"),
    [
        ((), ("serving", GOOD)),
        ((4,), ("serving, 1 master without replica", YELLOW_BAR)),
        ((2, 4), ("5462 slots without a reachable master", RED_BAR)),
        (range(1, 7), ("no node answers", RED_BAR)),
    ],
)
def test_the_headline_changes_before_the_cluster_notices(watched: Watched, down, expected) -> None:
    for node in watched.nodes:
        node.is_up = node.port not in down
    watched.round()
    assert verdict(watched.model.picture) == expected
    assert ("×" in texts(slot_map(watched.model.picture, 60, 1))[0]) == (expected[1] == RED_BAR)


def test_memory_is_shown_against_maxmemory_at_every_width(watched: Watched) -> None:
    for node in watched.nodes:
        node.maxmemory = 2 << 20
    watched.round()
    picture = watched.model.picture
    assert "9 clients · 5.7 MB of 6.0 MB" in texts([headline(picture, 80)])[0]
    assert "━·  95% of  2.0 MB" in texts(node_table(picture, 120, 9))[1]
    assert texts(node_table(picture, 40, 9))[1].split() == ["■", "1", "95%", "0", "near", "maxmemory"]


def test_the_curve_shows_the_last_rounds(watched: Watched) -> None:
    for count in (9000, 0, 1, 80, 160):
        watched.nodes[0].commands += count
        watched.round()
    rates = [totals.requests_per_s for totals in watched.model.report().history]
    assert texts(curve(rates, 12, 2, short_count, "")) == ["    160    █", "      0  ▁██"]


def test_control_characters_do_not_reach_the_terminal() -> None:
    assert texts(timeline([Event(0, Severity.NOTE, "a\x1b[2Jb")], ["12:00"], 30)) == ["12:00  a?[2Jb"]


@pytest.mark.parametrize(
    ("count", "text"), [(0, "0"), (999, "999"), (1000, "1.0k"), (99_960, "100k"), (4_560_000, "4.6M")]
)
def test_short_counts(count: int, text: str) -> None:
    assert short_count(count) == text


@pytest.mark.parametrize(
    ("count", "text"), [(512, "512 B"), (1536, "1.5 kB"), (1000 << 20, "1.0 GB"), (1 << 41, "2048 GB")]
)
def test_short_sizes(count: int, text: str) -> None:
    assert short_bytes(count) == text


@pytest.mark.parametrize("width", [20, 40, 80, 200])
@pytest.mark.parametrize("height", [3, 30])
def test_no_line_is_too_long(watched: Watched, width: int, height: int) -> None:
    picture = watched.model.picture
    lines = [headline(picture, width), *slot_map(picture, width, 2), *node_table(picture, width, height)]
    assert max(len("".join(text for text, _ in line)) for line in lines) <= width


def test_the_table_has_a_line_for_each_node_or_for_each_shard(watched: Watched) -> None:
    watched.nodes[4].is_link_up = False
    watched.round()
    assert texts(node_table(watched.model.picture, 80, 7))[1:4] == [
        "■ 10.0.0.1:1    00000000   5461    12  1.9 MB        2      0  ok",
        "└   10.0.0.1:4  00000000           12  1.9 MB        1      0  in sync",
        "■ 10.0.0.1:2    00000000   5462    12  1.9 MB        2      0  ok",
    ]
    assert texts(node_table(watched.model.picture, 80, 6))[1:] == [
        "■ 10.0.0.1:1   5461    12  1.9 MB        2      0  ● 4",
        "■ 10.0.0.1:2   5462    12  1.9 MB        2      0  ▲ 5 not in sync",
        "■ 10.0.0.1:3   5461    12  1.9 MB        2      0  ● 6",
    ]


def test_long_events_continue_below_themselves() -> None:
    events = [Event(0, Severity.NOTE, "a is here"), Event(1, Severity.BAD, "127.0.0.1:7000 does not answer")]
    assert texts(timeline(events, ["12:00:00", "12:00:01"], 28)) == [
        "12:00:01  127.0.0.1:7000",
        "          does not answer",
        "12:00:00  a is here",
    ]
