"""Tests of the conclusions from the answers of all entries."""

from __future__ import annotations

import pytest

from cluster.extensions.bootstrap.discovery_view import CHECK_MS, PATIENCE_MS
from cluster.extensions.bootstrap.node_info import Stage
from cluster.slots.placement import NewNode
from tests.extensions.bootstrap.harness import answer, empty, ids, master, member, silent, view_of
from tests.support.engines import START_MS, node_id

A, B, M, N = ids("abmn")
LOST = silent(master("a"))


def test_members_are_in_a_cluster_and_in_the_list_and_not_replaced() -> None:
    view = view_of(member("a", gone=ids("b")), member("b"), empty("c"), member("d"))
    view.node_infos[node_id("d")] = member("d", entry="elsewhere:1")

    assert [node_info.node_id for node_info in view.members()] == [A]


def test_only_a_node_that_answers_has_a_zone() -> None:
    view = view_of(member("c"), member("a", zone="west"))

    assert view.as_new_node(A, "10.9.9.9") == NewNode(A, "10.0.0.1", "west")
    assert view.as_new_node(B, "10.9.9.9") == NewNode(B, "10.9.9.9")


@pytest.mark.parametrize(
    ("away", "reason"),
    [
        ("", ""),
        ("b", "waiting for b:1 (silent)"),
        ("bcde", "waiting for b:1 (silent), c:1 (silent), d:1 (silent) and 1 more"),
    ],
)
def test_an_unresponsive_entry_is_a_gap(away: str, reason: str) -> None:
    assert view_of(member("a"), away=away).gaps() == reason


def test_two_entries_of_one_node_are_a_gap() -> None:
    view = view_of(member("c"), member("a"), member("a", entry="b:1"))

    assert view.gaps() == "a:1 and b:1 resolve to the same node"


def test_a_node_that_the_cluster_hears_is_no_gap_once_the_cluster_has_checked() -> None:
    new_member = answer(member("b"), age_ms=0)

    assert not view_of(empty("m"), new_member, away="a", age_ms=CHECK_MS).gaps([master("a")])
    assert view_of(empty("m"), away="a", age_ms=CHECK_MS - 1).gaps([master("a")])
    assert view_of(empty("m"), away="a").gaps([LOST])


def test_consent_to_restart_a_bootstrap_counts_only_if_requested_after_the_last_disk_loss() -> None:
    void, new_disk = member("a", is_void=True), answer(empty("m"), age_ms=0)

    assert view_of(void, new_disk).are_void([A])
    assert not view_of(void, member("b"), new_disk).are_void([A, B])
    assert not view_of(answer(void, START_MS - 1), new_disk).are_void([A])
    assert view_of(answer(void, START_MS - 1), answer(member("b"), age_ms=0)).are_void([A])


def test_a_node_of_the_list_is_missing_if_it_is_unresponsive_on_the_bus_and_at_each_entry() -> None:
    rows = [LOST, master("b"), silent(master("c")), silent(master("z"))]

    assert view_of(member("c"), away="ab").missing(rows) == [LOST]


def test_an_empty_node_that_the_cluster_knows_has_its_assignment() -> None:
    assert view_of(empty("a"), empty("m"), member("b")).empty_nodes([master("a")]) == {"m:1": M}


def test_the_empty_node_at_the_entry_of_a_missing_one_is_its_replacement() -> None:
    assert view_of(empty("m", at="a"), age_ms=0).replacements([LOST]) == {A: M}


def test_a_node_is_replaced_only_once() -> None:
    assert view_of(empty("m", at="a"), member("b", gone=(A,))).replacements([LOST]) == {}


@pytest.mark.parametrize(("age_ms", "replacements"), [(PATIENCE_MS - 1, {}), (PATIENCE_MS, {A: M})])
def test_beside_an_unresponsive_entry_a_replacement_waits_until_no_name_can_be_outdated(
    age_ms: int, replacements: dict[str, str]
) -> None:
    assert view_of(empty("m", at="a"), away="z", age_ms=age_ms).replacements([LOST]) == replacements


def test_after_a_swap_of_addresses_the_spare_empty_node_is_the_replacement() -> None:
    rows = [LOST, master("c"), silent(master("b"))]
    node_infos = member("c", entry="a:1"), empty("m", at="b"), empty("n", at="c")

    assert view_of(*node_infos).replacements(rows) == {A: N, B: M}
    assert view_of(*node_infos, away="z").replacements(rows) == {B: M}


def test_a_foreign_node_at_an_entry_shows_no_swap() -> None:
    assert view_of(empty("z", at="a", stage=Stage.OCCUPIED), empty("m")).replacements([LOST]) == {}
