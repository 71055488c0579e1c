"""Orders that change the mode or the slots of a durable shard need a majority."""

from __future__ import annotations

from tests.durability.harness import ShardHarness


def test_a_weaker_mode_needs_an_acknowledgement_that_is_later_than_the_order() -> None:
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    orders = master.durability.orders
    assert orders.need_majority()
    assert not replica.durability.orders.need_majority()
    assert [orders.weakens(mode) for mode in ("no", "on-request", "yes", "other")] == [True, True, False, False]
    shard.cut_all()
    shard.run(10)
    assert shard.read(master).has_left  # The lease is not enough.
    assert not orders.is_confirmed(1, master.now_ms)
    assert not orders.are_confirmed()
    shard.ack(master, replica)
    shard.run(10)
    assert orders.are_confirmed()
    assert not orders.is_confirmed(2, master.now_ms)
    assert orders.is_confirmed(1, master.now_ms)
    assert not orders.is_confirmed(1, master.now_ms)
