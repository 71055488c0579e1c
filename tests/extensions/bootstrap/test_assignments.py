"""Tests of the bootstrap, and of the table with which the empty node ME enters a cluster."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest

from cluster.extensions.bootstrap.assignments import (
    Assignment,
    find_assignment,
    found,
    newest_table,
    require_fit_founders,
)
from cluster.extensions.bootstrap.node_info import NodeInfo, Row, Stage
from cluster.extensions.bootstrap.waiting import MustWait
from tests.extensions.bootstrap.harness import ME, empty, ids, master, member, replica, silent, view_of
from tests.support.engines import node_id

OTHER_SHARDS = (master("x", 2), master("y", 4))


def place_of(*node_infos: NodeInfo, at: str = ME, away: str = "") -> Assignment:
    me = empty(ME, at=at)
    return find_assignment(view_of(me, *node_infos, away=away), me, 0)


# -- a new cluster --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("other", "replicas", "reason"),
    [
        (empty("b"), 1, "3 members with cluster-replicas 1 cannot form a cluster"),
        (empty("b", stage=Stage.OCCUPIED), 0, "b:1 has keys or slots"),
        (member("b"), 0, "b:1 is in a cluster with a different member list"),
        (empty("b", terms="other"), 0, "b:1 has different values"),
        (None, 0, "waiting for b:1"),
    ],
)
def test_a_bootstrap_needs_all_members_empty_and_agreed(other: NodeInfo | None, replicas: int, reason: str) -> None:
    view = view_of(empty(ME), empty("a"), other) if other else view_of(empty(ME), empty("a"), away="b")

    with pytest.raises(MustWait, match=reason):
        require_fit_founders(view, empty(ME), replicas)


@pytest.mark.parametrize(
    ("replicas", "wanted", "masters", "mode"),
    [(0, "no", 3, "no"), (2, "no", 1, "yes"), (2, "on-request", 1, "on-request")],
)
def test_a_new_cluster_has_all_slots_and_can_elect(replicas: int, wanted: str, masters: int, mode: str) -> None:
    view = view_of(*map(empty, "abm"))

    require_fit_founders(view, empty(ME), replicas)
    place = found(view, replicas, wanted)

    assert sum(row.slots for row in place.rows) == 2**16384 - 1
    assert [row.master_id for row in place.rows] == [""] * masters + [node_id("a")] * (3 - masters)
    assert place.mode == mode


def test_a_bootstrap_member_takes_its_assignment_from_the_table() -> None:
    rows = (master("a", 1), master(ME, 2))

    assert place_of(member("a", rows, is_void=True, epoch=2, mode="yes")) == Assignment(
        Stage.BOOTSTRAPPING, rows, 2, "yes"
    )


def test_an_empty_node_stays_out_of_a_bootstrap_that_may_begin_anew() -> None:
    rows = (master("a", 1), master("b", 2), master(ME, 4))

    with pytest.raises(MustWait, match="waiting for b:1"):
        place_of(member("a", rows, is_void=True), away="b")
    with pytest.raises(MustWait, match="starts over"):
        place_of(member("a", rows, is_void=True), empty("n", at="b"))
    with pytest.raises(MustWait, match="starts over"):
        place_of(member("a", rows[:1], is_void=True))
    assert place_of(member("a", rows), away="b").stage is Stage.BOOTSTRAPPING


# -- a cluster that exists ------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("older", "newer"),
    [({"epoch": 1}, {"epoch": 2, "stage": Stage.JOINING}), ({"stage": Stage.JOINING}, {})],
)
def test_the_newest_table_counts(older: dict[str, Any], newer: dict[str, Any]) -> None:
    rows = (master("a", 1), master("b", 2), master(ME, 4))

    assert place_of(member("a", rows, **older), member("b", rows[1:], **newer)).rows == rows[1:]


def test_an_empty_node_joins_neither_of_two_clusters() -> None:
    with pytest.raises(MustWait, match="b:1 and a:1 are in different clusters"):
        place_of(member("a", [master("a", 1)]), member("b", [master("b", 1)]))


def test_the_replacement_of_a_master_leaves_it_its_slots_until_the_election() -> None:
    rows = (silent(master("a", 1)), replica("b", "a"), *OTHER_SHARDS)

    place = place_of(member("x", rows, epoch=7), member("b", rows), at="a")

    mine = replica(ME, "a", entry="a:1", is_heard=False)
    assert place == Assignment(Stage.JOINING, (*rows, mine), 7, "no", ids("a"), ids("a"))


def test_the_replacement_of_a_replica_changes_no_other_row() -> None:
    """The shard's master gives it the mode."""
    rows = (silent(replica("a", "x")), replica("b", "x"), *OTHER_SHARDS)

    place = place_of(member("x", rows, epoch=7, mode="yes"), at="a")

    mine = replica(ME, "x", entry="a:1", is_heard=False)
    assert place == Assignment(Stage.JOINING, (*rows[1:], mine), 7, "no", ids("a"), ids("a"))


