"""Tests of how the reactor reads the bus and lingers, and of the reads that share the writes to other nodes."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from random import Random

import pytest
import trio
import trio.testing

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.failover.engine import ClusterEngine
from cluster.gossip.nodes_conf.parser import parse
from cluster.node.clients.input import READ_BYTES
from cluster.node.clients.reactor import TIME_SLICE_NS
from cluster.node.cluster_mode import ClusterAdapter
from tests.support.cluster_bus import ME, PEER
from tests.support.fake_clock import FakeClock
from tests.support.sessions import ServerHarness
from tests.support.wire import encode

pytestmark = pytest.mark.linux
SLICE_MS = TIME_SLICE_NS // 1_000_000


class Node:
    """A server whose bus is a socket, on which ``P`` is a publication. Its poller only records how long to wait."""

    def __init__(self, bench: ServerHarness, bus: socket.socket, peer: socket.socket) -> None:
        self.bench, self._bus, self.peer = bench, bus, peer
        self.after_message: Callable[[], object] = lambda: None
        self.messages = b""
        bench.server.reactor.bus_input.attach(bus.fileno(), self._read_batch)

    def _read_batch(self) -> bool:
        try:
            message = self._bus.recv(1)
        except BlockingIOError:
            return False
        self.messages += message
        self.after_message()
        return message == b"P"

    def run_until_asleep(self) -> None:
        async def main() -> None:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.bench.server.reactor.run)
                await trio.testing.wait_all_tasks_blocked()
                nursery.cancel_scope.cancel()

        trio.run(main)


@pytest.fixture
def waits_ms(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The times for which the reactor has lingered."""
    waits: list[int] = []

    def ready_sockets(epoll, timeout_s: float, limit: int) -> list[tuple[int, int]]:
        if timeout_s:
            waits.append(round(timeout_s * 1000))
        return epoll.poll(0, limit)

    monkeypatch.setattr(MACHINE.network, "ready_sockets", ready_sockets)
    return waits


@pytest.fixture
def node(still_time: FakeClock, waits_ms: list[int]) -> Iterator[Node]:
    bus, peer = socket.socketpair()
    bus.setblocking(False)
    with bus, peer, ServerHarness() as bench:
        yield Node(bench, bus, peer)


def test_publications_are_awaited_for_the_rest_of_the_time_slice(
    node: Node, waits_ms: list[int], still_time: FakeClock
) -> None:
    node.after_message = lambda: still_time.pass_ms(1)
    node.peer.send(b"PPP")
    node.run_until_asleep()
    assert node.messages == b"PPP"
    assert waits_ms == [SLICE_MS - 1, SLICE_MS - 2, SLICE_MS - 3]


def test_a_subscriber_gets_a_publication_with_its_batch(node: Node) -> None:
    server, subscriber = node.bench.server, node.bench.connect()
    subscriber.ask("SUBSCRIBE", "news")
    node.after_message = lambda: server.channels.publish(b"news", b"text")
    node.peer.send(b"P")
    assert server.reactor.bus_input.read()
    assert subscriber.read() == encode("message", "news", "text")


def test_other_messages_cause_no_lingering(node: Node, waits_ms: list[int]) -> None:
    node.peer.send(b"x")
    node.run_until_asleep()
    assert (node.messages, waits_ms) == (b"x", [])


def test_lingering_ends_when_a_timer_is_due(node: Node, waits_ms: list[int]) -> None:
    node.bench.server.timers.call_at(clock.monotonic_ms() + 2, lambda: None)
    node.bench.connect().say(encode("PING"))
    node.run_until_asleep()
    assert waits_ms == [2]


def test_lingering_delays_no_task_at_work(node: Node, waits_ms: list[int]) -> None:
    node.bench.server.reactor.busy_tasks += 1
    node.peer.send(b"P")
    node.run_until_asleep()
    assert (node.messages, waits_ms) == (b"P", [])


@pytest.mark.parametrize("command_ms", [SLICE_MS + 1, 400])
def test_the_bus_is_read_between_the_clients_of_one_poll(
    node: Node, still_time: FakeClock, monkeypatch: pytest.MonkeyPatch, command_ms: int
) -> None:
    read_before: list[int] = []

    def slow(_client: object, _argv: object) -> bytes:
        read_before.append(len(node.messages))
        still_time.pass_ms(command_ms)
        node.peer.send(b"x")
        return b"+OK\r\n"

    monkeypatch.setattr(node.bench.server.commands.find(b"keys"), "handler", slow)
    for client in [node.bench.connect() for _ in range(4)]:
        client.say(encode("KEYS", "x" * 300))
    node.run_until_asleep()
    assert read_before == [0, 1, 2, 3]


def test_the_bus_is_read_during_a_break_that_another_task_takes(node: Node) -> None:
    time_slices = node.bench.server.time_slices
    time_slices.must_yield = True
    node.peer.send(b"x")
    trio.run(time_slices.wait)
    assert node.messages == b"x"


@pytest.mark.parametrize(("has_peer", "reads"), [(True, 2), (False, 1)])
def test_an_iteration_reads_a_long_pipeline_twice_if_it_publishes_to_other_nodes(has_peer: bool, reads: int) -> None:
    conf = f"{ME} 127.0.0.1:1@2 myself,master - 0 0 0 connected\n"
    conf += f"{PEER} 127.0.0.1:3@4 master - 0 0 0 connected\n" * has_peer
    with ServerHarness() as bench:
        server, client = bench.server, bench.connect()
        server.engine = ClusterEngine(parse(conf, 1).state, server.settings, ClusterAdapter(server), Random(0), 1, 1)
        server.engine.tick(2, 2)  # It opens the link.
        server.engine.before_sleep(2)
        request = encode("PUBLISH", "news", b"x" * 1000)
        client.session.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * READ_BYTES)
        client._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4 * READ_BYTES)
        assert client.say(request * 40) > 2 * READ_BYTES
        server.reactor._run_iteration(server.reactor.poller.poll(0, 1))
        assert client.read() == b":0\r\n" * (reads * READ_BYTES // len(request))
