"""Tests of the delay between a replica's reads of a busy stream."""

from __future__ import annotations

import pytest

from cluster.node.clients.poller import LINGER_S
from cluster.node.replication.read_delay import ASKED_MS, SHORT_DELAY_MS, UNOBSERVED_S, ReadDelay
from tests.support.sessions import HarnessClient, ServerHarness

NEVER_ASKED_MS = 0
DAY_MS = 86_400_000


def delay_after_reads(bench: ServerHarness, gap_ms: int, pauses_ms: tuple[int, ...] = ()) -> float:
    """Return the delay after half a second of reads. Before them, the master asks for the offset before each pause."""
    delay, delay_s, asked_ms = ReadDelay(bench.server), 0.0, NEVER_ASKED_MS
    for pause_ms in pauses_ms:
        asked_ms = bench.server.event_loop.now_ms
        delay.after_read(asked_ms)
        bench.server.event_loop.now_ms += pause_ms
    for _ in range(0, 500, gap_ms):
        bench.server.event_loop.now_ms += gap_ms
        delay_s = delay.after_read(asked_ms)
    return delay_s


@pytest.mark.parametrize(("gap_ms", "delay_s"), [(1, UNOBSERVED_S), (4, UNOBSERVED_S), (6, 0)])
def test_reads_wait_only_if_more_data_arrives_meanwhile(bench: ServerHarness, gap_ms: int, delay_s: float) -> None:
    assert delay_after_reads(bench, gap_ms) == delay_s


@pytest.mark.parametrize(
    ("pauses_ms", "delay_s"),
    [
        ((0,), UNOBSERVED_S),
        ((DAY_MS, 0), 0),
        ((1, ASKED_MS), LINGER_S),
        ((1, DAY_MS), LINGER_S),
    ],
)
def test_a_repeated_wait_shortens_the_delay(bench: ServerHarness, pauses_ms: tuple[int, ...], delay_s: float) -> None:
    assert delay_after_reads(bench, 1, pauses_ms) == delay_s


@pytest.mark.parametrize(
    "words", ["SUBSCRIBE c", "SSUBSCRIBE c", "MONITOR", "CLIENT TRACKING ON", "XREAD BLOCK 0 STREAMS x $"]
)
def test_a_client_that_waits_for_changes_shortens_the_delay(
    bench: ServerHarness, client: HarnessClient, words: str
) -> None:
    client.ask(*words.split())

    assert delay_after_reads(bench, 1) == LINGER_S


def test_a_batch_that_fills_a_read_shortens_the_delay_for_a_while(bench: ServerHarness) -> None:
    delay = ReadDelay(bench.server)
    delay.note_full_read()
    assert [delay.after_read(NEVER_ASKED_MS) for _ in range(20)][-1] == LINGER_S
    bench.server.event_loop.now_ms += SHORT_DELAY_MS + 1
    assert delay.after_read(NEVER_ASKED_MS) == UNOBSERVED_S


def test_a_request_shortens_the_delay_and_an_empty_read_ends_it(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask("PING")
    delay = ReadDelay(bench.server)
    assert [delay.after_read(NEVER_ASKED_MS) for _ in range(20)][-1] == LINGER_S
    delay.note_empty_read()
    assert delay.after_read(NEVER_ASKED_MS) == 0
