"""The order in which held replies and messages leave. test_held.py has them in simulated shards."""

from __future__ import annotations

from types import SimpleNamespace

from cluster.extensions.durability.commits import DROP, SEND, WAIT
from cluster.extensions.durability.held import HeldMessages, HeldQueue


def commits(verdicts: dict[int, int]) -> SimpleNamespace:
    """Return commits whose tickets are their times. Those without a verdict wait."""
    return SimpleNamespace(ticket=lambda now_ms: now_ms, verdict=lambda ticket, _now_ms: verdicts.get(ticket, WAIT))


def test_held_items_leave_up_to_the_first_that_waits_and_the_end_drops_those_with_a_ticket() -> None:
    queue = HeldQueue(commits({1: SEND, 2: DROP, 4: SEND}))
    for ticket, item in enumerate("abcd", 1):
        queue.hold([item], ticket)
        queue.enqueue(item.upper())

    assert [queue.is_safe(now_ms) for now_ms in (1, 2, 3)] == [True, False, False]
    assert queue.release(9) == (["a", "A", "B"], ["b"]) and not queue.is_empty()
    assert queue.end() == (["C", "D"], ["c", "d"]) and queue.is_empty()


def test_message_without_a_write_is_held_only_behind_others_and_survives_the_end_of_the_shard() -> None:
    verdicts = {1: SEND}
    messages = HeldMessages(commits(verdicts))
    assert not messages.take("alone", needs_majority=False)
    assert messages.take("a", needs_majority=True) and messages.take("b", needs_majority=False)
    assert messages.release(1, is_in_unit=True) == messages.release(2, is_in_unit=False) == []
    assert messages.take("c", needs_majority=False)

    verdicts[2] = SEND
    assert messages.release(3, is_in_unit=False) == ["a", "b", "c"] and messages.is_empty()

    messages.take("d", needs_majority=True)
    messages.take("e", needs_majority=False)
    assert messages.end(4) == ["e"] and messages.is_empty()
