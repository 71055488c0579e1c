"""At a graceful shutdown or failover, each request that has run gets its reply, although the connection closes."""

from __future__ import annotations

import socket
from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from cluster.base import system
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import encode


def proxied(bench: ServerHarness) -> HarnessClient:
    client = bench.connect()
    client.session.is_proxied = True
    return client


def test_replies_that_exceed_the_sockets_buffer_arrive(bench: ServerHarness, client: HarnessClient) -> None:
    value = bytes(1 << 20)
    client.ask("SET", "large", value)
    relay = proxied(bench)
    relay.say(encode("GET", "large") + encode("INCR", "count"))
    relay._socket.shutdown(socket.SHUT_WR)
    received = b""
    while not relay.closed:
        bench.run()
        received += relay.read()
    assert received.endswith(b"\r\n:1\r\n")


def test_an_element_that_was_popped_in_the_same_iteration_arrives(bench: ServerHarness, client: HarnessClient) -> None:
    served, waiting = proxied(bench), proxied(bench)
    for relay in (served, waiting):
        relay.ask("BLPOP", "jobs", 0)
    client.say(encode("RPUSH", "jobs", "a"))
    for relay in (served, waiting):
        relay._socket.shutdown(socket.SHUT_WR)
    reactor = bench.server.reactor
    events = reactor.poller.poll(0, 3)
    reactor._run_iteration(sorted(events, key=lambda event: event[0] != client.session.fd), 1 << 62)
    bench.run()
    assert (served.read(), waiting.read()) == (encode("jobs", "a"), b"")
    assert served.closed and waiting.closed


@pytest.mark.skipif(not system.IS_LINUX, reason="only Linux tells what the kernel has not sent")
@pytest.mark.parametrize("is_relay", [False, True])
def test_a_request_after_the_close_discards_no_reply(is_relay: bool) -> None:
    reply = bytes(20_000)
    with ExitStack() as stack:
        bench = stack.enter_context(ServerHarness(cluster_enabled=True, cluster_plain_port=6379))
        assert bench.server.plain is not None
        closing, reactor = bench.server.plain.closing, bench.server.reactor
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        slow = stack.enter_context(socket.socket())
        slow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
        slow.connect(listener.getsockname())
        ours = listener.accept()[0]
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 100_000)
        ours.setblocking(False)
        if is_relay:
            link, master = socket.socketpair()
            with master:
                master.sendall(reply)
            closing.add_relay(ours, link, Mock())
            while closing.relays:
                reactor._serve_relays(reactor.poller.poll(0, 2))
        else:
            session = reactor.adopt(ours)
            session.is_plain = True
            session.write(reply)
            reactor.output.end_after_output(session)
            bench.run()
        assert ours.fileno() == -1
        slow.sendall(encode("PING"))
        assert stack.enter_context(slow.makefile("rb")).read(len(reply)) == reply
