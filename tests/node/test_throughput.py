"""Tests that no pause, batch size or time slice caps the throughput of background work. They count; none is timed."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.node.replication.master_link import BUSY_READS, STREAM_BYTES, ReplicaLink
from cluster.node.replication.master_stream import MasterStream
from tests.support.sessions import ServerHarness
from tests.support.wire import encode

pytestmark = pytest.mark.usefixtures("still_time")

WRITE = encode("SET", "key", "x" * 994)
"""A command of 1,024 bytes."""


class BufferedSocket(socket.socket):
    """A socket that always polls as readable, and whose input is the buffer ``unread``."""

    unread = b""

    def recv(self, size: int, _flags: int = 0) -> bytes:
        if not self.unread:
            raise BlockingIOError
        data, self.unread = self.unread[:size], self.unread[size:]
        return data


@pytest.fixture
def link(bench: ServerHarness) -> Iterator[Any]:
    """An established link to a master."""
    ours, masters = socket.socketpair()
    with BufferedSocket(fileno=ours.detach()) as sock, masters:
        masters.send(b"x")
        link = ReplicaLink(bench.server, "127.0.0.1", 1)
        link._socket, link._stream = sock, MasterStream(bench.server, bench.connect().session)
        bench.server.reactor.watch(sock.fileno(), link._read_stream)
        yield link


@pytest.mark.linux
@pytest.mark.parametrize(
    ("size", "sleeps"), [(len(WRITE), True), (STREAM_BYTES, False), (STREAM_BYTES * 3 // 4, False)]
)
def test_a_replica_sleeps_only_after_short_reads(bench: ServerHarness, link: Any, size: int, sleeps: bool) -> None:
    for _ in range(BUSY_READS + 1):
        link._socket.unread = WRITE * (size // len(WRITE))
        link._read_stream()
    assert (not bench.server.reactor.poller.poll(0, 10)) == sleeps
