"""At a planned stop or failover, a relay ends its input. The master must still answer each request that has run."""

from __future__ import annotations

import socket

from tests.support.sessions import BenchClient, ServerHarness
from tests.support.wire import encode


def passed_on(bench: ServerHarness) -> BenchClient:
    client = bench.connect()
    client.session.is_passed_on = True
    return client


def test_replies_that_exceed_the_sockets_buffer_arrive(bench: ServerHarness, client: BenchClient) -> None:
    value = bytes(1 << 20)
    client.ask("SET", "large", value)
    relay = passed_on(bench)
    relay.say(encode("GET", "large") + encode("INCR", "count"))
    relay._socket.shutdown(socket.SHUT_WR)
    received = b""
    while not relay.closed:
        bench.run()
        received += relay.read()
    assert received.endswith(b"\r\n:1\r\n")


def test_an_element_that_was_popped_in_the_same_pass_arrives(bench: ServerHarness, client: BenchClient) -> None:
    served, waiting = passed_on(bench), passed_on(bench)
    for relay in (served, waiting):
        relay.ask("BLPOP", "jobs", 0)
    client.say(encode("RPUSH", "jobs", "a"))
    for relay in (served, waiting):
        relay._socket.shutdown(socket.SHUT_WR)
    reactor = bench.server.reactor
    events = reactor.poller.poll(0, 3)
    reactor._run_pass(sorted(events, key=lambda event: event[0] != client.session.fd), 1 << 62)
    bench.run()
    assert (served.read(), waiting.read()) == (encode("jobs", "a"), b"")
    assert served.closed and waiting.closed
