"""Tests of the plan of ``shrink``, and of the names that it takes."""

from __future__ import annotations

import itertools
from collections import Counter

import attrs
import pytest

from cluster.admin.errors import Refused
from cluster.admin.membership.shrink_names import entry_named
from cluster.admin.membership.shrink_plan import NodeAssignment, plan_shrink


def assignments(shards: str, leaving: str, *, is_durable: bool = False) -> list[NodeAssignment]:
    """Read shards such as ``a1 b1, b2 c1``. The letter is the zone, and the first node is the master."""
    return [
        NodeAssignment(name, names[0], 12 * (name == names[0]), name in leaving.split(), name[0], name, is_durable)
        for names in map(str.split, shards.split(","))
        for name in names
    ]


FOUR = "a1 b1, b2 c1, c2 a2, a3 b3"


def test_a_shard_whose_nodes_all_leave_only_gives_its_slots_away() -> None:
    plan = plan_shrink(assignments(FOUR, "a3 b3"), 1)

    assert [(one.source_id, one.slot_count) for one in plan.transfers] == [("a3", 4)] * 3
    assert (plan.moves, plan.masters) == ([], {"a1": "a1", "b2": "b2", "c2": "c2"})


@pytest.mark.slow
@pytest.mark.parametrize(("shards", "replicas"), [(FOUR, 1), ("a1 b1 c1, b2 c2 a2, c3 a3 b3", 2)])
def test_any_members_can_leave_and_no_shard_is_short_of_replicas_meanwhile(shards: str, replicas: int) -> None:
    names = shards.replace(",", "").split()
    for leaving in itertools.chain(*(itertools.combinations(names, count + 1) for count in range(replicas + 1))):
        before = assignments(shards, " ".join(leaving), is_durable=replicas == 2)

        plan = plan_shrink(before, replicas)

        shard_of = {assignment.node_id: assignment.shard_id for assignment in before}
        for node_id, shard_id in plan.moves:
            shard_of[node_id] = shard_id
            assert all(Counter(shard_of.values())[kept] > replicas for kept in plan.shards)
        assert sorted(itertools.chain(*plan.shards.values())) == sorted(set(names) - set(leaving))
        for shard_id, nodes in plan.shards.items():
            assert len(nodes) > replicas and plan.masters[shard_id] in nodes
            assert {shard_of[node_id] for node_id in nodes} == {shard_id}


def test_a_replica_makes_room_for_a_node_that_would_share_the_zone_of_its_master() -> None:
    plan = plan_shrink(assignments("a1 b1, b2 c1, c2 b3, c3 a2", "b1 c3"), 1)

    assert [len({name[0] for name in nodes}) for nodes in plan.shards.values()] == [2, 2, 2]
    assert len(plan.moves) == 2


@pytest.mark.parametrize(("evens_zones", "zones"), [(True, "abc"), (False, "aac")])
def test_the_remaining_masters_are_spread_over_the_zones(evens_zones: bool, zones: str) -> None:
    plan = plan_shrink(assignments(FOUR, "b2 c1"), 1, evens_zones=evens_zones)

    assert "".join(sorted(name[0] for name in plan.masters.values())) == zones


def test_fewer_replicas_keep_all_shards() -> None:
    plan = plan_shrink(assignments("a1 b1 c1, b2 c2 a2, c3 a3 b3", "a1 b1 c1"), 1)

    assert (plan.transfers, [len(nodes) for nodes in plan.shards.values()]) == ([], [2, 2, 2])


@pytest.mark.parametrize(
    ("shards", "leaving", "words"), [(FOUR, "a1 b1 b2", "need 3 masters"), ("a1 b1", "b1", "one shard needs 2")]
)
def test_too_few_nodes_are_refused(shards: str, leaving: str, words: str) -> None:
    with pytest.raises(Refused, match=words):
        plan_shrink(assignments(shards, leaving), 1)


def test_a_name_is_an_entry_a_host_or_a_first_label_if_only_one_fits() -> None:
    entries = ["db-1.db:6379", "db-10.db:6379@7", "10.0.0.1:1", "10.0.0.1:2"]

    assert {entry_named(name, entries) for name in ("DB-1", "db-1.db", "db-1:6379", "db-1.db:6379")} == {entries[0]}
    assert [entry_named(name, entries) for name in ("db-10.db:6379", "10", "db")] == [entries[1], None, None]
    with pytest.raises(Refused, match="matches several"):
        entry_named("10.0.0.1", entries)


@pytest.mark.parametrize("preferred", ["b1", "c1"])
def test_the_replica_with_the_lowest_priority_replaces_a_leaving_master(preferred: str) -> None:
    before = assignments("a1 b1 c1, b2 c2, b3 a3", "a1")
    before = [attrs.evolve(one, replica_priority=int(one.node_id not in (preferred, "b2", "b3"))) for one in before]

    assert plan_shrink(before, 1).masters == {"a1": preferred, "b2": "b2", "b3": "b3"}
