"""A MEET that only one side completed is repaired, without undoing CLUSTER FORGET or CLUSTER RESET."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from cluster.base.errors import CommandError
from cluster.gossip import links, membership
from cluster.gossip.effects import OpenLink, SaveConfig
from cluster.gossip.extensions import invitations
from cluster.gossip.nodes import Link, Node, NodeFlags
from cluster.gossip.nodes_conf.serializer import NodesConfContent
from cluster.gossip.wire.messages import Gossip, MessageFlags, MessageType
from tests.support.engines import MY_ID, TIMEOUT_MS, EngineHarness, node_id, of_kind, sent, stranger

PEER = stranger("a")
Setup = Callable[[], EngineHarness]


def connect(bench: EngineHarness) -> Link:
    (opened,) = of_kind(bench.tick(), OpenLink)
    bench.do(bench.engine.link_connected(opened.link, opened.host, "10.0.0.9", bench.now_ms))
    return opened.link


def complete_handshake(bench: EngineHarness, peer: Node = PEER, **changes: Any) -> None:
    link = connect(bench)
    bench.do(bench.engine.on_message(link, bench.message(peer, MessageType.PONG, **changes), bench.now_ms))


def meet(bench: EngineHarness) -> None:
    bench.do(bench.engine.operations.meet(PEER.ip, PEER.port, None, bench.now_ms))


def time_out(bench: EngineHarness) -> EngineHarness:
    bench.ticks(2 * TIMEOUT_MS)
    assert list(bench.state.nodes) == [MY_ID]
    return bench


def receiver_timed_out() -> EngineHarness:
    bench = EngineHarness()
    bench.hear(PEER, MessageType.MEET)
    return time_out(bench)


def sender_timed_out() -> EngineHarness:
    bench = EngineHarness()
    meet(bench)
    connect(bench)
    return time_out(bench)


def resumes(bench: EngineHarness, peer: Node = PEER) -> bool:
    bench.hear(peer, MessageType.PING)
    return any(node.in_handshake for node in bench.state.nodes.values())


either_side = pytest.mark.parametrize("setup", [receiver_timed_out, sender_timed_out])


@either_side
def test_ping_resumes_a_timed_out_meet_handshake_even_after_a_restart(setup: Setup) -> None:
    bench = setup()
    bench.restart()
    assert not resumes(bench, stranger("b"))
    assert resumes(bench)
    assert resumes(time_out(bench))

    complete_handshake(bench)

    assert set(bench.state.nodes) == {MY_ID, PEER.node_id}
    assert not bench.state.invited


@either_side
def test_ping_on_an_unproven_link_resumes_no_meet_handshake(setup: Setup) -> None:
    bench = setup()
    link = bench.engine.link_accepted(PEER.ip, "10.0.0.9", bench.now_ms)
    link.is_unproven = True

    bench.do(bench.engine.on_message(link, bench.message(PEER, MessageType.PING), bench.now_ms))

    assert list(bench.state.nodes) == [MY_ID]
    assert resumes(bench)


def test_meet_is_saved_in_nodes_conf_and_the_pong_has_the_meet_saved_flag() -> None:
    bench = EngineHarness(cluster_announce_ip="10.0.0.9")
    before = NodesConfContent(bench.state).refresh()

    effects = bench.hear(PEER, MessageType.MEET)

    assert of_kind(effects, SaveConfig)
    assert NodesConfContent(bench.state).refresh() != before
    assert MessageFlags.MEET_SAVED in sent(effects, MessageType.PONG)[0].header.mflags


@either_side
@pytest.mark.parametrize("source", ["handshake", "gossip", "bootstrap"])
def test_cluster_forget_keeps_a_node_from_resuming_its_handshake_even_after_the_blacklist_expires(
    setup: Setup, source: str
) -> None:
    bench = setup()
    if source == "handshake":
        assert resumes(bench)
        complete_handshake(bench)
    elif source == "gossip":
        bench.report(bench.peer("b"), PEER, NodeFlags.MASTER)
    else:
        bench.peer("a")

    bench.do(bench.engine.operations.forget(PEER.node_id, bench.now_ms))

    assert not resumes(bench)
    bench.tick(61_000)
    assert not resumes(bench)
    bench.restart()
    assert not resumes(bench)


@pytest.mark.parametrize("is_resumed", [False, True])
@pytest.mark.parametrize("by_gossip", [False, True])
def test_cluster_forget_cancels_an_unfinished_meet_handshake(is_resumed: bool, by_gossip: bool) -> None:
    bench = receiver_timed_out()
    if is_resumed:
        assert resumes(bench)

    if by_gossip:
        bench.hear(bench.peer("b"), MessageType.PING, Gossip(forgotten=((PEER.node_id, 60),)))
    else:
        with pytest.raises(CommandError, match="Unknown node"):
            bench.engine.operations.forget(PEER.node_id, bench.now_ms)

    assert not resumes(bench)


@either_side
@pytest.mark.parametrize("hard", [False, True])
def test_cluster_reset_cancels_unfinished_meet_handshakes(setup: Setup, hard: bool) -> None:
    bench = setup()

    bench.do(bench.engine.operations.reset(hard, bench.now_ms))

    assert not resumes(bench)


def test_resumed_meet_handshake_is_dropped_if_another_node_id_answers() -> None:
    bench = receiver_timed_out()
    assert resumes(bench)

    complete_handshake(bench, stranger("b"))

    assert list(bench.state.nodes) == [MY_ID]
    assert not resumes(bench)


def test_oldest_unfinished_meet_is_forgotten_when_the_list_of_unfinished_meets_is_full() -> None:
    bench = EngineHarness()
    full = bench.state.invited = tuple(f"{number:040x}" for number in range(invitations.INVITATIONS_MAX))

    bench.hear(PEER, MessageType.MEET)

    assert bench.state.invited == (*full[1:], PEER.node_id)


@pytest.mark.parametrize(("greeting", "has_gossip"), [(MessageType.PING, False), (MessageType.MEET, True)])
def test_pong_to_an_unknown_node_has_gossip_entries_after_a_meet_but_not_after_a_ping(
    greeting: MessageType, has_gossip: bool
) -> None:
    bench = EngineHarness()
    for letter in "bcd":
        bench.peer(letter)

    (pong,) = sent(bench.hear(PEER, greeting), MessageType.PONG)

    assert isinstance(pong.body, Gossip)
    assert bool(pong.body.entries) is has_gossip


# -- peers that keep no invitations ---------------------------------------------------------------


def met(**changes: Any) -> tuple[EngineHarness, Node]:
    bench = EngineHarness()
    meet(bench)
    complete_handshake(bench, slots=[1], config_epoch=1, **changes)
    return bench, bench.find("a")


def repeats(bench: EngineHarness, peer: Node, after_ms: int = TIMEOUT_MS + 1, **changes: Any) -> bool:
    bench.now_ms += after_ms
    return bool(sent(bench.answer(peer, **changes), MessageType.MEET))


def test_unconfirmed_meet_is_repeated_once_per_handshake_timeout() -> None:
    bench, peer = met()

    assert [repeats(bench, peer, TIMEOUT_MS * 2 // 3) for _ in range(4)] == [False, True, False, True]


def test_meet_is_not_repeated_to_a_peer_that_reports_having_saved_it() -> None:
    assert not repeats(*met(mflags=MessageFlags.MEET_SAVED))


def test_meet_is_repeated_to_a_known_node_only_after_cluster_meet() -> None:
    bench = EngineHarness()
    peer = bench.peer("a")
    assert not repeats(bench, peer)

    meet(bench)
    complete_handshake(bench)

    assert repeats(bench, peer)


@pytest.mark.parametrize(
    ("delay_ms", "pings", "expected"), [(0, 1, False), (TIMEOUT_MS, 2, False), (TIMEOUT_MS, 1, True)]
)
def test_meet_is_repeated_to_a_peer_that_disconnects_only_if_its_handshake_may_have_timed_out(
    delay_ms: int, pings: int, expected: bool
) -> None:
    bench, peer = met()
    bench.now_ms += delay_ms
    for _ in range(pings):
        bench.hear(peer, MessageType.PING)
    assert not repeats(bench, peer)

    links.close_link(bench.engine.context, peer.inbound_link)

    assert repeats(bench, peer) is expected


def test_meet_is_not_repeated_after_the_peer_sends_a_ping_on_the_outbound_link() -> None:
    bench, peer = met()

    bench.answer(peer, type=MessageType.PING)

    assert not repeats(bench, peer)


def test_meet_is_not_repeated_after_the_peer_gossips_about_this_node() -> None:
    bench, peer = met()

    bench.answer(peer, Gossip((bench.entry(bench.myself),)))

    assert not repeats(bench, peer)


@pytest.mark.parametrize(
    "changes", [{"slots": []}, {"slots": [2]}, {"sender": node_id("b")}], ids=["soft", "rejoined", "hard"]
)
def test_meet_is_not_repeated_to_a_peer_that_was_reset(changes: dict[str, Any]) -> None:
    assert not repeats(*met(), **changes)


def test_meet_is_not_repeated_to_a_peer_that_was_in_pfail() -> None:
    bench, peer = met()
    peer.set_flag(NodeFlags.PFAIL, True)

    assert not repeats(bench, peer)
    assert not repeats(bench, peer)


# -- the node that was met fails ------------------------------------------------------------------


@pytest.mark.parametrize("is_saved", [False, True])
def test_meet_goes_to_one_other_cluster_member_if_the_node_that_was_met_fails(is_saved: bool) -> None:
    bench, introducer = met(mflags=MessageFlags.MEET_SAVED)
    first, second = bench.peer("b", slots=[2], epoch=2), bench.peer("c", slots=[3], epoch=3)
    assert not repeats(bench, first)

    introducer.set_flag(NodeFlags.PFAIL, True)

    assert not repeats(bench, bench.peer("d"))  # It looks like a reset node.
    assert repeats(bench, first)
    assert not repeats(bench, first, 1, mflags=MessageFlags.MEET_SAVED if is_saved else MessageFlags.EXT_DATA)
    assert not repeats(bench, second)
    assert repeats(bench, first) is not is_saved


def test_meet_goes_to_no_other_member_if_the_node_that_was_met_fails_after_it_has_pinged_back() -> None:
    bench, introducer = met(mflags=MessageFlags.MEET_SAVED)
    bench.hear(introducer, MessageType.PING)

    introducer.set_flag(NodeFlags.PFAIL, True)

    assert not repeats(bench, bench.peer("b", slots=[2], epoch=2))


def test_timed_out_cluster_meet_is_resumed_only_by_the_first_node_id_seen_at_its_address() -> None:
    bench = sender_timed_out()
    assert resumes(bench)
    time_out(bench)
    second = stranger("b")
    second.ip, second.port, second.bus_port = PEER.ip, PEER.port, PEER.bus_port

    assert not resumes(bench, second)


def test_cancelling_one_unfinished_meet_keeps_other_handshakes() -> None:
    bench = receiver_timed_out()
    assert resumes(bench)
    bench.do(bench.engine.operations.meet("10.7.7.7", 6379, None, bench.now_ms))

    membership.cancel_invitation(bench.engine.context, PEER.node_id)

    assert [node.ip for node in bench.state.nodes.values() if node.in_handshake] == ["10.7.7.7"]
