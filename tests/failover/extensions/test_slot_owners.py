"""Tests of the owner of a slot after an atomic slot migration, as a replica of the source sees it."""

from __future__ import annotations

import pytest

from cluster.failover.extensions.slot_owners import SlotOwners
from cluster.gossip.wire.messages import MessageType
from cluster.slots.ledger import Peer
from cluster.slots.ranges import slots_to_bitmap
from tests.support.engines import TIMEOUT_MS, EngineHarness


@pytest.mark.parametrize(("epoch", "returns"), [(1, False), (3, True)])
def test_replica_accepts_its_masters_claim_to_a_slot_that_migrated_away_only_under_a_new_config_epoch(
    epoch: int, returns: bool
) -> None:
    bench = EngineHarness()
    master, target = bench.peer("a", slots=[5, 6], epoch=1), bench.peer("b", slots=[7], epoch=2)
    bench.replicate(master)
    SlotOwners(bench.engine.context).give(1 << 5, Peer(target.node_id, target.shard_id), 1)

    bench.hear(master, MessageType.PING, slots=slots_to_bitmap([5, 6]), config_epoch=epoch)

    assert bench.state.owners[5] is (master if returns else target)


def test_replica_accepts_its_masters_old_epoch_claim_to_a_slot_that_migrated_away_after_two_node_timeouts() -> None:
    bench = EngineHarness()
    master, target = bench.peer("a", slots=[5, 6], epoch=1), bench.peer("b", slots=[7], epoch=2)
    bench.replicate(master)
    SlotOwners(bench.engine.context).give(1 << 5, Peer(target.node_id, target.shard_id), 1)
    bench.ticks(2 * TIMEOUT_MS, answering=[master])

    bench.hear(master, MessageType.PING, slots=slots_to_bitmap([5, 6]), config_epoch=1)  # After CLUSTER ADDSLOTS.

    assert bench.state.owners[5] is master


def test_replica_accepts_its_masters_new_claim_to_a_migrated_slot_despite_an_older_migrations_greater_epoch() -> None:
    bench = EngineHarness()
    master, target = bench.peer("a", slots=[4, 5, 6], epoch=1), bench.peer("b", slots=[7], epoch=2)
    bench.replicate(master)
    slot_owners, peer = SlotOwners(bench.engine.context), Peer(target.node_id, target.shard_id)
    slot_owners.give(1 << 4, peer, 9)  # As in another shard, or before CLUSTER RESET HARD.
    bench.hear(target, MessageType.PING, slots=slots_to_bitmap([4, 7]))
    slot_owners.give(1 << 5, peer, 1)

    bench.hear(master, MessageType.PING, slots=slots_to_bitmap([5, 6]), config_epoch=3)

    assert bench.state.owners[5] is master


def test_slot_is_unclaimed_without_an_owner_or_if_its_owner_has_given_it_up() -> None:
    bench = EngineHarness()
    bench.peer("a", slots=[1, 2], epoch=1)
    bench.state.not_claimed = 1 << 2

    assert SlotOwners(bench.engine.context).unclaimed(0b0111) == 0b0101


@pytest.mark.parametrize(("has_answered", "is_of_my_shard"), [(False, False), (True, False), (False, True)])
def test_master_of_another_shard_is_silent_until_it_has_answered(has_answered: bool, is_of_my_shard: bool) -> None:
    bench = EngineHarness()
    master = bench.peer("a", epoch=1)
    master.answered_link_created_ms = int(has_answered)
    if is_of_my_shard:
        master.own_shard_id = bench.state.myself.shard_id

    is_silent = SlotOwners(bench.engine.context).is_any_other_master_silent()

    assert is_silent == (not has_answered and not is_of_my_shard)


@pytest.mark.parametrize(("silent_epoch", "is_silent"), [(1, False), (3, True)])
def test_only_the_latest_master_of_another_shard_can_be_silent(silent_epoch: int, is_silent: bool) -> None:
    bench = EngineHarness()
    silent, working = bench.peer("a", epoch=silent_epoch), bench.peer("b", epoch=2)
    silent.answered_link_created_ms, working.answered_link_created_ms = 0, 1
    working.own_shard_id = silent.shard_id

    assert SlotOwners(bench.engine.context).is_any_other_master_silent() == is_silent
