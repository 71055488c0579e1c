"""Tests of how long a node that may have missed a change of the shared records waits for its peers."""

import pytest

from cluster.extensions.sharing.engine import CATCH_UP_MS_MAX, UNRESPONSIVE_PEER_MS, SharingEngine
from cluster.extensions.sharing.messages import SharingMessage
from cluster.gossip import links
from cluster.gossip.wire.messages import MessageFlags, MessageType, Publish
from tests.support.engines import EngineHarness


def test_a_peer_that_has_sent_only_publications_is_still_awaited() -> None:
    bench = EngineHarness()
    publisher, silent = bench.peer("a"), bench.peer("b")
    began_ms = bench.engine.context.now_ms
    silent.data_received_ms = publisher.data_received_ms = began_ms - 1
    sharing = SharingEngine(bench.engine.state)
    sharing.catch_up(began_ms)

    bench.hear(publisher, MessageType.PUBLISH, Publish(b"c", b"m"))

    assert sharing.awaited(began_ms) == [publisher, silent]
    assert sharing.awaited(began_ms + UNRESPONSIVE_PEER_MS) == [publisher]
    assert sharing.awaited(began_ms + CATCH_UP_MS_MAX) == []


@pytest.mark.parametrize("is_stopping", [True, False])
@pytest.mark.parametrize("news", ["none", "same records", "link closed", "port refuses"])
def test_catching_up_after_a_handover_does_not_wait_for_a_master_that_has_exited_or_stops_with_the_same_records(
    news: str, is_stopping: bool
) -> None:
    bench = EngineHarness()
    former, sharing = bench.peer("a"), SharingEngine(bench.engine.state)
    digest = sharing.records.digest if news == "same records" else "other"
    sharing.receive(former, bench.link_to(former), SharingMessage(False, 0, 0, digest))
    sharing.catch_up(bench.now_ms)
    bench.hear(former, MessageType.PONG, mflags=MessageFlags.STOPPING if is_stopping else MessageFlags(0))

    if news == "link closed":
        assert former.inbound_link is not None
        links.lost(bench.engine.context, former.inbound_link, in_order=False)
    elif news == "port refuses":
        former.refused_since_ms = bench.now_ms

    is_awaited = news == "none" or (news != "port refuses" and not is_stopping)
    assert sharing.awaited(bench.now_ms + UNRESPONSIVE_PEER_MS) == ([former] if is_awaited else [])


@pytest.mark.parametrize(
    ("has_stalled", "answering", "is_over"),
    [
        ([True], "abcd", True),
        ([True], "acd", True),  # A master is unresponsive.
        ([True], "cde", False),  # The two other masters may have acknowledged a change.
        ([True], "ab", False),
        ([False], "abcd", False),  # After a start or a promotion, this node's own records prove nothing.
        ([False, True], "abcd", False),
    ],
)
def test_a_majority_ends_the_wait_for_unresponsive_peers_only_after_a_stall(
    has_stalled: list[bool], answering: str, is_over: bool
) -> None:
    bench = EngineHarness()
    bench.state.assign_slot(0, bench.myself)
    peers = {"a": bench.peer("a", slots=[1]), "b": bench.peer("b", slots=[2])}
    peers |= {
        letter: bench.peer(letter, of=one) for letter, one in zip("cde", [bench.myself, *peers.values()], strict=True)
    }
    sharing = SharingEngine(bench.engine.state)
    for each in has_stalled:
        sharing.catch_up(bench.now_ms, has_stalled=each)

    for peer in map(peers.get, answering):
        sharing.receive(peer, bench.link_to(peer), SharingMessage(True, bench.now_ms, 0, sharing.records.digest))

    assert sharing.awaited(bench.now_ms) == [peers[one] for one in peers if one not in answering and not is_over]
