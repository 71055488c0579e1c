"""How long a master delays a log marker (extensions/durability/group_commit.py)."""

from __future__ import annotations

import pytest

from cluster.extensions.durability.group_commit import (
    ACK_WAIT_MS_MAX,
    BATCH_MS,
    DELAY_MS_MAX,
    SLOW_SYNC_MS,
    GroupCommit,
)


def committed_after(sync_ms: int, answer_ms: int = 0) -> GroupCommit:
    """Return the state after a marker of time 0, which a majority has acknowledged ``answer_ms`` after the sync."""
    group = GroupCommit()
    group.note_sync(0, sync_ms)
    group.note_commit(sync_ms + answer_ms)
    group.note_answer(0, sync_ms + answer_ms)
    return group


@pytest.mark.parametrize(("sync_ms", "goes_first"), [(SLOW_SYNC_MS - 1, False), (SLOW_SYNC_MS, True)])
def test_replies_precede_the_next_sync_only_on_a_slow_disk(sync_ms: int, goes_first: bool) -> None:
    assert committed_after(sync_ms).expects_clients(sync_ms) == goes_first


@pytest.mark.parametrize(("sync_ms", "delay_ms"), [(3, 0), (20, 5), (1000, DELAY_MS_MAX)])
def test_client_that_does_not_return_delays_a_marker_by_a_fraction_of_a_sync(sync_ms: int, delay_ms: int) -> None:
    group = committed_after(sync_ms)
    group.note_replies({7})
    assert sum(group.expects_clients(sync_ms + waited_ms) for waited_ms in range(100)) == delay_ms


def test_delay_ends_with_the_return_of_the_last_client() -> None:
    group = committed_after(20)
    group.note_replies({7})
    group.expected.discard(7)
    assert not group.expects_clients(20)


@pytest.mark.parametrize(("sync_ms", "patience_ms"), [(0, BATCH_MS), (20, BATCH_MS + 25)])
def test_replicas_are_near_if_they_answer_within_about_one_more_sync(sync_ms: int, patience_ms: int) -> None:
    near, far = committed_after(sync_ms, patience_ms), committed_after(sync_ms, patience_ms + 1)
    for group in near, far:
        group.note_sync(100, 100 + sync_ms)
    assert near.expects_ack(100, 100 + sync_ms + patience_ms)
    assert not near.expects_ack(100, 100 + sync_ms + patience_ms + 1)
    assert not far.expects_ack(100, 100 + sync_ms)


def test_lost_acknowledgement_after_a_stalled_sync_delays_the_next_marker_only_briefly() -> None:
    group = committed_after(1)
    group.note_sync(100, 30_000)
    assert group.expects_ack(100, 30_000 + ACK_WAIT_MS_MAX)
    assert not group.expects_ack(100, 30_000 + ACK_WAIT_MS_MAX + 1)