def test_the_replacement_of_a_replica_reports_its_lost_master_as_gone_too() -> None:
    rows = (silent(replica("a", "b")), silent(master("b", 1)), *OTHER_SHARDS)

    place = place_of(member("x", rows), empty("n", at="b"), at="a")

    assert (place.former_ids, place.gone) == (ids("a"), ids("ab"))


def test_a_master_that_is_gone_gets_another_replacement_while_it_has_its_slots() -> None:
    place = place_of(member("x", (silent(master("a", 1)), *OTHER_SHARDS), gone=ids("a")), at="a")

    assert (place.former_ids, place.rows[-1].master_id) == (ids("a"), node_id("a"))


def test_the_replacement_of_a_node_without_a_role_fills_a_vacancy() -> None:
    rows = (silent(master("a", is_master=False)), master("x", 1), master("y", 2), replica("w", "y"))
    me = empty(ME, at="a")

    place = find_assignment(view_of(me, member("x", rows)), me, 1)

    assert (place.gone, place.rows[-1].master_id) == (ids("a"), node_id("x"))


def test_a_replaced_node_stays_in_the_table_while_it_has_slots() -> None:
    rows = (master("a", 1), silent(master("b", 2)))

    assert place_of(member("a", rows, gone=ids("b"))).rows[:2] == rows


@pytest.mark.parametrize(
    ("modes", "mode"), [("no no", "no"), ("on-request no", "on-request"), ("on-request yes", "yes")]
)
def test_a_new_shard_promises_as_much_as_the_strongest(modes: str, mode: str) -> None:
    node_infos = [member(letter, OTHER_SHARDS, mode=its) for letter, its in zip("xy", modes.split(), strict=True)]

    assert place_of(*node_infos).mode == mode


@pytest.mark.parametrize(("was_durable", "mode"), [(False, "no"), (True, "yes")])
def test_a_replacement_keeps_the_kind_of_its_shard(was_durable: bool, mode: str) -> None:
    rows = (silent(master("a", elects=was_durable)), master("x", 2))

    assert place_of(member("x", rows, mode="yes"), at="a").mode == mode


# -- the replacement nodes of a whole shard -------------------------------------------------------------------

LOST_REPLICA = silent(replica("a", "b", master_id=""))
"""The former self of ME. The replacement node ``n`` has replaced its master ``b``."""


def test_a_replacement_takes_the_shard_of_a_new_master_from_that_masters_own_row() -> None:
    seen = (LOST_REPLICA, master("n", 1), master("x", 2))
    own = (master("n", 1, shard_id=node_id("b")), master("x", 2))

    place = place_of(member("x", seen, epoch=1), member("n", own), at="a")

    assert (place.rows[-1].master_id, place.rows[-1].shard_id) == ids("nb")


