"""Tests of the lingering for publications, and of the reads that share the writes to other nodes."""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable
from random import Random

import pytest
import trio
import trio.testing

from cluster.failover.engine import ClusterEngine
from cluster.gossip.nodes_conf.parser import parse
from cluster.machine import MACHINE
from cluster.node.clients.bus_input import BURST_NS
from cluster.node.clients.input import READ_BYTES
from cluster.node.cluster_mode import ClusterAdapter
from tests.support.cluster_bus import ME, PEER
from tests.support.fake_clock import FakeClock
from tests.support.sessions import ServerHarness
from tests.support.wire import encode

BATCHES_IN_BURST = BURST_NS // 1_000_000
"""Each batch of these tests takes a millisecond."""


def batches_of_second_call(
    bench: ServerHarness,
    time: FakeClock,
    *,
    has_publications: bool = True,
    is_endless: bool = True,
    between: Callable[[], object] = lambda: None,
) -> int:
    """Wake the task of the bus twice. Return the number of batches that it reads the second time."""
    batches: list[None] = []

    def read_batch() -> bool:
        time.pass_ms(1)
        batches.append(None)
        return has_publications

    async def main() -> None:
        reactor = bench.server.reactor
        bus, peer = socket.socketpair()
        with bus, peer:
            if is_endless:
                peer.send(b"x")  # It is never read.
            async with trio.open_nursery() as nursery:
                nursery.start_soon(reactor.run)
                await trio.testing.wait_all_tasks_blocked()
                reactor.bus_input.read(bus.fileno(), read_batch)
                assert len(batches) == 1
                between()
                reactor.bus_input.read(bus.fileno(), read_batch)
                nursery.cancel_scope.cancel()

    trio.run(main)
    return len(batches) - 1


def test_endless_publications_are_read_in_a_row_until_the_other_tasks_are_due(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        assert batches_of_second_call(bench, still_time) == BATCHES_IN_BURST


def test_lingering_ends_without_further_input(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        assert batches_of_second_call(bench, still_time, is_endless=False) == 1


def test_other_messages_cause_no_lingering(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        assert batches_of_second_call(bench, still_time, has_publications=False) == 1


def test_rare_publications_cause_no_lingering(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        assert batches_of_second_call(bench, still_time, between=lambda: still_time.pass_ms(2)) == 1


def test_lingering_delays_no_client(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        assert batches_of_second_call(bench, still_time, between=lambda: client.say(encode("PING"))) == 1


def test_lingering_delays_no_task_at_work(still_time: FakeClock) -> None:
    with ServerHarness() as bench:
        bench.server.reactor.busy_tasks += 1
        assert batches_of_second_call(bench, still_time) == 1


def test_a_node_without_a_free_descriptor_does_not_linger(
    still_time: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse() -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    with ServerHarness() as bench:
        monkeypatch.setattr(MACHINE.network, "new_epoll", refuse)
        assert batches_of_second_call(bench, still_time) == 1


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
