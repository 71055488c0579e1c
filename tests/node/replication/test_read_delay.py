"""Tests of the delay between a replica's reads of a busy stream."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest

from cluster.node.replication.read_delay import ACTIVE_CLIENT_MS, ASKED_MS, BATCH_BYTES, STEPS_MAX, ReadDelay
from tests.support.sessions import HarnessClient, ServerHarness, encode

WRITE = encode("SET", "key", "value")


class Link:
    """A replica's delay, with both ends of its connection."""

    def __init__(self, bench: ServerHarness) -> None:
        self.loop, self.delay = bench.server.event_loop, ReadDelay(bench.server)
        self.replica, self.master = socket.socketpair()
        self.replica.setblocking(False)
        self.asked_ms = 0

    def ask(self, pause_ms: int) -> None:
        """Read a request for the offset, and let time pass."""
        self.asked_ms = self.loop.now_ms
        self.delay.begins(self.replica, self.asked_ms)
        self.loop.now_ms += pause_ms

    def read(self, gap_ms: int = 1, count: int = 50) -> bool:
        """Read repeatedly; return whether a delay follows the last read."""
        for _ in range(count):
            self.loop.now_ms += gap_ms
            is_delayed = self.delay.begins(self.replica, self.asked_ms)
        return is_delayed

    def steps(self, gap_ms: int = 1) -> int:
        """Return the number of steps of the delay after many reads."""
        if not self.read(gap_ms):
            return 0
        return next(step for step in range(1, 100) if not self.delay.continues())


@pytest.fixture
def link(bench: ServerHarness) -> Iterator[Link]:
    link = Link(bench)
    with link.replica, link.master:
        yield link


@pytest.mark.parametrize(("gap_ms", "steps"), [(1, STEPS_MAX), (STEPS_MAX - 1, STEPS_MAX), (STEPS_MAX + 1, 0)])
def test_reads_wait_only_if_more_data_arrives_meanwhile(link: Link, gap_ms: int, steps: int) -> None:
    assert link.steps(gap_ms) == steps


@pytest.mark.parametrize(
    "arriving", [encode("REPLCONF", "GETACK", "*") + WRITE, b"x" * BATCH_BYTES], ids=["wait", "large batch"]
)
def test_the_delay_ends_after_the_step_in_which_urgent_data_arrives(link: Link, arriving: bytes) -> None:
    assert link.read()
    link.master.sendall(WRITE)
    assert link.delay.continues()

    link.master.sendall(arriving)

    assert not link.delay.continues()
    assert link.delay.take() == WRITE + arriving


def test_the_delay_ends_with_the_connection(link: Link) -> None:
    link.master.sendall(WRITE)
    link.master.close()

    assert link.steps() == 2
    assert link.delay.has_ended
    assert link.delay.take() == WRITE


def test_each_step_empties_the_socket_so_that_tcp_acknowledges_the_data(link: Link) -> None:
    assert link.read()
    link.master.sendall(WRITE)

    assert link.delay.continues()

    with pytest.raises(BlockingIOError):
        link.replica.recv(1)
    assert (link.delay.take(), link.delay.take()) == (WRITE, b"")


@pytest.mark.parametrize(
    ("pauses_ms", "steps"),
    [((0,), STEPS_MAX), ((ASKED_MS, 0), 0), ((ASKED_MS + 1, 0), STEPS_MAX), ((1, ASKED_MS), STEPS_MAX)],
)
def test_there_is_no_delay_while_wait_is_frequent(link: Link, pauses_ms: tuple[int, ...], steps: int) -> None:
    for pause_ms in pauses_ms:
        link.ask(pause_ms)

    assert link.steps() == steps


@pytest.mark.parametrize(
    "words", ["SUBSCRIBE c", "SSUBSCRIBE c", "MONITOR", "CLIENT TRACKING ON", "XREAD BLOCK 0 STREAMS x $"]
)
def test_a_client_that_waits_for_changes_shortens_the_delay(link: Link, client: HarnessClient, words: str) -> None:
    client.ask(*words.split())
    link.read(count=2 * ACTIVE_CLIENT_MS)

    assert link.steps() == 1


def test_a_request_shortens_the_delay_for_a_while(link: Link, client: HarnessClient) -> None:
    client.ask("PING")
    assert link.steps() == 1

    link.read(count=ACTIVE_CLIENT_MS)
    assert link.steps() == STEPS_MAX


def test_an_empty_read_ends_the_delays(link: Link) -> None:
    assert link.read()

    link.delay.note_empty_read()

    assert not link.read(count=1)
