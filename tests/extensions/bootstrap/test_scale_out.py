"""Tests of the assignment of a new node, the empty node ME."""

from __future__ import annotations

import pytest

from cluster.extensions.bootstrap.node_info import NodeInfo, Row, Stage
from cluster.extensions.bootstrap.scale_out import row_of_new_node
from cluster.extensions.bootstrap.waiting import MustWait
from tests.extensions.bootstrap.harness import ME, empty, ids, master, member, replica, silent, view_of
from tests.support.engines import node_id

FULL = [master("a", 1), replica("b", "a")]
NEW_SHARD = Row(node_id(ME), "m:1", node_id(ME), is_master=True, epoch=8)
TOO_FEW = "a new shard needs 2 new members, and the list has 1"


def decide(rows: list[Row], *node_infos: NodeInfo, away: str = "", gone: str = "", replicas: int = 1) -> Row | str:
    """Return the row of ME, or its reason to wait. The node ``a`` shows the table."""
    source, me = member("a", rows, epoch=7, gone=ids(gone)), empty(ME)
    view = view_of(source, me, *node_infos, away=away)
    try:
        return row_of_new_node(view, source, me, replicas, view.replacements(rows))
    except MustWait as reason:
        return str(reason)


def as_replica(of: str) -> Row:
    return Row(node_id(ME), "m:1", node_id(of), master_id=node_id(of))


def test_a_new_node_fills_a_shard_that_lacks_a_replica() -> None:
    assert decide([*FULL, master("c", 2)]) == as_replica("c")
    assert decide([*FULL, master("c")]) == as_replica("c")


def test_a_new_node_prefers_the_smallest_shard() -> None:
    assert decide([*FULL, master("c", 2)], replicas=2) == as_replica("c")


def test_a_shard_has_its_vacancies_once() -> None:
    assert decide(FULL, *map(empty, "nop"), replicas=2) == NEW_SHARD


def test_a_replaced_node_leaves_a_vacancy() -> None:
    assert decide(FULL, gone="b") == as_replica("a")


def test_new_nodes_begin_a_shard_only_if_they_can_complete_it() -> None:
    assert decide(FULL) == TOO_FEW
    assert decide(FULL, empty("n")) == NEW_SHARD
    assert decide([master("a", 1)], empty("n")) == as_replica("a")
    assert decide([master("a", 1)], empty("n"), empty("o")) == NEW_SHARD


def test_the_vacancy_of_an_unresponsive_master_stays_reserved_if_it_has_slots() -> None:
    assert "a new shard needs" in decide([*FULL, silent(master("c", 2))], empty("n"))
    assert decide([*FULL, silent(master("c"))], empty("n")) == NEW_SHARD


def test_a_new_node_waits_while_it_may_be_a_replacement() -> None:
    assert decide(FULL, away="z") == "waiting for z:1 (silent)"
    assert "has my entry m:1, and still answers" in decide([*FULL, master("c", entry="m:1")])
    assert "does not answer at any entry" in decide([*FULL, silent(master("c"))], member("z", entry="c:1"))


def test_a_node_that_has_moved_away_from_my_entry_is_no_former_self() -> None:
    assert decide([*FULL, master("c", entry="m:1")], member("c")) == as_replica("c")


@pytest.mark.parametrize(
    ("row", "node_info"),
    [
        pytest.param(None, empty("c"), id="an earlier entry"),
        pytest.param(silent(replica("z", "a")), empty("n", at="z"), id="a replacement node"),
        pytest.param(replica("z", "a"), member("z", stage=Stage.JOINING), id="a node that joins"),
        pytest.param(replica("z", "a", master_id=""), member("z"), id="a member without a role in the table"),
        pytest.param(replica("z", "a"), empty("z"), id="an outdated answer"),
    ],
)
def test_new_nodes_go_one_at_a_time(row: Row | None, node_info: NodeInfo) -> None:
    assert decide([*FULL, row] if row else FULL, node_info) == f"waiting for {node_info.entry} to join first"


def test_a_new_node_does_not_wait_for_members_that_have_their_assignments() -> None:
    assert decide(FULL, member("b")) == TOO_FEW
