"""The plan of ``fix`` for each constellation of one slot. Nodes are letters."""

from __future__ import annotations

import itertools
from typing import Any

import attrs
import pytest

from cluster.admin.slots.fix_plan import Blocker, Node, Repair, plan_repairs
from cluster.slots.shard_rules import DURABLE, ORDINARY

SLOT, OTHER = 7, 8


def node(name: str, owner: str = "a", keys: int = 0, to: str = "", of: str = "", **facts: Any) -> Node:
    """Return a node that names ``owner``, migrates the slot ``to`` a node, or imports it ``of`` a node."""
    usual = Node(
        name,
        name,
        epoch=1,
        owners={SLOT: owner} if owner else {},
        known_masters=frozenset("abcd"),
        migrating={SLOT: to} if to else {},
        importing={SLOT: of} if of else {},
        keys={SLOT: {0: keys}} if keys else {},
    )
    return attrs.evolve(usual, **facts)


def away(name: str, **facts: Any) -> Node:
    return Node(name, name, answers=False, **facts)


def outcome(nodes: list[Node], gives_up: bool = False) -> Repair | Blocker:
    plan = plan_repairs(nodes, [SLOT], gives_up=gives_up)
    results: list[Repair | Blocker] = [*plan.repairs, *plan.blockers]
    (result,) = results
    return result


def summary(nodes: list[Node], gives_up: bool = False) -> str:
    """Return the repair as in ``a>b +c -d``: owner, target, holders and rivals."""
    repair = outcome(nodes, gives_up)
    assert isinstance(repair, Repair), repair
    words = [repair.owner.node_id + (f">{repair.target.node_id}" if repair.target else "")]
    return " ".join(
        words + [f"+{one.node_id}" for one in repair.holders] + [f"-{one.node_id}" for one in repair.rivals]
    )


def two_slots(owner: str, other: str) -> dict[int, str]:
    return {SLOT: owner, OTHER: other}


REPAIRS = {
    "half moved": ([node("a", keys=1, to="b"), node("b", keys=9, of="a")], "a>b"),
    "just opened": ([node("a", keys=1, to="b"), node("b", of="a")], "a>b"),
    "the target forgot": ([node("a", keys=1, to="b"), node("b", keys=1)], "a>b"),
    "the target never knew": ([node("a", keys=1, to="b"), node("b")], "a"),
    "the source forgot": ([node("a", keys=1), node("b", keys=9, of="a")], "a +b"),
    "stale keys, empty owner": ([node("a"), node("b", keys=9, epoch=5)], "a +b"),
    "strays beside a move": ([node("a", to="b"), node("b", keys=1, of="a"), node("c", keys=9)], "a>b +c"),
    "another node imports": ([node("a", to="b"), node("b"), node("c", keys=9, of="a")], "a +c"),
    "a former owner migrates": ([node("a"), node("b", keys=9, to="c"), node("c")], "a +b"),
    "the target was forgotten": ([node("a", to="x")], "a"),
    "the target follows the source": ([node("a", to="b"), node("b", master_id="a")], "a"),
    "the target has claimed": ([node("a", to="b"), node("b", "b", keys=1, epoch=2), node("c")], "b +a -a"),
    "the source has given up": ([node("a", "b"), node("b", keys=1, of="a"), node("c", keys=9), node("d")], "b +c"),
    "two claims": (
        [node("a", keys=1, owners=two_slots("a", "a")), node("b", "b", keys=9), node("c")],
        "a +b -b",
    ),
    "two claims, equal votes": (
        [node("a", keys=9, owners=two_slots("a", "a")), node("b", "b", epoch=2)],
        "b +a -a",
    ),
    "the owner dropped the slot": ([node("a", "", keys=1), node("b", keys=9)], "a +b"),
    "no owner is known": ([node("a", "", keys=1), node("b", "", keys=9)], "b +a"),
    "the source is dead and replaced": (
        [away("a"), node("b", keys=9, of="a"), node("c", "c", keys=1, epoch=2)],
        "c +b",
    ),
    "the successor goes on": ([away("a"), node("b", of="a"), node("c", "c", to="b", epoch=2)], "c>b"),
    "the target is a replica now": ([node("a", to="b"), node("b", master_id="c"), node("c", keys=1)], "a>c"),
    "the dead target was a replica": ([node("a", to="b"), away("b", master_id="c"), node("c", keys=1)], "a>c"),
    "the dead target's slots have a new owner": (
        [node("a", to="b", owners=two_slots("a", "b")), away("b"), node("c", keys=1, owners=two_slots("a", "c"))],
        "a>c",
    ),
    "a former replica has the moved keys": (
        [node("a", to="b"), away("b"), node("c", keys=1, was_replica=True)],
        "a>c",
    ),
    "a durable move that is open": ([node("a", to="b"), node("b", keys=1, of="a", rules=DURABLE)], "a>b"),
}


