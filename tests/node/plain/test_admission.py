"""The wait of new connections: which ones are run, and when they are refused. The test moves the clock."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from cluster.base import clock, system
from cluster.node.clients import accepting
from cluster.node.plain import admission
from cluster.node.plain.link_ports import REUSE_DELAY_MS, LinkPorts
from cluster.node.plain.opening import Opening
from cluster.node.plain.port import PlainPort
from cluster.node.plain.roles import Roles
from tests.support.sessions import ServerHarness
from tests.support.waiting import eventually

WAIT_MS = 18_000


class Replica:
    """A plain port whose master the test plays."""

    def __init__(self, stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
        self._stack = stack
        self.server = stack.enter_context(ServerHarness(cluster_enabled=True, cluster_plain_port=6379)).server
        assert self.server.plain is not None
        self.plain: PlainPort = self.server.plain
        self.now_ms = clock.monotonic_ms()
        self.master: Mock | None = Mock()
        self.openings: list[Mock] = []
        monkeypatch.setattr(clock, "monotonic_ms", lambda: self.now_ms)
        self.server.cluster = Mock(myself=Mock(master=None, node_id="a" * 40), nodes={}, size=0, owners=[None])
        monkeypatch.setattr(PlainPort, "refusal", lambda port: None)
        monkeypatch.setattr(Roles, "target", lambda *_: self.master)
        monkeypatch.setattr(Roles, "has_started", lambda roles: True)
        monkeypatch.setattr(Roles, "why_not_serving", lambda roles: b"the node is a replica")
        monkeypatch.setattr(Roles, "is_replaced", lambda *_: False)
        monkeypatch.setattr(Roles, "is_gone", lambda *_: False)
        monkeypatch.setattr(admission, "Opening", self._open)
        monkeypatch.setattr(admission, "OPENINGS_MAX", 1)
        monkeypatch.setattr(self.plain.closing, "add_relay", Mock())

    def _open(self, *arguments: Mock) -> Mock:
        self.openings.append(Mock(on_end=arguments[3], refusal=b"", is_unanswered=lambda now_ms: False))
        return self.openings[-1]

    def connect(self) -> socket.socket:
        ours, theirs = map(self._stack.enter_context, socket.socketpair())
        ours.setblocking(False)
        theirs.setblocking(False)
        theirs.send(b"PING\r\n")
        self.plain.admission.admit(ours, "192.0.2.7:5000")
        return theirs

    def accept(self) -> None:
        opening = self.openings.pop()
        opening.on_end(opening)

    def wait(self, duration_ms: int) -> None:
        for _ in range(duration_ms // 100):
            self.now_ms += 100
            self.plain.tick()
            self.server.timers.run_due(self.now_ms)

    @property
    def waiting(self) -> int:
        return len(self.plain.admission)


@pytest.fixture
def replica(monkeypatch: pytest.MonkeyPatch) -> Iterator[Replica]:
    with ExitStack() as stack:
        replica = Replica(stack, monkeypatch)
        yield replica
        assert not replica.server.statistics.internal_errors


@pytest.mark.skipif(not system.IS_LINUX, reason="only Linux tells that a peer has closed behind unread bytes")
def test_only_a_client_that_has_waited_for_its_reply_can_give_up(replica: Replica) -> None:
    replica.master = None
    at_once, impatient = replica.connect(), replica.connect()
    at_once.close()
    replica.wait(1000)
    assert replica.waiting == 2
    impatient.close()
    replica.master = Mock()
    replica.wait(100)
    replica.accept()
    assert (replica.waiting, replica.openings) == (0, [])


def test_the_time_behind_other_connections_is_no_wait(replica: Replica) -> None:
    for _ in range(4):
        replica.connect()
    for _ in range(4):
        replica.wait(WAIT_MS // 2)
        replica.accept()
    assert replica.waiting == replica.server.statistics.rejected_connections == 0


def test_a_burst_is_accepted_and_placed_in_steps(replica: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (accepting, admission):
        monkeypatch.setattr(module, "ACCEPTS_MAX", 2)
    server, replica.master = replica.server, None
    with ExitStack() as stack:
        listener = socket.create_server(("127.0.0.1", 0))
        server.settings.cluster_plain_port = listener.getsockname()[1]
        server.reactor.acceptor.listen(listener)
        for _ in range(3):
            stack.enter_context(socket.create_connection(listener.getsockname()))
        server.reactor.acceptor.serve(listener.fileno())
        assert 0 < replica.waiting <= 2
        eventually(lambda: server.reactor.acceptor.serve(listener.fileno()) or replica.waiting == 3)
        monkeypatch.setattr(PlainPort, "refusal", lambda port: b"ERR no")
        replica.wait(100)
        assert replica.waiting == 1


def test_a_long_outage_refuses_quickly_and_the_next_one_is_awaited_again(replica: Replica) -> None:
    replica.master = None
    replica.wait(WAIT_MS - 2000)
    early = replica.connect()
    replica.wait(1900)
    assert replica.waiting == 1
    replica.wait(300)
    late = replica.connect()
    replica.wait(500)
    assert [client.recv(12) for client in (early, late)] == [b"-MASTERDOWN "] * 2

    replica.master = Mock()
    replica.wait(100)
    replica.master = None
    replica.connect()
    replica.wait(WAIT_MS - 200)
    assert replica.waiting == 1


@pytest.mark.slow
def test_a_long_outage_refuses_quickly_also_if_the_master_turns_each_attempt_down(replica: Replica) -> None:
    def turn_down(duration_ms: int) -> None:
        for _ in range(duration_ms // 100):
            while replica.openings:
                opening = replica.openings.pop()
                opening.link, opening.cause = None, b"the cluster is down"
                if not opening.cancel.called:
                    opening.on_end(opening)
            replica.wait(100)

    replica.connect()
    turn_down(WAIT_MS + 500)
    assert replica.waiting == 0
    late = replica.connect()
    turn_down(600)
    assert late.recv(12) == b"-MASTERDOWN "


def test_a_stall_of_the_node_is_no_outage(replica: Replica) -> None:
    replica.master = None
    replica.wait(100)
    replica.now_ms += WAIT_MS - 1000
    replica.connect()
    replica.wait(5000)
    assert replica.waiting == 1


def test_a_busy_node_without_a_master_refuses_at_once(replica: Replica) -> None:
    replica.master, replica.server.scripting.is_busy = None, True
    assert b"Send SCRIPT KILL" in replica.connect().recv(200)


def test_connections_leave_local_ports_to_replication(replica: Replica) -> None:
    replica.plain.link_ports.most = 0
    assert replica.connect().recv(200) == b"-ERR max number of clients reached\r\n"


@pytest.mark.linux
def test_a_connection_to_the_master_takes_the_port_of_a_closed_one(replica: Replica) -> None:
    ports, used = LinkPorts(), set()
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as holder:
        # Other tests' connections can share a port that connect() has chosen, and so keep it from being bound.
        holder.bind(("", 0))
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        ports.give_back(holder)
        master = Mock(ip="127.0.0.1", port=listener.getsockname()[1])
        for _ in range(3):
            replica.now_ms += REUSE_DELAY_MS
            opening = Opening(replica.server, master, ports, Mock())
            opening.begin("192.0.2.7:5000", "192.0.2.1:6379", [])
            accepted, address = listener.accept()
            with accepted:
                used.add(address)
                opening.cancel()
                assert accepted.recv(1) == b""
        assert used == {("127.0.0.1", holder.getsockname()[1])}
