"""Tests that clients whose requests arrive during an event-loop iteration share its writes to the AOF and replicas."""

from __future__ import annotations

import socket

import pytest

from cluster import clock
from cluster.node.clients.poller import READ
from cluster.node.clients.reactor import GROUP_AFTER_NS, ITERATION_NS
from cluster.replication.replica import Announcement, Replica, ReplicaState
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
