"""Tests of the header that successive publications share."""

from cluster.gossip.wire.messages import MessageFlags, MessageType
from tests.support.engines import EngineHarness, sent, third


def publish(bench):
    bench.engine.publish(b"channel", b"payload", False, bench.now_ms)
    (message,) = sent(bench.do([]), MessageType.PUBLISH)
    return message.header


def test_publish_header_is_reused_until_the_next_tick():
    bench = EngineHarness()
    bench.peer("a")
    first = publish(bench)

    assert publish(bench) is first
    bench.tick()
    assert publish(bench) is not first


def test_publish_header_has_the_epoch_of_the_last_message():
    bench = EngineHarness()
    a = bench.peer("a")
    publish(bench)

    bench.hear(a, MessageType.PING, current_epoch=9)

    assert publish(bench).current_epoch == 9


def test_publish_header_has_the_present_replication_offset(monkeypatch):
    bench = EngineHarness()
    bench.peer("a")
    publish(bench)

    monkeypatch.setattr(type(bench.engine.context.local_node), "replication_offset", lambda _self: 77)

    assert publish(bench).repl_offset == 77


def test_publish_header_loses_the_paused_flag_when_the_manual_failover_ends():
    bench = EngineHarness(slots=third(0))
    bench.peer("a")
    manual = bench.engine.state.manual
    manual.end_ms = bench.now_ms + 5000
    assert MessageFlags.PAUSED in publish(bench).mflags

    manual.end_ms = 0

    assert MessageFlags.PAUSED not in publish(bench).mflags
