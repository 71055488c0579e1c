"""Tests that clients whose requests arrive during an event-loop iteration share its writes to the AOF and replicas."""

from __future__ import annotations

import socket

import pytest

from cluster import clock
from cluster.node.clients.poller import READ
from cluster.node.clients.reactor import GROUP_AFTER_NS, ITERATION_NS
from cluster.replication.replica import Announcement, Replica, ReplicaState
from tests.support.fake_clock import FakeClock
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import encode

pytestmark = pytest.mark.usefixtures("still_time")

WRITE = encode("SET", "k", "v")
OK = b"+OK\r\n"
LONG_ENOUGH_NS = GROUP_AFTER_NS + 1


@pytest.fixture
def master(bench: ServerHarness) -> ServerHarness:
    """A master with a replica."""
    replication = bench.server.replication
    replication.feed.create_backlog()
    replication.feed.add(Replica(bench.connect().session, Announcement(), ReplicaState.ONLINE, 0, 0))
    replication.perform(replication.engine.take())
    return bench


def iterate(bench: ServerHarness, ready: HarnessClient, age_ns: int = LONG_ENOUGH_NS) -> None:
    """Run an iteration that began ``age_ns`` ago, when only one client was ready."""
    assert bench.server.reactor._run_iteration([(ready.session.fd, READ)], clock.monotonic_ns() - age_ns) == []


@pytest.mark.parametrize(
    ("request_", "age_ns", "late_reply"),
    [
        (WRITE, LONG_ENOUGH_NS, OK),
        (WRITE, GROUP_AFTER_NS, b""),
        (WRITE, ITERATION_NS // 2, b""),
        (encode("GET", "k"), LONG_ENOUGH_NS, b""),
    ],
    ids=["joins", "too early", "too late", "no write"],
)
def test_a_latecomer_joins_an_iteration_that_has_writes_and_time(
    master: ServerHarness, request_: bytes, age_ns: int, late_reply: bytes
) -> None:
    first, late = master.connect(), master.connect()
    first.say(request_)
    late.say(WRITE)
    iterate(master, first, age_ns)
    assert first.read()
    assert late.read() == late_reply


def test_a_client_that_has_ended_its_input_gets_its_reply(master: ServerHarness) -> None:
    client = master.connect()
    client.say(WRITE)
    client._socket.shutdown(socket.SHUT_WR)
    iterate(master, client)
    assert client.read() == OK


def test_a_latecomer_does_not_overtake_a_watched_stream(master: ServerHarness) -> None:
    first, late = master.connect(), master.connect()
    ours, theirs = socket.socketpair()
    with ours, theirs:
        master.server.reactor.watch(ours.fileno(), lambda: None)
        first.say(WRITE)
        late.say(WRITE)
        iterate(master, first)
    assert (first.read(), late.read()) == (OK, b"")


def test_a_latecomer_does_not_push_to_a_blocked_client_that_has_left(master: ServerHarness) -> None:
    first, worker, producer = master.connect(), master.connect(), master.connect()
    worker.ask("BLPOP", "jobs", 0)
    first.say(WRITE)
    worker.close()
    producer.say(encode("RPUSH", "jobs", "a"))
    iterate(master, first)
    master.run()
    assert producer.ask("LLEN", "jobs") == b":1\r\n:1\r\n"


def test_a_latecomer_does_not_push_to_a_client_that_has_blocked_and_left_in_this_iteration(
    master: ServerHarness,
) -> None:
    worker, producer = master.connect(), master.connect()
    worker.say(WRITE + encode("BLPOP", "jobs", 0))
    worker._socket.shutdown(socket.SHUT_WR)
    producer.say(encode("RPUSH", "jobs", "a"))
    iterate(master, worker)
    assert producer.read() == b""


def test_a_latecomer_does_not_overtake_a_hang_up(master: ServerHarness) -> None:
    first, subscriber, publisher = master.connect(), master.connect(), master.connect()
    subscriber.ask("SUBSCRIBE", "news")
    first.say(WRITE)
    subscriber.close()
    publisher.say(encode("PUBLISH", "news", "a"))
    iterate(master, first)
    master.run()
    assert publisher.read() == b":0\r\n"


def test_a_request_that_arrives_during_a_stall_waits_for_the_next_iteration(
    master: ServerHarness, still_time: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the beginning of an iteration detects the stall, during which a replica may have taken over."""
    first, late = master.connect(), master.connect()
    poller = master.server.reactor.poller
    poll = poller.poll

    def poll_after_stall(timeout: float, maxevents: int) -> list[tuple[int, int]]:
        still_time.pass_ms(60_000)
        late.say(WRITE)
        return poll(timeout, maxevents)

    monkeypatch.setattr(poller, "poll", poll_after_stall)
    first.say(WRITE)
    iterate(master, first)
    assert (first.read(), late.read()) == (OK, b"")
