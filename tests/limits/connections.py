"""The limits of connections and requests."""

from __future__ import annotations

import socket
from functools import partial
from typing import Any
from unittest.mock import Mock, patch

import pytest

from cluster.base.settings import OutputBufferLimit, Settings
from cluster.node.clients.accepting import refusal_for_too_many
from cluster.node.durable.hooks import ShardHooks
from cluster.node.plain.admission import Admission
from cluster.node.plain.relay import Relay
from cluster.node.plain.roles import Roles
from cluster.node.timers import Timers
from cluster.store.sessions.session import BlockedState
from tests.limits.rows import MIB, capped, error_in, row
from tests.support.sessions import ServerHarness


def closed(name: str, data: bytes, **settings: Any) -> None:
    """Register a row that breaks the protocol. The client gets an error, and its connection is closed."""

    @row(name)
    def send() -> None:
        with ServerHarness(**settings) as bench:
            client = bench.connect()
            reply = capped(lambda: client.send(data))
            assert reply == b"-" + error_in(name).encode() + b"\r\n"
            assert client.closed


@row("connections")
def _connections() -> None:
    with ServerHarness() as bench:
        refusal = refusal_for_too_many(bench.server, 10_000)
        assert refusal == error_in("connections").encode()


@row("time that a new connection to the plain port waits for the shard to have a master")
def _wait_for_a_master() -> None:
    ours, theirs = socket.socketpair()
    server = Mock(settings=Settings(cluster_node_timeout=1000), timers=Timers(pytest.fail))
    server.cluster.myself.master, server.statistics.rejected_connections = None, 0
    server.scripting.is_busy, server.shard = False, ShardHooks()
    admission = Admission(server, Mock(roles=Roles(server), closing=Mock(relays=()), refusal=lambda: None))
    with theirs, patch("cluster.base.clock.monotonic_ms", return_value=0) as now:
        ours.setblocking(False)
        admission.admit(ours, "192.0.2.7:5000")
        for now_ms, waiting in ((4000, 1), (4100, 0)):
            now.return_value = now_ms
            server.timers.run_due(now_ms)
            assert len(admission) == waiting
        assert theirs.recv(1000).startswith(
            b"-"
            + error_in("time that a new connection to the plain port waits for the shard to have a master").encode()
        )


@row("buffer of a proxied connection to the plain port")
def _bytes_of_a_relay() -> None:
    (client, client_side), (master, master_side) = socket.socketpair(), socket.socketpair()
    with ServerHarness() as bench, client, master:
        for sock in (client, client_side, master, master_side):
            sock.setblocking(False)
        relay = Relay(bench.server.reactor, client_side, master_side, Mock(), lambda _: None)
        relay.poll()

        def flood(sender: socket.socket) -> None:
            for _ in range(1000):
                sender.send(bytes(16 * 1024))
                bench.server.reactor.pump(Mock())

        for sender in (client, master):
            with pytest.raises(BlockingIOError):
                capped(partial(flood, sender))
        relay.close()


closed("inline request", b"x" * (64 * 1024 + 1))
closed("arguments of a request", b"*2147483648\r\n")
closed("argument", b"*1\r\n$536870913\r\n")
closed("arguments before `AUTH`", b"*11\r\n", requirepass="secret")
closed("argument before `AUTH`", b"*1\r\n$16385\r\n", requirepass="secret")


@row("unfinished request")
def _unfinished_request() -> None:
    with ServerHarness(client_query_buffer_limit=MIB) as bench:
        client = bench.connect()
        assert client.send(b"*2\r\n$4\r\nECHO\r\n$8000000\r\n" + b"x" * MIB) == b""
        assert not client.closed
        client.send(b"x" * 100_000)
        assert client.closed


@row("unsent replies")
def _unsent_replies() -> None:
    limits = {name: OutputBufferLimit(MIB, 0, 0) for name in ("normal", "replica", "pubsub")}
    with ServerHarness(client_output_buffer_limit=limits) as bench:
        client = bench.connect()
        client.ask("SET", "k", b"x" * (MIB // 2))
        client.pipeline(*[("GET", "k")] * 64)
        assert client.closed


@row("memory of all clients")
def _memory_of_all_clients() -> None:
    with ServerHarness(maxmemory_clients=2 * MIB) as bench:
        small, large = bench.connect(), bench.connect()
        small.ask("PING")
        large.send(b"*2\r\n$4\r\nECHO\r\n$8000000\r\n" + b"x" * 3 * MIB)
        bench.run()
        large.read()
        assert large.closed
        assert small.ask("PING") == b"+PONG\r\n"


@row("data that a client sends after `AUTH`, while the node delays its reply (see below)")
def _behind_a_login() -> None:
    with ServerHarness(requirepass="secret") as bench:
        bench.connect()
        (session,) = bench.server.sessions.by_id.values()
        bench.server.sessions.block(session, BlockedState("sharing", None, lambda: None))
        bench.server.dispatcher.receive(session, bytes(MIB))
        assert not session.closed
        bench.server.dispatcher.receive(session, b"x")
        assert session.closed
