"""Tests of the trio part of the cluster bus: links in both directions, ticks, and the number of connections."""

from __future__ import annotations

import select
import socket
from pathlib import Path

import pytest
import trio
import trio.testing

from cluster.base.machine import MACHINE
from cluster.base.settings import Settings
from cluster.gossip.effects import (
    CloseLink,
    LocalEffect,
    Log,
    LogLevel,
    OpenLink,
    Send,
)
from cluster.gossip.nodes import Link, Node, NodeFlags
from cluster.gossip.nodes_conf.parser import parse
from cluster.gossip.outgoing import is_large_cluster
from cluster.gossip.transport.probes import BUS_HEAD
from cluster.gossip.wire.codec import encode
from cluster.gossip.wire.messages import Fail, Gossip, Message, MessageType, Publish
from tests.support.cluster_bus import (
    DEADLINE_S,
    HELLO,
    HELLO_BYTES,
    ME,
    NOBODYS_PORT,
    PEER,
    Harness,
    in_trio,
    message,
    receive,
    running,
    until,
)
from tests.support.fake_clock import UNIX_START_MS


@in_trio
async def test_bus_performs_the_effects_that_the_engine_returns_on_detecting_a_stall(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as bench:
        monkeypatch.setattr(type(bench.engine), "keep_alive", lambda *_: [Log(LogLevel.WARNING, "blocked")])
        bench.bus.keep_alive(0)
        assert bench.actions.logged("blocked")


class TestInboundLinks:
    @in_trio
    async def test_inbound_link_passes_messages_to_the_engine_and_replies_to_the_peer(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:

            def answer(link: Link, received: Message) -> list[LocalEffect]:
                bench.engine.pending.append(Send((link,), message(MessageType.FAIL, Fail(ME))))
                return [Log(LogLevel.NOTICE, "answering")]

            bench.engine.on_each_message = answer
            peer = bench.peer()
            peer.send(HELLO_BYTES)
            reply = encode(message(MessageType.FAIL, Fail(ME)))

            assert await receive(peer, len(reply)) == reply
            [(_, link, peer_ip, local_ip)] = bench.engine.of("accepted")
            assert (link.inbound, peer_ip, local_ip) == (True, "127.0.0.1", "127.0.0.1")
            assert bench.engine.of("message") == [("message", link, HELLO)]
            assert ("log", LogLevel.NOTICE, "answering") in bench.actions.calls
            assert bench.actions.logged("Accepting cluster node connection from 127.0.0.1:")
            peer.close()
            await until(lambda: bench.engine.of("closed") == [("closed", link)])

    @in_trio
    async def test_oversized_bus_message_is_accepted_only_from_a_known_node(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("cluster.gossip.transport.bus.MAX_SHORT_PACKET_BYTES", 5000)
        long = message(MessageType.PUBLISH, Publish(b"channel", b"x" * 9000))
        async with running(tmp_path) as bench:
            stranger = bench.peer()
            stranger.send(encode(long)[:6000])
            assert await receive(stranger, 1) == b""
            assert bench.actions.logged("Received a long message from an unknown node")

            bench.engine.state.add_node(Node(PEER, NodeFlags.MASTER))
            friend = bench.peer()
            friend.send(encode(long)[:6000])
            friend.send(encode(long)[6000:])
            await until(lambda: bench.engine.of("message"))
            assert bench.engine.of("message")[0][2] == long
            friend.close()

    @in_trio
    async def test_bus_processes_no_message_or_tick_before_the_data_is_loaded(self, tmp_path: Path) -> None:
        async with running(tmp_path, loaded=False) as bench:
            peer = bench.peer()
            peer.send(HELLO_BYTES)
            await trio.testing.wait_all_tasks_blocked(0.05)
            assert bench.engine.inputs == []
            assert bench.engine.ticks == []

            bench.bus.data_loaded()

            await until(lambda: bench.engine.of("message"))
            assert bench.engine.inputs[0] == ("verified",)
            peer.close()

    @in_trio
    async def test_bad_signature_on_the_bus_closes_only_that_link(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            good, bad = bench.peer(), bench.peer()
            good.send(HELLO_BYTES)
            await until(lambda: len(bench.engine.of("message")) == 1)
            bad.send(HELLO_BYTES + b"GET / HTTP/1.1\r\n\r\n")

            assert await receive(bad, 1) == b""
            assert len(bench.engine.of("message")) == 2, "what came before the damage counts"
            await until(lambda: len(bench.engine.of("closed")) == 1)
            assert bench.actions.logged("Bad message length or signature received from Cluster bus.")
            good.send(HELLO_BYTES)
            await until(lambda: len(bench.engine.of("message")) == 3)

    @in_trio
    async def test_bus_packet_with_a_wrong_length_is_counted_logged_and_skipped(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            longer = bytearray(HELLO_BYTES + b"\0")
            longer[4:8] = len(longer).to_bytes(4, "big")
            peer = bench.peer()
            peer.send(bytes(longer) + HELLO_BYTES)

            await until(lambda: bench.engine.of("message"))
            assert bench.actions.logged("Received invalid mfstart packet of length 2257 but expected length 2256")
            assert bench.engine.state.statistics.messages_received[MessageType.MFSTART] == 1
            assert bench.engine.of("closed") == []

    @in_trio
    async def test_remaining_input_of_a_link_is_dropped_after_the_engine_closes_it(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:

            def close(link: Link, received: Message) -> list[LocalEffect]:
                link.is_open = False
                bench.engine.pending.append(CloseLink(link))
                return []

            bench.engine.on_each_message = close
            peer = bench.peer()
            peer.send(HELLO_BYTES * 3)

            assert await receive(peer, 1) == b""
            assert len(bench.engine.of("message")) == 1
            await trio.testing.wait_all_tasks_blocked(0.01)
            assert bench.engine.of("closed") == [], "the engine has forgotten the link already"

    @in_trio
    async def test_tcp_reset_is_reported_as_a_closed_link_but_not_as_an_orderly_close(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            peer = bench.peer()
            await until(lambda: bench.engine.of("accepted"))
            peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
            peer.close()
            await until(lambda: len(bench.engine.of("closed")) == 1)
            assert bench.engine.of("closed in order") == [], "a firewall resets connections too"


class TestOutboundLinks:
    @in_trio
    async def test_messages_queued_while_a_link_connects_are_sent_first(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            listener = socket.create_server(("127.0.0.1", 0))
            link = bench.engine.outbound()
            bench.say(
                OpenLink(link, "127.0.0.1", listener.getsockname()[1]),
                Send((link,), message(MessageType.PUBLISH, Publish(b"c", b"first"))),
            )
            await until(lambda: bench.engine.of("connected"))
            bench.say(Send((link,), message(MessageType.PUBLISH, Publish(b"c", b"second"))))

            accepted, _ = listener.accept()
            accepted.setblocking(False)
            expected = b"".join(
                encode(message(MessageType.PUBLISH, Publish(b"c", word))) for word in (b"first", b"second")
            )
            assert await receive(accepted, len(expected)) == expected
            assert bench.engine.of("connected") == [("connected", link, "127.0.0.1", "127.0.0.1")]
            accepted.send(HELLO_BYTES)
            await until(lambda: bench.engine.of("message") == [("message", link, HELLO)])
            accepted.close()
            listener.close()
            await until(lambda: bench.engine.of("closed") == [("closed", link)])
            assert bench.engine.of("closed in order") == [("closed in order", link)]

    @in_trio
    async def test_link_with_tcp_retransmissions_is_closed_only_by_a_member_of_a_durable_shard(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("cluster.base.system.is_retransmitting", lambda _sock: True)
        async with running(tmp_path) as bench:
            with socket.create_server(("127.0.0.1", 0)) as listener:
                link = bench.engine.outbound()
                bench.say(OpenLink(link, "127.0.0.1", listener.getsockname()[1]))
                await until(lambda: bench.engine.of("connected"))
                ticks = len(bench.engine.ticks)
                await until(lambda: len(bench.engine.ticks) > ticks)
                assert bench.engine.of("closed") == []

                bench.engine.state.durable_members = (ME, PEER)

                await until(lambda: bench.engine.of("closed") == [("closed", link)])

    @in_trio
    async def test_bus_tells_the_engine_whether_tcp_has_acknowledged_an_unanswered_ping(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(type(MACHINE.network), "tells_confirmations", True)
        async with running(tmp_path) as bench:
            with socket.create_server(("127.0.0.1", 0)) as listener:
                link = bench.engine.outbound()
                bench.engine.state.watch(Node(PEER, NodeFlags.MASTER, link=link, ping_sent_ms=1))
                bench.say(OpenLink(link, "127.0.0.1", listener.getsockname()[1]))
                await until(lambda: link.delivers)

                monkeypatch.setattr("cluster.base.system.is_retransmitting", lambda _sock: True)

                await until(lambda: not link.delivers)

    @in_trio
    async def test_refused_bus_connection_is_reported_to_the_engine_as_refused(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            link = bench.engine.outbound()
            bench.say(OpenLink(link, "127.0.0.1", NOBODYS_PORT))
            await until(lambda: bench.engine.of("failed") == [("failed", link, "Connection refused")])
            assert bench.engine.of("refused") == [("refused", link)]
            assert bench.engine.of("closed") == []

    @pytest.mark.parametrize("host", ["", "no such host", "\0", "ü" * 70, "a" * 300])
    @in_trio
    async def test_connecting_to_a_malformed_host_name_is_reported_as_a_failed_link(
        self, tmp_path: Path, host: str
    ) -> None:
        async with running(tmp_path) as bench:
            link = bench.engine.outbound()
            bench.say(OpenLink(link, host, 1))
            await until(lambda: bench.engine.of("failed"))

    @pytest.mark.linux
    @in_trio
    async def test_closing_a_link_while_it_connects_cancels_the_attempt(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            full = socket.socket()
            full.bind(("127.0.0.1", 0))
            full.listen(0)
            fillers = [socket.socket() for _ in range(4)]  # When the queue is full, the kernel answers no connection.
            for filler in fillers:
                filler.setblocking(False)
                filler.connect_ex(full.getsockname())
            link = bench.engine.outbound()
            bench.say(OpenLink(link, "127.0.0.1", full.getsockname()[1]))
            await trio.testing.wait_all_tasks_blocked(0.02)
            bench.say(CloseLink(link))
            await trio.testing.wait_all_tasks_blocked(0.02)

            assert bench.bus._connections == {}
            assert bench.engine.inputs == [("verified",)]
            for sock in (full, *fillers):
                sock.close()

    @pytest.mark.linux
    @in_trio
    async def test_bind_source_addr_sets_the_source_ip_of_outbound_links(self, tmp_path: Path) -> None:
        async with running(tmp_path, Settings(bind_source_addr="127.0.0.2")) as bench:
            listener = socket.create_server(("127.0.0.1", 0))
            link = bench.engine.outbound()
            bench.say(OpenLink(link, "127.0.0.1", listener.getsockname()[1]))
            await until(lambda: bench.engine.of("connected"))
            assert listener.accept()[1][0] == "127.0.0.2"
            assert bench.engine.of("connected")[0][3] == "127.0.0.2"
            listener.close()


def link_to_refusing_suspect(bench: Harness) -> Link:
    """Return a link to a node of a large cluster that is PFAIL, and has refused the last attempt."""
    state, link = bench.engine.state, bench.engine.outbound()
    while not is_large_cluster(state):
        state.add_node(Node(f"{len(state.nodes):040x}", NodeFlags.MASTER))
    link.node = Node(PEER, NodeFlags.MASTER | NodeFlags.PFAIL, refused_since_ms=1)
    return link


class TestReconnectingToSuspectsOfALargeCluster:
    @pytest.mark.linux
    @in_trio
    async def test_refusals_are_reported_without_a_task_for_each(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.delattr("cluster.gossip.transport.dialer.Dialer._dial")
        async with running(tmp_path) as bench:
            links = [link_to_refusing_suspect(bench) for _ in range(3)]

            bench.say(*(OpenLink(link, "127.0.0.1", NOBODYS_PORT) for link in links))

            await until(lambda: bench.engine.of("refused") == [("refused", link) for link in links])
            assert bench.bus._connections == {}

    @pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
    @in_trio
    async def test_suspect_that_has_returned_gets_one_connection_with_the_queued_messages(
        self, tmp_path: Path, host: str
    ) -> None:
        async with running(tmp_path) as bench:
            with socket.create_server(("127.0.0.1", 0)) as listener:
                closed, link = link_to_refusing_suspect(bench), link_to_refusing_suspect(bench)
                opens = [OpenLink(each, host, listener.getsockname()[1]) for each in (closed, link)]

                bench.say(*opens, CloseLink(closed), Send((link,), HELLO))

                await until(lambda: bench.engine.of("connected") == [("connected", link, "127.0.0.1", "127.0.0.1")])
                with listener.accept()[0] as accepted:
                    assert await receive(accepted, len(HELLO_BYTES)) == HELLO_BYTES
                assert select.select([listener], [], [], 0)[0] == []


class TestTicks:
    @in_trio
    async def test_bus_ticks_ten_times_a_second_and_skips_missed_ticks(
        self, tmp_path: Path, virtual_time: trio.testing.MockClock
    ) -> None:
        async with running(tmp_path) as bench:
            await until(lambda: len(bench.engine.ticks) >= 3)
            assert bench.engine.ticks[:3] == [(at_ms, UNIX_START_MS + at_ms) for at_ms in (0, 100, 200)]

            def stall_once() -> None:
                bench.engine.on_each_tick = lambda: None
                virtual_time.jump(0.33)

            bench.engine.on_each_tick = stall_once
            await until(lambda: len(bench.engine.ticks) >= 6)
            assert [now_ms for now_ms, _unix_ms in bench.engine.ticks[3:6]] == [300, 700, 800]

    @in_trio
    async def test_bus_ticks_once_a_second_while_the_engine_is_idle(
        self, tmp_path: Path, virtual_time: trio.testing.MockClock
    ) -> None:
        async with running(tmp_path) as bench:
            bench.engine.rest_ms = 10_000
            await until(lambda: len(bench.engine.ticks) >= 3)
            assert [now_ms for now_ms, _unix_ms in bench.engine.ticks[:3]] == [0, 1000, 2000]
            bench.say(Send((), message(MessageType.PONG, Gossip())))
            await until(lambda: len(bench.engine.ticks) >= 4)
            assert bench.engine.ticks[3][0] == 3000
            bench.say(Send((), message(MessageType.FAIL, Fail(ME))))
            await until(lambda: len(bench.engine.ticks) >= 5)
            assert bench.engine.ticks[4][0] == 3100
            await until(lambda: len(bench.engine.ticks) >= 6)
            assert bench.engine.ticks[5][0] == 4000
            bench.bus.perform([])
            await until(lambda: len(bench.engine.ticks) >= 7)
            assert bench.engine.ticks[6][0] == 4100


@in_trio
async def test_exception_in_a_bus_tick_or_message_does_not_stop_later_ones(
    tmp_path: Path, virtual_time: trio.testing.MockClock
) -> None:
    async with running(tmp_path) as bench:

        def fail(*_arguments: object) -> list[LocalEffect]:
            raise ZeroDivisionError

        bench.engine.on_each_tick = fail  # type: ignore[assignment]
        bench.engine.on_each_message = fail
        with bench.peer() as peer:
            peer.sendall(HELLO_BYTES * 2)
            await until(lambda: len(bench.engine.of("message")) == 2)
        ticks = len(bench.engine.ticks)
        await until(lambda: len(bench.engine.ticks) > ticks + 1)
        assert bench.actions.calls.count(("report_exception",)) >= 3


@in_trio
async def test_maxclients_counts_two_links_for_every_other_node(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        assert bench.bus.connection_count() == 0
        state = parse(
            f"{ME} 127.0.0.1:1@2 myself,master - 0 0 0 connected\n{PEER} 127.0.0.1:3@4 master - 0 0 0 connected\n", 1
        ).state
        bench.engine.state = state
        assert bench.bus.connection_count() == 2


@in_trio
async def test_messages_from_links_that_are_readable_together_form_one_batch(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        with bench.peer() as first, bench.peer() as second:
            await until(lambda: len(bench.engine.links) == 2)
            batches: list[int] = []
            bench.bus.on_input = lambda: batches.append(len(bench.engine.of("message")))
            first.send(HELLO_BYTES)
            second.send(HELLO_BYTES)
            for connection in bench.bus._connections.values():  # The bus does not run meanwhile.
                assert select.select([connection.sock], [], [], DEADLINE_S)[0]
            await until(lambda: batches)
            assert batches == [2]


@in_trio
async def test_bus_reports_whether_a_batch_of_input_contained_a_publish(tmp_path: Path) -> None:
    async with running(tmp_path) as bench:
        results = bench.batch_results
        with bench.peer() as peer:
            await until(lambda: bench.engine.links)
            peer.send(encode(message(MessageType.PUBLISH, Publish(b"news", b"text"))))
            await until(lambda: bench.engine.of("message"))
            assert results[-1]
            peer.send(HELLO_BYTES)
            await until(lambda: len(bench.engine.of("message")) == 2)
            assert not results[-1]


@in_trio
async def test_bus_pauses_reading_a_connection_that_only_tests_tcp_reachability_and_still_notices_its_close(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.gossip.transport.bus.READ_PAUSE_SECONDS", 0.05)
    async with running(tmp_path) as bench:
        polled: list[int] = []
        bench.bus.on_input = lambda: polled.append(len(bench.bus._polled))
        with bench.peer() as probe:
            probe.send(BUS_HEAD)
            await until(lambda: polled)
            assert polled == [0]
        await until(lambda: bench.engine.of("closed in order"))
