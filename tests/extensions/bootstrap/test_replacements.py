"""Tests of the assignment of a replacement node.

The empty node ME answers at the entry of ``a``, which has lost its disk.
"""

from __future__ import annotations

from typing import Any

import pytest

from cluster.extensions.bootstrap.node_info import NodeInfo, Row
from cluster.extensions.bootstrap.replacements import is_durable, row_of_replacement
from cluster.extensions.bootstrap.waiting import LOST_FILES, LOST_MASTERS, LOST_MEMBERS, MustWait
from cluster.gossip.extensions.persistence_levels import SAVES_AT_STOP, UNKNOWN
from tests.extensions.bootstrap.harness import ME, empty, ids, master, member, replica, silent, view_of
from tests.support.engines import node_id

LOST_MASTER = silent(master("a", 1))
DURABLE_MASTER = LOST_MASTER._replace(elects=True)
OTHER_SHARDS = (master("x", 2), master("y", 4))
WAITS_FOR_B = "waiting for b:1 to take over from the node that this one replaces"


def decide(
    rows: list[Row],
    *node_infos: NodeInfo,
    replacements: str = "",
    gone: str = "",
    others: tuple[Row, ...] = OTHER_SHARDS,
    saves_nothing: bool = False,
) -> Row | str:
    """Return the row of ME, or its reason to wait.

    ``replacements`` has further pairs of a lost node and its replacement node.
    """
    source, me = member("x", (*rows, *others), epoch=7, gone=ids(gone)), empty(ME, at="a", saves_nothing=saves_nothing)
    former = next(row for row in rows if row.node_id == node_id("a"))
    pairs = {node_id(lost): node_id(replacement) for lost, replacement in ("a" + ME, *replacements.split())}
    try:
        return row_of_replacement(view_of(source, me, *node_infos), source, me, former, pairs)
    except MustWait as reason:
        return str(reason)


def as_master(slots: int, shard: str = "a") -> Row:
    return Row(node_id(ME), "a:1", node_id(shard), is_master=True, epoch=8, slots=slots)


def as_replica(of: str, shard: str = "") -> Row:
    return Row(node_id(ME), "a:1", node_id(shard or of), master_id=node_id(of))


# -- the master has its disk ----------------------------------------------------------------------


def test_the_replacement_of_a_replica_follows_the_master() -> None:
    assert decide([silent(replica("a", "b")), master("b", 1)]) == as_replica("b")


@pytest.mark.parametrize(
    ("head", "name"),
    [(silent(master("b", 1)), "b:1"), (silent(master("b", 1, entry="")), node_id("b")), (replica("c", "b"), "c:1")],
)
def test_a_replacement_follows_only_a_master_that_the_cluster_hears(head: Row, name: str) -> None:
    assert decide([silent(replica("a", "b")), head]) == f"waiting for this shard's master, {name}"


@pytest.mark.parametrize(("old", "new"), [({"epoch": 5}, {"slots": 1}), ({"epoch": 5}, {})])
def test_after_a_failover_the_replacement_of_the_master_follows_the_successor(
    old: dict[str, Any], new: dict[str, Any]
) -> None:
    rows = [silent(master("a", **old)), master("b", shard_id=node_id("a"), **new)]

    assert decide(rows) == as_replica("b", shard="a")


# -- the master has lost its disk -----------------------------------------------------------------


def test_the_replacement_of_a_master_without_replicas_and_persistence_joins_as_its_replica_to_be_elected() -> None:
    assert decide([LOST_MASTER]) == as_replica("a")


@pytest.mark.parametrize("saves_nothing", [False, True])
def test_a_replacement_waits_for_an_operator_if_any_lost_node_of_its_shard_had_persistence(saves_nothing: bool) -> None:
    saving_replica = silent(replica("b", "a"))._replace(persistence_level=SAVES_AT_STOP)

    assert decide([LOST_MASTER._replace(persistence_level=SAVES_AT_STOP)], saves_nothing=saves_nothing) == LOST_FILES
    assert decide([LOST_MASTER, saving_replica], replacements="bn", saves_nothing=saves_nothing) == LOST_FILES


def test_a_replacement_goes_by_its_own_persistence_if_that_of_the_lost_master_is_unknown() -> None:
    rows = [LOST_MASTER._replace(persistence_level=UNKNOWN)]

    assert (decide(rows), decide(rows, saves_nothing=True)) == (LOST_FILES, as_replica("a"))


@pytest.mark.parametrize(("row", "name"), [(replica("b", "a"), "b:1"), (replica("b", "a", entry=""), node_id("b"))])
def test_a_replacement_waits_for_a_replica_that_is_away(row: Row, name: str) -> None:
    """Otherwise that replica would return with the only copy, and replace it with the replacement node's empty one."""
    assert f"waiting for {name} to take over from the node that this one replaces" in decide([LOST_MASTER, silent(row)])


