"""The bus with a cluster token or a password, on real sockets."""

from __future__ import annotations

import contextlib
import socket
from pathlib import Path

import pytest
import trio

from cluster.base.settings import Settings
from cluster.gossip.effects import OpenLink, Send
from cluster.gossip.transport import listener
from cluster.gossip.transport.message_auth import MAC_BYTES
from cluster.gossip.transport.probes import BUS_HEAD
from cluster.gossip.transport.token_handshake import GREETING_BYTES, NONCE_BYTES, TOKEN_REQUIRED_REPLY, Handshake
from cluster.gossip.wire.messages import Message, MessageType, Publish
from tests.support.cluster_bus import (
    HELLO,
    HELLO_BYTES,
    ScriptedAdministrators,
    in_trio,
    is_quiet,
    message,
    receive,
    running,
    until,
)

TOKEN = b"a" * 16


def with_token() -> Settings:
    return Settings(cluster_token=(TOKEN,))


@in_trio
async def test_bus_packet_from_a_peer_that_has_not_authenticated_with_the_cluster_token_is_refused(
    tmp_path: Path,
) -> None:
    async with running(tmp_path, with_token()) as bench:
        with bench.peer() as peer:
            peer.send(HELLO_BYTES)
            assert await receive(peer, 1000) == TOKEN_REQUIRED_REPLY
        assert bench.engine.inputs == [("verified",)]
        assert bench.actions.logged("from 127.0.0.1: it presented no cluster-token")


@in_trio
async def test_cluster_token_handshake_timeout_closes_idle_connections_without_counting_a_refusal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "HANDSHAKE_SECONDS", 0.1)
    async with running(tmp_path, with_token()) as bench:
        with bench.peer() as probe, bench.peer() as silent:
            probe.send(BUS_HEAD)
            assert [await receive(probe, 1), await receive(silent, 1)] == [b"", b""]
        assert "cluster_token_refusals:0" in bench.bus.token_info()
        assert not bench.engine.links


@in_trio
async def test_cluster_token_handshake_completes_while_a_script_blocks_the_event_loop(tmp_path: Path) -> None:
    async with running(tmp_path, with_token()) as bench:
        await until(lambda: bench.engine.ticks)
        handshake = Handshake([TOKEN], bytes(NONCE_BYTES), is_caller=True)
        with bench.peer() as peer:
            peer.send(handshake.greeting)
            while handshake.authenticator is None:  # No task runs, because nothing is awaited.
                bench.bus.pump()
                if not is_quiet(peer):
                    peer.send(handshake.feed(peer.recv(1000)))
            peer.send(handshake.authenticator.wrap(HELLO_BYTES))
            while not bench.engine.of("message"):
                bench.bus.pump()
            peer.send(handshake.authenticator.wrap(HELLO_BYTES))
            await until(lambda: len(bench.engine.of("message")) == 2)


@pytest.mark.ci
@in_trio
async def test_large_message_on_a_cluster_token_link_arrives_whole_and_in_order(tmp_path: Path) -> None:
    large = message(MessageType.PUBLISH, Publish(b"channel", bytes(range(256)) * 20_000))
    async with running(tmp_path, with_token()) as bench:
        link = bench.engine.outbound()
        bench.say(OpenLink(link, "127.0.0.1", bench.port), Send((link,), large))
        await until(lambda: bench.engine.of("connected"))
        bench.say(Send((link,), HELLO))
        await until(lambda: len(bench.engine.of("message")) == 2)
        assert [entry[2] for entry in bench.engine.of("message")] == [large, HELLO]


@in_trio
async def test_peer_with_a_different_cluster_token_gets_no_message_and_does_not_count_as_crashed(
    tmp_path: Path,
) -> None:
    async with running(tmp_path, with_token()) as bench:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            link = bench.engine.outbound()
            bench.say(OpenLink(link, *listener.getsockname()), Send((link,), HELLO))
            await trio.lowlevel.wait_readable(listener)
            with listener.accept()[0] as peer:
                other = Handshake([b"b" * 16], bytes(NONCE_BYTES), is_caller=False)
                peer.send(other.feed(await receive(peer, GREETING_BYTES)))
                peer.send(other.feed(await receive(peer, 1 + MAC_BYTES)))
                assert await receive(peer, 1) == b""
        await until(lambda: bench.engine.of("failed"))
        assert not bench.engine.of("connected") + bench.engine.of("refused")
        assert bench.actions.logged("it has a different cluster-token")


def with_password() -> ScriptedAdministrators:
    return ScriptedAdministrators((b"hash",), has_nopass=False)


@pytest.mark.parametrize("data", [b"", HELLO_BYTES[:-1], b"GET / HTTP/1.1\r\n\r\n", HELLO_BYTES], ids=len)
@in_trio
async def test_connection_without_the_password_never_becomes_a_link_and_is_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, data: bytes
) -> None:
    monkeypatch.setattr(listener, "HANDSHAKE_SECONDS", 0.02)
    async with running(tmp_path, admins=with_password()) as bench:
        with bench.peer() as peer, contextlib.suppress(ConnectionResetError):
            peer.send(data)
            assert await receive(peer, 1) == b""
        assert not bench.engine.links


@in_trio
async def test_publications_cross_a_link_with_a_key_in_batches_and_arrive_in_order(tmp_path: Path) -> None:
    first, *more = run = [Publish(b"%d" % n, bytes(40_000 if n == 50 else n)) for n in range(100)]
    async with running(tmp_path, admins=with_password()) as bench:
        link = bench.engine.outbound()
        bench.say(OpenLink(link, "127.0.0.1", bench.port))
        await until(lambda: bench.engine.of("connected"))
        bench.say(Send((link,), Message(message(MessageType.PUBLISH).header, first, more)), Send((link,), HELLO))
        await until(lambda: any(entry[2] == HELLO for entry in bench.engine.of("message")))
        batches = [entry[2] for entry in bench.engine.of("message")[:-1]]
        assert [body for batch in batches for body in (batch.body, *batch.more)] == run
        assert bench.engine.state.statistics.bytes_sent[MessageType.PUBLISH] < 60_000
