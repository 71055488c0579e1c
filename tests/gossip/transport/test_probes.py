"""Probes against the real kernel: peers that do not read, do not accept, refuse, or drop all packets."""

from __future__ import annotations

import contextlib
import errno
import itertools
import socket
from collections.abc import Iterator
from typing import NoReturn
from unittest.mock import Mock

import pytest

from cluster.base.machine.network import Network
from cluster.base.settings import Settings
from cluster.gossip.transport import probes
from cluster.gossip.transport.probes import Probe
from cluster.gossip.wire.codec import FrameDecoder
from tests.support.cluster_bus import fed_items
from tests.support.waiting import eventually

pytestmark = pytest.mark.linux  # Only Linux tells which bytes are confirmed.

IP_MINTTL = 21


class Peer:
    """A listener with the shortest accept queue, and a probe of it whose clock gains 100 ms with each look."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._stack = stack
        self.listener = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        self.probe = Probe("127.0.0.1", self.listener.getsockname()[1], Settings())
        stack.callback(self.probe.close)
        self._times_ms = itertools.count(1000, 100)

    def look(self) -> bool | None:
        return self.probe.poll(next(self._times_ms))

    def await_answers(self, count: int = 1) -> None:
        for _ in range(count):
            eventually(self.look)

    def accept(self) -> socket.socket:
        return self._stack.enter_context(self.listener.accept()[0])


@pytest.fixture
def peer() -> Iterator[Peer]:
    with contextlib.ExitStack() as stack:
        yield Peer(stack)


def drop_packets(sock: socket.socket) -> None:
    """Make the kernel ignore all packets for a socket, by requiring a higher TTL than senders use."""
    sock.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 255)


def test_tcp_probe_reports_a_host_alive_if_its_process_neither_accepts_nor_reads(peer: Peer) -> None:
    peer.await_answers()
    drop_packets(peer.listener)  # As with a full accept queue, no further connection is made.

    peer.await_answers(20)


def test_tcp_probe_reports_a_host_alive_if_its_port_refuses_connections(peer: Peer) -> None:
    peer.await_answers()
    peer.listener.close()

    peer.await_answers(5)


def test_tcp_probe_reports_a_host_unresponsive_while_it_drops_packets(peer: Peer) -> None:
    peer.await_answers()
    drop_packets(peer.accept())
    drop_packets(peer.listener)
    peer.look()  # The previous byte may have been confirmed.

    assert [peer.look() for _ in range(20)] == [False] * 20

    peer.listener.setsockopt(socket.IPPROTO_IP, IP_MINTTL, 0)
    peer.await_answers()


def test_tcp_probe_gives_no_verdict_on_a_host_that_has_never_answered(peer: Peer) -> None:
    drop_packets(peer.listener)

    assert [peer.look() for _ in range(20)] == [None] * 20


def test_tcp_probe_gives_no_verdict_when_file_descriptors_run_out(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_self: Network, _family: int) -> NoReturn:
        raise OSError(errno.EMFILE, "Too many open files")

    peer.await_answers()
    monkeypatch.setattr(Network, "socket", fail)
    peer.accept().close()

    eventually(lambda: peer.look() is None)


def test_tcp_probe_reconnects_before_its_bytes_add_up_to_a_complete_bus_packet(
    peer: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    decoder = FrameDecoder()
    assert not list(fed_items(decoder, probes.BUS_HEAD.ljust(probes.BYTES_MAX, b"\0")))
    monkeypatch.setattr(probes, "BYTES_MAX", 2 * len(probes.BUS_HEAD) + 4)
    peer.await_answers()
    first = peer.accept()

    peer.await_answers(8)

    first.settimeout(10)
    received = first.makefile("rb").read()
    assert received == probes.BUS_HEAD.ljust(len(received), b"\0") and len(received) <= probes.BYTES_MAX


def test_tcp_probe_rate_limits_its_connection_attempts(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    drop_packets(peer.listener)
    opened = Mock(wraps=Network().socket)
    monkeypatch.setattr(Network, "socket", opened)

    for elapsed_ms in range(3 * probes.ATTEMPT_MS):
        peer.probe.poll(1000 + elapsed_ms)

    assert opened.call_count == 3
