"""The facts that a node collects after CLUSTER FAILOVER TAKEOVER. test_takeover_cases.py has the verdicts on them."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.extensions.durability.records import FenceReason, LogIntegrity, MessageKind, Position, ShardMessage
from cluster.extensions.durability.takeover import ASK_MS, INQUIRY_MS, RECONNECT_MS, STALL_MS
from cluster.gossip.effects import OpenLink
from cluster.gossip.nodes import NodeFlags
from cluster.gossip.wire.messages import MessageType
from tests.extensions.durability.member_harness import (
    EARLIER,
    LATER,
    POSITION,
    SHARD_CONFIG,
    TERM,
    MemberHarness,
    note,
    notes,
)
from tests.support.engines import logged, node_id, of_kind, receivers

TICK_MS = 100


class Initiator(MemberHarness):
    """A member that has got the order, and has asked the others."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.request_takeover()
        assert not self.takeover.decide()

    def answers(self, letter: str, answer: ShardMessage) -> None:
        self.takeover.on_shard_message(self.find(letter), answer)

    def outcome(self, duration_ms: int = 0) -> str:
        """Decide now and with each tick of this time. Return the first result, or ``open`` if the order goes on."""
        for after_ms in (0, *[TICK_MS] * (duration_ms // TICK_MS)):
            self.wait(after_ms)
            if self.takeover.decide():
                assert self.has_order, "the record of the promotion needs its motive"
                return "alone"
            if not self.has_order:
                return logged(self.ctx.local_effects)[-1]
        return "open"


def status(position: Position = POSITION, *, has_data: bool = True) -> ShardMessage:
    return note(MessageKind.STATUS, position=position, flag=has_data)


# -- the hearing ----------------------------------------------------------------------------------


def test_a_node_takes_over_alone_only_after_the_whole_inquiry() -> None:
    bench = Initiator()

    assert bench.outcome(INQUIRY_MS - TICK_MS) == "open"
    assert bench.outcome(TICK_MS) == "alone"


def test_the_time_in_which_the_node_stands_still_does_not_count() -> None:
    bench = Initiator()
    bench.wait(STALL_MS + 1)

    assert bench.outcome(INQUIRY_MS - TICK_MS) == "open"
    assert bench.outcome(TICK_MS) == "alone"


def test_members_that_have_left_the_shard_are_not_awaited() -> None:
    bench = Initiator()
    bench.takeover.on_outsider(bench.a)
    bench.takeover.on_outsider(bench.b)

    assert bench.outcome() == "alone"


def test_a_node_does_not_take_over_during_its_load() -> None:
    bench = Initiator()
    bench.begin_load()

    assert bench.outcome(INQUIRY_MS) == "open"


def test_the_pre_vote_goes_to_the_members_and_the_other_nodes_of_the_shard_and_is_repeated() -> None:
    bench = Initiator()
    bench.peer("c", of=bench.a)
    bench.peer("e")
    bench.take()

    bench.wait(ASK_MS - 1)
    bench.outcome()
    assert notes(bench.take()) == []
    bench.wait(1)
    bench.outcome()
    assert [(letter, pre_vote.is_manual) for letter, pre_vote in notes(bench.take())] == [(one, True) for one in "abc"]


def test_an_answer_to_an_earlier_command_does_not_count() -> None:
    bench = Initiator()
    bench.answers("a", status(LATER))

    bench.request_takeover()

    assert bench.outcome(INQUIRY_MS) == "alone"


def test_a_refusal_leaves_an_ordinary_failover_alone() -> None:
    bench = Initiator()
    order = bench.state.manual
    order.accepts_loss = False

    bench.takeover.refuse("a reason")

    assert bench.state.manual is order


# -- members with more data -----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("answers", "is_richer"),
    [
        pytest.param([status(LATER)], True, id="later data"),
        pytest.param([status(POSITION)], False, id="the same data"),
        pytest.param([status(LATER, has_data=False)], False, id="dropped data"),
        pytest.param(
            [status(LATER), note(MessageKind.OUTDATED, position=LATER, integrity=LogIntegrity.LOST)],
            True,
            id="data, then news",
        ),
        pytest.param(
            [status(LATER, has_data=False), note(MessageKind.OUTDATED, position=LATER)], False, id="none, then news"
        ),
        pytest.param([note(MessageKind.OUTDATED, position=LATER)], True, id="an old build"),
        pytest.param(
            [note(MessageKind.OUTDATED, position=LATER, integrity=LogIntegrity.LOST)],
            False,
            id="an old build without files",
        ),
        pytest.param([note(MessageKind.MEMBERS, position=LATER)], False, id="a configuration's position"),
    ],
)
def test_a_member_that_has_later_data_ends_the_command(answers: list[ShardMessage], is_richer: bool) -> None:
    bench = Initiator()
    bench.takeover.on_outsider(bench.a)
    for answer in answers:
        bench.answers("b", answer)

    assert (f"member {node_id('b')} has more data" in bench.outcome()) is is_richer


def test_any_data_is_more_than_that_of_a_node_that_has_dropped_its_own() -> None:
    bench = Initiator()
    bench.shard.distrust_data()
    bench.answers("b", status(EARLIER))

    assert "has more data" in bench.outcome(INQUIRY_MS)


# -- a shard that can go on -----------------------------------------------------------------------


@pytest.mark.parametrize("obstacle", ["none", "no data", "a later voter", "a stop", "a later owner"])
def test_a_node_that_a_majority_can_elect_does_not_take_over_alone(obstacle: str) -> None:
    bench = Initiator()
    bench.answers("b", status(LATER if obstacle == "a later voter" else POSITION, has_data=False))
    match obstacle:
        case "no data":
            bench.shard.distrust_data()
        case "a stop":
            bench.shard.fence_reason = FenceReason.SUPERSEDED
        case "a later owner":
            owner = bench.peer("e", epoch=1)
            bench.later_owners.note_start()
            bench.later_owners.on_gossip(owner, bench.message(owner, MessageType.PING, slots=[1]).header)

    assert bench.outcome(INQUIRY_MS) == ("open" if obstacle == "none" else "alone")


@pytest.mark.parametrize(
    ("answer", "further_members", "asks_master"),
    [
        pytest.param(note(MessageKind.LEADER), "", True, id="a master and a majority"),
        pytest.param(note(MessageKind.LEADER), "cd", False, id="no majority"),
        pytest.param(note(MessageKind.LEADER, term=TERM - 1), "", False, id="a former master"),
        pytest.param(status(), "", False, id="no master"),
    ],
)
def test_with_a_master_and_a_majority_the_command_becomes_an_ordinary_failover(
    answer: ShardMessage, further_members: str, asks_master: bool
) -> None:
    bench = Initiator(SHARD_CONFIG._replace(members=(*SHARD_CONFIG.members, *map(node_id, further_members))))
    bench.answers("a", answer)

    assert not bench.takeover.decide()

    assert receivers(bench.take(), MessageType.MFSTART) == ({bench.a} if asks_master else set())
    assert bench.has_order is not asks_master
    assert bench.state.manual.end_ms


def test_the_command_ends_on_a_node_that_has_become_the_master_of_a_majority() -> None:
    bench = Initiator()
    bench.state.turn_into_master(bench.myself)
    bench.shard.leads = True
    bench.answers("b", status())

    assert not bench.takeover.decide()
    assert not bench.state.manual.end_ms


# -- silent members -------------------------------------------------------------------------------


def test_an_unresponsive_member_gets_one_new_connection_after_half_of_the_inquiry() -> None:
    bench = Initiator()

    bench.outcome(INQUIRY_MS // 2 - TICK_MS)
    assert not of_kind(bench.take(), OpenLink)
    bench.outcome(INQUIRY_MS // 2)
    assert [effect.link.node for effect in of_kind(bench.take(), OpenLink)] == [bench.a, bench.b]


@pytest.mark.parametrize(("gone_ms", "is_busy"), [(0, True), (RECONNECT_MS - TICK_MS, True), (RECONNECT_MS, False)])
def test_an_unresponsive_member_whose_port_has_just_accepted_a_connection_ends_the_command(
    gone_ms: int, is_busy: bool
) -> None:
    bench = Initiator()
    bench.outcome(INQUIRY_MS // 2)
    bench.b.link.is_accepted = True
    outcome = bench.outcome(INQUIRY_MS // 2 - gone_ms)
    if gone_ms:
        bench.b.link = None
        outcome = bench.outcome(gone_ms)

    assert (f"member {node_id('b')} accepts connections" if is_busy else "alone") in outcome


def test_a_member_that_is_forgotten_or_has_no_address_is_not_called() -> None:
    bench = Initiator(SHARD_CONFIG._replace(members=(*SHARD_CONFIG.members, node_id("c"))))
    bench.b.flags |= NodeFlags.NOADDR

    assert bench.outcome(INQUIRY_MS) == "alone"
    assert [effect.link.node for effect in of_kind(bench.take(), OpenLink)] == [bench.a]


# -- the slots ------------------------------------------------------------------------------------


@pytest.mark.parametrize(("slots", "outcome"), [([], "alone"), ([2], "slots may have moved")])
def test_other_nodes_get_the_whole_inquiry_and_a_doubt_about_slots_ends_the_command(
    slots: list[int], outcome: str
) -> None:
    bench = Initiator()
    bench.peer("e", slots=slots)
    bench.takeover.on_outsider(bench.a)
    bench.takeover.on_outsider(bench.b)

    assert bench.outcome(INQUIRY_MS - TICK_MS) == "open"
    assert outcome in bench.outcome(TICK_MS)
