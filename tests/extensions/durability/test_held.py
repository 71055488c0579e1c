"""The queues of held replies and messages."""

from __future__ import annotations

import pytest

from cluster.extensions.durability.held import HeldMessages, HeldQueue, Publication
from cluster.extensions.durability.records import MessageKind
from tests.extensions.durability.harness import TIMEOUT_MS, ShardHarness

pytestmark = pytest.mark.ci

FIRST, SECOND = Publication(b"c", b"1", False), Publication(b"c", b"2", False)


def with_queue() -> tuple[ShardHarness, HeldQueue[str]]:
    """Return a shard whose master has a write that is not committed, and a queue in which "a" waits for that write."""
    shard = ShardHarness()
    master = shard.nodes[0]
    queue: HeldQueue[str] = HeldQueue(master.durability.commits)
    shard.cut_all()
    assert queue.is_safe(master.now_ms)
    shard.write(master, 1)
    assert not queue.is_safe(master.now_ms)
    queue.hold(["a"], master.now_ms)
    return shard, queue


def test_items_leave_in_order_and_each_with_its_own_marker() -> None:
    shard, queue = with_queue()
    master, replica, _ = shard.nodes
    first = master.shard.position
    queue.enqueue("b")
    shard.run(10)
    shard.write(master, 2)
    queue.hold(["c", "d"], master.now_ms)
    assert queue.release(master.now_ms) == ([], [])
    shard.ack(master, replica, first)
    assert queue.release(master.now_ms) == (["a", "b"], [])
    shard.ack(master, replica)
    assert queue.release(master.now_ms) == (["c", "d"], [])
    assert queue.is_empty()


def test_items_are_dropped_after_the_node_timeout_and_in_a_new_term() -> None:
    shard, queue = with_queue()
    master, replica, _ = shard.nodes
    queue.enqueue("b")
    assert queue.release(master.now_ms + TIMEOUT_MS) == ([], [])
    assert queue.release(master.now_ms + TIMEOUT_MS + 1) == (["b"], ["a"])
    queue.hold(["c"], master.now_ms)
    shard.hear(master, replica, MessageKind.OUTDATED, term=master.shard.term + 1)
    assert queue.release(master.now_ms) == ([], ["c"])


def test_the_end_of_the_shard_drops_only_what_needs_a_majority() -> None:
    shard, queue = with_queue()
    queue.enqueue("b")
    assert queue.end() == (["b"], ["a"])
    assert queue.is_empty()
    master = shard.nodes[0]
    messages = HeldMessages(master.durability.commits)
    assert not messages.take(SECOND, needs_majority=False)
    assert messages.take(FIRST, needs_majority=True)
    assert messages.take(SECOND, needs_majority=False)
    assert messages.end(master.now_ms) == [SECOND]


def test_a_message_of_a_busy_script_waits_for_the_later_writes_of_that_script() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    shard.cut_all()
    messages = HeldMessages(master.durability.commits)
    messages.take(FIRST, needs_majority=True)
    assert messages.release(master.now_ms, is_in_unit=True) == []
    shard.write(master, 1)
    assert messages.release(master.now_ms, is_in_unit=False) == []
    shard.ack(master, replica)
    assert messages.release(master.now_ms, is_in_unit=False) == [FIRST]
