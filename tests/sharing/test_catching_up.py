"""Tests of how long a node that may have missed a change of the shared records waits for its peers."""

from cluster.gossip.wire.messages import MessageType, Publish
from cluster.sharing.engine import CATCH_UP_MS_MAX, UNRESPONSIVE_PEER_MS, SharingEngine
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