@pytest.mark.parametrize(("nodes", "expected"), REPAIRS.values(), ids=REPAIRS)
def test_the_repair(nodes: list[Node], expected: str) -> None:
    assert summary(nodes) == summary(nodes[::-1]) == expected


UNRESPONSIVE_TARGET = "b, the target of the migration, does not answer"
OBSTACLES = {
    "the target is away": ([node("a", to="b"), away("b")], UNRESPONSIVE_TARGET, "Start b again."),
    "its replica waits": (
        [node("a", to="b"), away("b"), node("c", master_id="b")],
        UNRESPONSIVE_TARGET,
        "replica c take",
    ),
    "strays are no successor": (
        [node("a", to="b"), away("b"), node("c", keys=1, of="a")],
        UNRESPONSIVE_TARGET,
        "Start b",
    ),
    "the target's successor is away": (
        [node("a", to="c"), away("b"), node("c", master_id="b")],
        UNRESPONSIVE_TARGET,
        "Start b",
    ),
    "a newer owner is away": ([node("a"), node("c", "b", of="b"), away("b", epoch=2)], "b, the owner, does", "Start b"),
    "the source has not heard of the successor": (
        [node("a", to="b", known_masters=frozenset("ab")), node("b", master_id="c"), node("c", keys=1)],
        "a does not know c as a master",
        "heard of each other",
    ),
    "the source does not know that it is replaced": (
        [node("a", keys=9, to="b"), node("b", of="a"), node("c", "c", keys=1, epoch=2)],
        "a has not heard that c has replaced it",
        "heard of each other",
    ),
    "a durable source names a replaced target": (
        [node("a", to="b", rules=DURABLE), node("b", master_id="c"), node("c", keys=1)],
        "a has not heard that c is the target",
        "heard of each other",
    ),
}


@pytest.mark.parametrize(("nodes", "cause", "remedy"), OBSTACLES.values(), ids=OBSTACLES)
def test_the_obstacle(nodes: list[Node], cause: str, remedy: str) -> None:
    blocker = outcome(nodes)

    assert isinstance(blocker, Blocker)
    assert cause in blocker.cause
    assert remedy in blocker.remedy
    assert "--" not in blocker.remedy


def test_the_user_can_give_up_a_target_unless_its_replica_answers() -> None:
    nodes = [node("a", to="b"), away("b")]

    assert summary(nodes, gives_up=True) == "a"
    assert isinstance(outcome([*nodes, node("c", master_id="b")], gives_up=True), Blocker)


@pytest.mark.parametrize(("is_durable", "expected"), [(False, Repair), (True, Blocker)])
def test_the_user_can_give_up_an_owner_unless_a_durable_replica_answers(is_durable: bool, expected: type) -> None:
    nodes = [away("a"), node("b"), node("c", master_id="a", rules=DURABLE if is_durable else ORDINARY)]

    assert isinstance(outcome(nodes, gives_up=True), expected)


def test_in_any_constellation_the_agreed_owner_stays_and_all_keys_reach_one_master() -> None:
    def variants(name: str) -> list[Node]:
        first, second = (other for other in "abc" if other != name)
        marks = [("", ""), (first, ""), (second, ""), ("", first)]
        return [node(name, keys=keys, to=to, of=of) for keys in (0, ord(name)) for to, of in marks]

    for nodes in itertools.product(*map(variants, "abc")):
        repair = outcome(list(nodes))

        assert isinstance(repair, Repair)
        assert repair.owner is nodes[0] and not repair.takes_slot
        assert repair.target is None or repair.target.node_id == nodes[0].migrating[SLOT]
        assert {one for one in nodes if one.keys} <= {repair.owner, repair.target, *repair.holders}
        assert set(repair.opened) == {one for one in nodes if one.migrating or one.importing}


def test_the_only_shard_keeps_a_slot_if_it_has_a_plain_port() -> None:
    target = node("b", keys=2, of="a")
    assert summary([node("a", keys=1, to="b", has_plain_port=True), target]) == "a +b"
    one_of_two = node("a", keys=1, to="b", has_plain_port=True, owners={SLOT: "a", OTHER: "b"})
    assert summary([one_of_two, target]) == "a>b"
