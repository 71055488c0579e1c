"""The answers of masters that make a restore point, and the master outside a cluster."""

from __future__ import annotations

import pytest

from cluster.admin.address import Address
from cluster.admin.backups.plan import InconsistentState, MasterState
from cluster.admin.continuous.sampling import compat_mode_for, point_of, sample, targets_of
from cluster.admin.continuous.standalone import next_master
from cluster.admin.nodes.node_table import parse_nodes

LOW, HIGH = "0-99", "100-16383"


def answer(me: str, offset: int, info: dict[str, str] | None = None, **slots: str) -> MasterState:
    """Return the answer of a master. ``slots`` has the last column of each row of its CLUSTER NODES."""
    rows = [
        f"{name} h:{ord(name)}@1 {'myself,' * (name == me)}master - 0 0 1 connected {text}".strip()
        for name, text in slots.items()
    ]
    fields = {"role": "master", "master_replid": me * 40, "master_repl_offset": str(offset), **(info or {})}
    return MasterState(Address("h", ord(me)), fields, parse_nodes("\n".join(rows)))


def entries(first: list[MasterState], later: list[MasterState]) -> list[tuple]:
    shards, offsets = sample(first, later)
    return [(shard.node_id, at, shard.slots, shard.importing) for shard, at in zip(shards, offsets, strict=True)]


SOURCE = answer("a", 1, a=f"{LOW} [5->-b]", b=HIGH)
TARGET = answer("b", 2, a=LOW, b=f"{HIGH} [5-<-a]")


@pytest.mark.parametrize(
    "later",
    [
        pytest.param(answer("b", 3, a=LOW, b=f"{HIGH} [5-<-a]"), id="it still imports"),
        pytest.param(answer("b", 3, a="0-4 6-99", b=f"5 {HIGH}"), id="it has taken the slot"),
    ],
)
def test_imported_slot_counts_at_the_second_answer_of_its_target(later: MasterState) -> None:
    assert targets_of([SOURCE, TARGET]) == {"b"}
    assert entries([SOURCE, TARGET], [later]) == [
        ("a", 1, ((0, 99),), ()),
        ("b", 2, ((100, 16383),), ()),
        ("b", 3, (), (5,)),
    ]


def test_masters_that_exchange_slots_are_each_asked_after_the_other() -> None:
    tables = {"a": f"{LOW} [5->-b] [500-<-b]", "b": f"{HIGH} [5-<-a] [500->-a]"}
    first, later = ([answer(me, offset, **tables) for me in "ab"] for offset in (1, 2))

    assert entries(first, later)[2:] == [("b", 2, (), (5,)), ("a", 2, (), (500,))]


@pytest.mark.parametrize(
    ("first", "later", "reason"),
    [
        ([], [], "no master answers"),
        ([answer("a", 1, a=LOW, b=HIGH)], [], "failover is under way"),
        ([answer("a", 1, a="0-98", b=HIGH), answer("b", 1, a=LOW, b=HIGH)], [], "no master has the slots"),
        ([answer("a", 1, a=LOW, b=HIGH), answer("b", 1, a="0-98", b="99-16383")], [], "claim the same slots"),
        ([SOURCE, TARGET], [], "target of slot 5 has failed"),
        ([SOURCE, TARGET], [answer("b", 3, {"master_replid": "new"}, a=LOW, b=HIGH)], "target of slot 5 has failed"),
        ([SOURCE, TARGET], [answer("b", 3, a="0-4 6-99", b=f"5 {HIGH} [5->-a]")], "moved twice"),
        ([SOURCE, TARGET], [answer("b", 3, a="0-4 6-99", b=HIGH, c="5")], "moved twice"),
        ([MasterState(Address("h", 1), {"role": "master", "loading": "1"}, ())], [], "is loading"),
        ([MasterState(Address("h", 1), {"role": "slave"}, ())], [], "has become a replica"),
    ],
)
def test_no_point_unless_each_slot_has_exactly_one_owner_with_its_keys(first, later, reason: str) -> None:
    with pytest.raises(InconsistentState, match=reason):
        sample(first, later)


@pytest.mark.parametrize("ended_ms", [4999, 6001], ids=["the clock went back", "the follower was suspended"])
def test_no_point_with_a_window_of_more_than_a_second(ended_ms: int) -> None:
    states = [answer("a", 7, a="0-16383")]

    assert point_of(5000, 6000, states, []).offsets == (7,)
    with pytest.raises(InconsistentState, match="within 1000 ms"):
        point_of(5000, ended_ms, states, [])


@pytest.mark.parametrize(
    ("info", "compat_mode"),
    [
        ({"redis_version": "7.0.15"}, "redis-7.0"),
        ({"redis_version": "7.4.1"}, "redis-8.0"),
        ({"redis_version": "7.2.4", "valkey_version": "8.1.0"}, "valkey-9.1"),
    ],
)
def test_replay_uses_the_compatibility_mode_of_the_source(info: dict[str, str], compat_mode: str) -> None:
    assert compat_mode_for(info) == compat_mode


MASTER = {"role": "master", "master_replid": "old"}
PROMOTED = {"role": "master", "master_replid": "new", "master_replid2": "old"}
OF_PORT_2 = {"role": "slave", "master_host": "h", "master_port": "2", "master_link_status": "up"}


@pytest.mark.parametrize(
    ("infos", "port"),
    [
        pytest.param({1: MASTER, 2: PROMOTED}, 1, id="a replica was detached"),
        pytest.param({1: OF_PORT_2}, 2, id="the master has become a replica"),
        pytest.param({2: PROMOTED}, 2, id="the master is down, and a replica was promoted"),
        pytest.param({3: OF_PORT_2 | {"master_replid2": "old"}}, 2, id="a replica follows the successor"),
        pytest.param({3: OF_PORT_2 | {"master_replid2": "other"}}, 1, id="a replica was given to another master"),
        pytest.param({2: PROMOTED | {"master_replid2": "other"}}, 1, id="a master with other data"),
        pytest.param({}, 1, id="nobody answers"),
    ],
)
def test_standalone_master_changes_only_to_a_server_that_has_replaced_it(infos: dict, port: int) -> None:
    assert next_master(Address("h", 1), "old", {Address("h", at): info for at, info in infos.items()}).port == port
