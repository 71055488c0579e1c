"""A connection of the plain port neither ends its node, nor takes the node's last descriptors, nor gets a secret."""

from __future__ import annotations

import resource
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from unittest.mock import Mock

import pytest

from cluster.base import system
from cluster.base.errors import ConfigError
from cluster.base.settings import Settings
from cluster.node.clients.listening import RESERVED_DESCRIPTORS
from cluster.node.config.checks import check_whole
from cluster.node.plain import admission
from cluster.node.plain.opening import Opening
from cluster.node.plain.port import PlainPort
from cluster.node.plain.relay import Relay
from cluster.node.plain.roles import Roles
from cluster.node.plain.sentinel_tap import Tap
from cluster.node.tls.context import contexts_for
from tests.support.certificates import shared_certificates
from tests.support.sessions import ServerHarness


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as opened:
        yield opened


def _pair(stack: ExitStack) -> tuple[socket.socket, socket.socket]:
    ours, theirs = map(stack.enter_context, socket.socketpair())
    ours.setblocking(False)
    theirs.setblocking(False)
    return ours, theirs


@pytest.mark.slow
def test_a_bug_in_a_relay_closes_only_that_relay(stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
    (ours, client), (link, master) = _pair(stack), _pair(stack)
    bench = stack.enter_context(ServerHarness())
    other = bench.connect()
    Relay(bench.server.reactor, ours, link, Mock(), Mock()).poll()
    monkeypatch.setattr(Tap, "note_requests", Mock(side_effect=ZeroDivisionError))
    client.send(b"PING\r\n")
    bench.server.reactor.pump(other.session)
    assert client.recv(1) == master.recv(1) == b""
    assert bench.server.statistics.internal_errors == 1
    assert other.ask("PING") == b"+PONG\r\n"


def test_a_bug_in_the_admission_is_only_logged(stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
    server = stack.enter_context(ServerHarness()).server
    server.plain = PlainPort(server)
    monkeypatch.setattr(PlainPort, "refusal", Mock(side_effect=ZeroDivisionError))
    server.plain.admission.admit(_pair(stack)[0], "10.0.0.1:50000")
    assert server.statistics.internal_errors == 1


def test_few_connections_to_the_master_are_opened_together(stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
    server = stack.enter_context(ServerHarness(cluster_node_timeout=600_000)).server
    server.plain = PlainPort(server)
    opening = Mock(return_value=Mock(is_unanswered=lambda now_ms: False, node=Mock(is_unreachable=False)))
    monkeypatch.setattr(admission, "Opening", opening)
    monkeypatch.setattr(admission, "OPENINGS_MAX", 2)
    monkeypatch.setattr(Roles, "target", Mock())
    monkeypatch.setattr(PlainPort, "refusal", lambda port: None)
    for _ in range(5):
        server.plain.admission.admit(_pair(stack)[0], "10.0.0.1:50000")
    server.plain.admission.review()
    assert opening.call_count == 2
    on_end = opening.call_args_list[0].args[3]
    on_end(Mock(refusal=b"ERR no", cause=b"", link=None))
    assert opening.call_count == 3


@pytest.mark.ci
def test_handshakes_that_end_together_leave_the_reserved_descriptors(
    stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    certificates = shared_certificates()
    bench = stack.enter_context(ServerHarness(tls_cluster=True, **certificates.directives()))
    server = bench.server
    server.tls, server.plain = contexts_for(server.settings), PlainPort(server)
    monkeypatch.setattr(PlainPort, "refusal", lambda port: None)
    monkeypatch.setattr(resource, "getrlimit", lambda kind: (RESERVED_DESCRIPTORS + 4,) * 2)
    context, clients = certificates.client_context(), []
    for _ in range(4):
        ours, theirs = _pair(stack)
        server.reactor.acceptor._admit_with_tls(ours, is_plain=True)
        clients.append(context.wrap_socket(theirs, server_hostname="localhost", do_handshake_on_connect=False))
    for client in map(stack.enter_context, clients):
        for _ in range(3):
            with suppress(ssl.SSLWantReadError):
                client.do_handshake()
            bench.run()
    assert len(server.plain.admission) == server.statistics.rejected_connections == 2


def test_the_masters_refusal_does_not_quote_the_password() -> None:
    opening = Opening(Mock(), Mock(), Mock(), Mock())
    opening._take_answer(b"-NOAUTH", b"-ERR unknown command 'AUTH', with args beginning with: 'secret' ")
    assert opening.refusal.endswith(b"the master answers: ERR unknown command 'AUTH'")


def test_the_plain_port_is_not_the_only_port_without_tls() -> None:
    settings = Settings(port=0, tls_port=7000, cluster_enabled=True, cluster_plain_port=6379)
    with pytest.raises(ConfigError, match="Set tls-cluster yes"):
        check_whole(settings, "")


def test_the_master_probes_a_proxied_connection_within_the_node_timeout(
    stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a BLPOP from a vanished replica would take elements until tcp-keepalive ends it, minutes later."""
    server = stack.enter_context(ServerHarness(cluster_node_timeout=6000)).server
    server.plain = PlainPort(server)
    monkeypatch.setattr(PlainPort, "refusal", Mock(return_value=None))
    monkeypatch.setattr(Roles, "cause_to_wait", Mock(return_value=b""))
    listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    stack.enter_context(socket.create_connection(listener.getsockname()))
    client = server.reactor.adopt(listener.accept()[0])
    request = [b"REPLCONF", b"PASSED-ON", b"127.0.0.1:5000 127.0.0.1:6379"]
    assert server.plain.accept_proxied(client, request[2], request) == b"+ACCEPTED\r\n"
    assert client.sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    assert client.sock.getsockopt(socket.IPPROTO_TCP, getattr(socket, system.KEEPALIVE_IDLE)) == 3