@pytest.mark.parametrize(
    ("other", "node_infos", "gone", "waits"),
    [
        pytest.param(master("n", 1), [], "", True, id="a master that has not named its shard"),
        pytest.param(master("n"), [empty("n")], "", True, id="an outdated answer"),
        pytest.param(master("n", 1), [member("n", [master("n", 1)], knows="x")], "", False, id="a master that has"),
        pytest.param(master("n", 1, shard_id=node_id("c")), [], "", False, id="a master of a known shard"),
        pytest.param(master("n"), [], "", False, id="a master without slots"),
        pytest.param(master("n", 1, entry="z:1"), [], "", False, id="a master outside the list"),
        pytest.param(master("n", 1), [], "n", False, id="a replaced master"),
        pytest.param(silent(master("n", 1)), [empty("o", at="n")], "", False, id="a master without its disk"),
    ],
)
def test_a_replacement_becomes_a_master_without_slots_only_if_no_master_can_be_of_its_shard(
    other: Row, node_infos: list[NodeInfo], gone: str, waits: bool
) -> None:
    source = member("x", (LOST_REPLICA, other, master("x", 2)), epoch=1, gone=ids(gone))

    with pytest.raises(MustWait, match="n:1 to report its shard") if waits else contextlib.nullcontext():
        assert place_of(source, *node_infos, at="a", away="" if node_infos else "n").rows[-1].is_master


@pytest.mark.parametrize(
    ("slots", "seen"),
    [
        pytest.param(0, [], id="no row"),
        pytest.param(0, [master("n", is_master=False, is_heard=False)], id="no role"),
    ],
)
def test_a_replacement_waits_until_the_table_shows_the_new_master_of_its_shard(slots: int, seen: list[Row]) -> None:
    source = member("x", (LOST_REPLICA, silent(master("b", slots)), *seen, *OTHER_SHARDS), epoch=1, gone=ids("b"))
    first = member("n", [master("n", slots, shard_id=node_id("b"))], knows="x", stage=Stage.JOINING, epoch=1)

    with pytest.raises(MustWait, match="waiting for the cluster to know n:1"):
        place_of(source, first, at="a")


def test_a_replacement_waits_while_the_answer_of_an_empty_node_is_outdated() -> None:
    source = member("x", (LOST_REPLICA, *OTHER_SHARDS), epoch=2)
    informed = member("y", (master("n", is_master=False), *OTHER_SHARDS), epoch=1, gone=ids("b"))

    with pytest.raises(MustWait, match="b:1 to report its shard"):
        place_of(source, informed, empty("n", at="b"), at="a")


@pytest.mark.parametrize("moved", [replica("n", "y"), master("n", 8, shard_id=node_id("c"))], ids=["replica", "master"])
def test_a_shard_keeps_its_id_when_its_founder_has_moved_to_another_shard(moved: Row) -> None:
    rows = (master("x", 2, shard_id=node_id("n")[::-1]), master("y", 4), moved)

    assert newest_table(view_of(empty(ME), member("n", rows))).rows == rows


@pytest.mark.parametrize("seen", ["n", "r"], ids=["former master", "successor"])
def test_a_made_up_shard_id_is_corrected_after_a_failover_in_that_shard(seen: str) -> None:
    real = node_id("b")
    source = member("x", (master(seen, 1, shard_id=node_id("n")[::-1]), *OTHER_SHARDS), epoch=2)
    former = member("n", [replica("n", "r")._replace(shard_id=real)], knows="x")
    successor = member("r", [master("r", 1, shard_id=real)], knows="x")

    assert newest_table(view_of(empty(ME), source, former, successor)).rows[0].shard_id == real


def test_only_a_replacement_that_would_be_a_master_without_slots_waits_for_the_names_of_shards() -> None:
    for former in (master("a", 1), replica("a", "x")):
        assert place_of(member("x", (silent(former), *OTHER_SHARDS)), at="a", away="y").stage is Stage.JOINING
    assert place_of(member("x", (silent(replica("a", "x")), *OTHER_SHARDS)), empty("y"), at="a").stage is Stage.JOINING


def test_a_replacement_names_a_node_without_an_entry_by_its_id() -> None:
    source = member("x", (LOST_REPLICA, master("x", 2)))
    first = member("n", [master("n", entry="", shard_id=LOST_REPLICA.shard_id)], knows="x")

    with pytest.raises(MustWait, match=f"waiting for the cluster to know {node_id('n')} as"):
        place_of(source, first, at="a")
