"""Tests of the way from the cluster state to rows, and back."""

from __future__ import annotations

import pytest

from cluster.extensions.bootstrap import table
from cluster.extensions.bootstrap.assignments import Assignment
from cluster.extensions.bootstrap.node_info import MemberState, Row, Stage
from cluster.gossip.failure_detection.failure_detector import is_heard
from cluster.gossip.nodes import Condition, NodeFlags
from tests.extensions.bootstrap.harness import ME, NodeHarness, answer, ids, master, member, replica, view_of

A, B, M, S = ids("abms")


def entered(*rows: Row, gone: tuple[str, ...] = ()) -> NodeHarness:
    node = NodeHarness()
    table.enter(node.ctx, Assignment(Stage.JOINING, rows, 9, "no", gone), view_of())
    return node


def test_a_node_is_heard_if_it_has_answered_on_its_present_link_and_owes_no_answer() -> None:
    node = NodeHarness()
    late = node.heard("b")
    late.ping_sent_ms = node.now_ms - 60_000
    peers = [node.myself, node.heard("a"), late, node.peer("c"), node.peer("d", linked=False)]

    assert [is_heard(node.ctx, peer) for peer in peers] == [True, True, False, False, False]


def test_the_record_has_the_shard_of_a_master_that_has_not_named_its_own() -> None:
    node, record = NodeHarness(), MemberState(shards={A: S, M: S})
    head = node.peer("a")

    assert table.shard_of(node.ctx, record, node.peer("b", of=head)) == S
    assert table.shard_of(node.ctx, MemberState(), head) == A
    assert table.shard_of(node.ctx, record, node.myself) == M
    head.own_shard_id = B
    assert table.shard_of(node.ctx, record, head) == B


def test_a_table_has_the_roles_and_kinds_of_all_nodes_whose_ids_are_known() -> None:
    node = NodeHarness()
    node.state.durable_members = (M,)
    node.peer("b", of=node.peer("a")).condition = Condition.IS_DURABLE
    node.peer("c").flags |= NodeFlags.HANDSHAKE

    rows = table.describe(node.ctx, MemberState())

    assert [(row.node_id, row.master_id, row.elects) for row in rows] == [(M, "", True), (A, "", False), (B, A, True)]


def test_an_empty_node_takes_over_a_table_as_a_replica() -> None:
    node = entered(replica(ME, "a"), replica("b", "a"), master("a", 0b11, ip="10.0.0.1", epoch=4))
    head = node.find("a")

    assert (head.slot_bits, head.config_epoch, node.state.current_epoch) == (0b11, 4, 9)
    assert node.myself.master is head
    assert node.find("b").master is head
    assert [NodeFlags.NOADDR in node.find(letter).flags for letter in "ab"] == [False, True]
    assert [type(effect).__name__ for effect in node.ctx.take_local()].count("StartReplication") == 1
    assert not node.state.promotions


def test_a_row_without_a_possible_master_stays_without_one() -> None:
    node = entered(master(ME, 1, master_id=A), master("a"), replica("b", "z"), replica("c", "c"))

    assert node.myself.is_master
    assert entered(replica(ME, "z")).myself.is_master
    assert [(node.find(letter).is_replica, node.find(letter).master) for letter in "bc"] == [(True, None)] * 2


def test_a_replacement_does_not_connect_to_the_address_of_its_lost_master() -> None:
    node = entered(master("a", 1, ip="10.0.0.1"), replica(ME, "a"), gone=ids("a"))

    assert (node.myself.master, node.find("a").ip) == (node.find("a"), "")


@pytest.mark.parametrize(
    ("answered_at", "named", "taken"),
    [("10.0.0.1", "127.0.1.1", ""), ("127.0.0.1", "127.0.1.1", "127.0.1.1"), ("10.0.0.1", "10.0.0.2", "10.0.0.2")],
)
def test_a_loopback_address_in_a_row_counts_only_on_one_machine(answered_at: str, named: str, taken: str) -> None:
    node, view = NodeHarness(), view_of(answer(member("a"))._replace(address=(answered_at, 1, 0, 10001)))

    table.enter(node.ctx, Assignment(Stage.JOINING, (master("a"), master("b", ip=named), master(ME)), 9, "no"), view)

    assert node.find("b").ip == taken
