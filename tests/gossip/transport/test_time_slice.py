"""The bus works through a burst in time slices, and serves its links in turn."""

from __future__ import annotations

import itertools
import select
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trio
import trio.testing

from cluster.base import clock
from cluster.gossip.effects import OpenLink, Send
from cluster.gossip.transport import time_slice
from cluster.gossip.transport.connection import READ_BYTES, Connection
from cluster.gossip.transport.listener import NEW_LINKS_PER_ROUND
from cluster.node.time_slices import BREAK_ROUNDS, TimeSlices
from tests.support.cluster_bus import DEADLINE_S, HELLO, HELLO_BYTES, Harness, in_trio, receive, running, until
from tests.support.engines import stranger


@pytest.fixture(autouse=True)
def _slow_cpu(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time_slice, "UNCOUNTED_NS", 0)
    monkeypatch.setattr(clock.SOURCE, "thread_s", itertools.count(1.0).__next__)


@asynccontextmanager
async def four_peers(path: Path) -> AsyncIterator[tuple[Harness, list[socket.socket]]]:
    async with running(path) as bench:
        with ExitStack() as stack:
            peers = [stack.enter_context(bench.peer()) for _ in range(4)]
            await until(lambda: len(bench.engine.links) == 4)
            yield bench, peers


@in_trio
async def test_busy_link_does_not_starve_other_links_and_a_tick_marks_links_with_unread_input(tmp_path: Path) -> None:
    async with four_peers(tmp_path) as (bench, peers):
        for peer, connection in zip(peers, bench.bus._connections.values(), strict=True):
            peer.send(HELLO_BYTES * (2 * READ_BYTES // len(HELLO_BYTES) if peer is peers[0] else 1))
            assert select.select([connection.sock], [], [], DEADLINE_S)[0]
        bench.engine.state.add_node(stranger("s"))
        bench.bus._tick()
        assert {link.unread_ms for link in bench.engine.links} == {bench.engine.ticks[-1][0]}

        for count in (1, 2, 3, 4):
            bench.bus.read_batch()
            assert len({link for _, link, _ in bench.engine.of("message")}) == count


@pytest.mark.parametrize("virtual_time", [trio.testing.MockClock()])
@in_trio
async def test_bus_keeps_ticking_with_a_read_backlog_and_slow_client_commands(
    tmp_path: Path, virtual_time: trio.testing.MockClock
) -> None:
    async with running(tmp_path) as bench:
        bench.bus._to_read = [Connection(bench.engine.outbound())]
        for _ in range(40):
            virtual_time.jump(0.04)  # A slow command in each round.
            await trio.lowlevel.checkpoint()
        assert len(bench.engine.ticks) >= 4


@pytest.mark.parametrize("is_stopping", [False, True])
@in_trio
async def test_broadcast_is_spread_over_time_slices_except_at_shutdown_and_frees_its_buffers(
    tmp_path: Path, is_stopping: bool
) -> None:
    async with four_peers(tmp_path) as (bench, peers):
        connections = bench.bus._connections.values()
        bench.engine.state.myself.is_stopping = is_stopping

        bench.say(Send(tuple(bench.engine.links), HELLO))

        assert any(each.chunks for each in connections) is not is_stopping
        for peer in peers:
            assert await receive(peer, len(HELLO_BYTES)) == HELLO_BYTES
        assert not any(each.unsent.obj or each.link.send_buffer_bytes for each in connections)


@in_trio
async def test_opening_many_links_is_spread_over_several_event_loop_iterations(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        count = 4 * NEW_LINKS_PER_ROUND
        bench.bus.dialer.refused_ports = frozenset({bench.port})
        bench.say(*[OpenLink(bench.engine.outbound(), "127.0.0.1", bench.port) for _ in range(count)])

        while (before := len(bench.engine.of("failed"))) < count:
            await trio.lowlevel.checkpoint()  # This task may run first in one round and last in the next.
            assert len(bench.engine.of("failed")) - before <= 2 * NEW_LINKS_PER_ROUND


@pytest.mark.parametrize(("clients_s", "batches"), [(2, 3), (100, BREAK_ROUNDS)])
def test_burst_of_bus_input_delays_busy_clients_about_as_long_as_the_clients_have_run(
    clients_s: int, batches: int
) -> None:
    slices, reads = TimeSlices(), itertools.count()
    slices.during_break = reads.__next__  # Each reading of the CPU clock, and so each batch, takes a second.
    slices.begin(0)
    for _ in range(clients_s - 1):
        clock.SOURCE.thread_s()
    slices.end(1000 * 10**9)  # The process was preempted for the rest of this time.

    trio.run(slices.wait)

    assert next(reads) == batches