@pytest.mark.parametrize("claim", [{"has_keys": True}, {"has_data": True}, {"voters": ids("ab")}])
def test_a_replacement_waits_for_a_replica_that_may_succeed(claim: dict[str, Any]) -> None:
    assert WAITS_FOR_B in decide([LOST_MASTER, replica("b", "a")], member("b", **claim))


def test_a_replacement_does_not_wait_for_a_replica_that_has_nothing() -> None:
    assert decide([LOST_MASTER, replica("b", "a")], member("b")) == as_replica("a")


def test_in_a_shard_without_slots_a_replacement_waits_only_for_keys() -> None:
    """No replica is elected there, so the wait would never end."""
    rows = [silent(master("a")), replica("b", "a")]

    assert decide(rows, member("b", has_data=True)) == as_master(0)
    assert WAITS_FOR_B in decide(rows, member("b", has_keys=True))


def test_a_replacement_takes_slots_only_beside_a_majority_of_masters() -> None:
    """Half of them is no majority, and nodes without slots do not count."""
    others = (*OTHER_SHARDS, silent(master("z", 8)), master("v"), replica("w", "x"))

    assert decide([LOST_MASTER], others=others) == LOST_MASTERS
    assert decide([silent(master("a"))], others=(silent(master("z", 8)),)) == as_master(0)


def test_the_replacement_of_a_replica_stands_for_election_too() -> None:
    assert decide([silent(replica("a", "b")), silent(master("b", 1))], replacements="bn") == as_replica("b")


def test_without_slots_the_replacement_of_the_master_goes_before_that_of_a_replica() -> None:
    rows = [silent(replica("a", "b")), silent(master("b"))]

    assert decide(rows, replacements="bn") == "waiting for the replacement of this shard's master, b:1"


def test_for_a_master_without_a_replacement_the_replacement_with_the_least_id_steps_in() -> None:
    rows = [silent(replica("a", "b")), silent(master("b")), silent(replica("c", "b"))]

    assert decide(rows, replacements="cn", gone="b") == as_master(0, shard="b")
    assert "waiting for the replacement" in decide(rows, replacements="cl", gone="b")


# -- durable shards -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("rows", "mode", "is_so"),
    [
        ([master("a"), replica("b", "a", elects=True)], "no", True),
        ([master("a"), replica("b", "a"), master("c", elects=True)], "no", False),
        ([master("a"), replica("b", "a")], "yes", True),
        ([master("a"), master("c")], "yes", False),
    ],
)
def test_a_shard_is_durable_by_its_rows_or_by_the_kind_of_the_source(rows: list[Row], mode: str, is_so: bool) -> None:
    assert is_durable(member("x", rows, mode=mode), node_id("a")) == is_so


def test_a_replacement_takes_no_slots_of_a_durable_shard_that_may_have_served() -> None:
    rows = [DURABLE_MASTER, replica("b", "a"), replica("c", "a")]

    assert decide([DURABLE_MASTER]) == LOST_MEMBERS
    assert decide(rows, member("b"), member("c", is_void=True)) == LOST_MEMBERS


def test_a_replacement_begins_a_durable_shard_anew_that_has_never_served() -> None:
    """That needs no majority of masters: the cluster may have only this shard."""
    rows = [DURABLE_MASTER, replica("b", "a"), replica("c", "a")]

    assert decide(rows, member("b", is_void=True, has_data=True), empty("c"), others=()) == as_master(1)


def test_a_replacement_begins_a_durable_shard_without_slots_anew() -> None:
    assert decide([silent(master("a", elects=True))]) == as_master(0)


@pytest.mark.parametrize(
    ("voters", "is_void", "reason"),
    [
        ("abc", False, LOST_MEMBERS),
        ("abcd", False, LOST_MEMBERS),
        ("abcde", False, WAITS_FOR_B),
        ("abc", True, WAITS_FOR_B),
    ],
)
def test_a_replacement_names_the_loss_of_most_members(voters: str, is_void: bool, reason: str) -> None:
    rows = [DURABLE_MASTER, replica("b", "a"), silent(replica("c", "a"))]

    assert reason in decide(rows, member("b", voters=ids(voters), is_void=is_void), replacements="cn")


def test_a_replacement_does_not_follow_a_master_that_has_lost_most_members() -> None:
    rows = [silent(replica("a", "b")), master("b", 1, elects=True), silent(replica("c", "b"))]

    assert decide(rows, member("b", voters=ids("abc")), replacements="cn") == LOST_MEMBERS
    assert decide(rows[:2], member("b", voters=ids("ab"))) == as_replica("b")


def test_beside_a_master_the_members_that_a_replica_names_do_not_count() -> None:
    rows = [silent(replica("a", "b")), master("b", 1, elects=True), replica("d", "b")]
    node_infos = member("b", voters=ids("abd")), member("d", voters=ids("acd"))

    assert decide(rows, *node_infos, gone="c") == as_replica("b")
