"""The owner of a slot when claims differ. Cluster spec, "Hash slots configuration propagation", "UPDATE messages"."""

from __future__ import annotations

import pytest

from cluster.gossip.effects import DeleteKeysInSlots, DropShardChannels, SaveConfig, Send, StartReplication
from cluster.gossip.extensions import persistence_levels
from cluster.gossip.nodes import Node, NodeFlags
from cluster.gossip.ownership.my_role import REMEMBER_SHARD_MS
from cluster.gossip.wire.messages import Gossip, MessageType, Update
from cluster.slots.ranges import bitmap_to_slots, slots_to_bitmap
from tests.support.engines import TIMEOUT_MS, EngineHarness, logged, node_id, of_kind, receivers, sent, stranger, third


def owners(bench: EngineHarness, *slots: int) -> list[Node | None]:
    return [bench.state.owners[slot] for slot in slots]


def given_moved_slot(**settings: int) -> tuple[EngineHarness, Node]:
    """Return a master with slots 1 and 5 under epoch 4, and the node "a" from which slot 5 has just come."""
    bench = EngineHarness(slots=[1], epoch=4, **settings)
    source = bench.peer("a", slots=[5, 6], epoch=2)
    operations = bench.engine.operations
    bench.do(operations.set_slot_importing(5, source.node_id, bench.now_ms))
    bench.data.slots_with_keys = {5}
    bench.do(operations.set_slot_node(5, bench.myself.node_id, bench.now_ms))
    assert bench.myself.config_epoch == 4
    return bench, source


# -- rule 1 and 2 -----------------------------------------------------------------------------------


def test_unassigned_slot_goes_to_the_node_that_claims_it() -> None:
    bench = EngineHarness()
    a = bench.peer("a", epoch=1)
    version = bench.state.routing_version

    effects = bench.hear(a, MessageType.PING, slots=[5, 6])

    assert owners(bench, 4, 5, 6, 7) == [None, a, a, None]
    assert SaveConfig(fsync=True) not in effects, "they will say it again"
    assert bench.state.routing_version > version


def test_slot_move_between_other_masters_under_a_known_epoch_is_saved_on_the_next_tick() -> None:
    bench = EngineHarness(slots=[1], epoch=7)
    a, b = bench.peer("a", slots=[5, 6, 7], epoch=1), bench.peer("b", epoch=2)
    bench.tick()

    effects = [effect for slots in ([5], [5, 6]) for effect in bench.hear(b, MessageType.PONG, slots=slots)]
    assert owners(bench, 5, 6, 7) == [b, b, a]
    assert of_kind(effects, SaveConfig) == []
    assert of_kind(bench.tick(), SaveConfig) == [SaveConfig(fsync=False)]
    assert of_kind(bench.tick(), SaveConfig) == []


def test_loss_of_an_own_slot_is_saved_to_nodes_conf_without_waiting_for_a_tick() -> None:
    bench = EngineHarness(slots=[1, 2], epoch=1)
    b = bench.peer("b", epoch=2)
    bench.tick()

    assert of_kind(bench.hear(b, MessageType.PONG, slots=[1]), SaveConfig) == [SaveConfig(fsync=False)]


def test_replica_saves_nodes_conf_at_once_when_its_master_gets_its_first_slots() -> None:
    bench = EngineHarness()
    master = bench.peer("a", epoch=1)
    bench.state.turn_into_replica(bench.myself)
    bench.state.set_replica_of(bench.myself, master)
    bench.tick()

    assert of_kind(bench.hear(master, MessageType.PONG, slots=[5]), SaveConfig) == [SaveConfig(fsync=False)]
    assert of_kind(bench.hear(master, MessageType.PONG, slots=[5, 6]), SaveConfig) == []


@pytest.mark.parametrize("is_mine", [True, False])
def test_master_fsyncs_nodes_conf_for_a_new_replica_only_if_it_is_its_own(is_mine: bool) -> None:
    bench = EngineHarness(slots=[1], epoch=1)
    other, newcomer = bench.peer("a", slots=[5], epoch=2), bench.peer("b")
    master = bench.myself if is_mine else other
    bench.tick()

    effects = bench.hear(newcomer, MessageType.PONG, master_id=master.node_id)

    assert newcomer.master is master
    assert of_kind(effects, SaveConfig) == [SaveConfig(fsync=is_mine)]


def test_slot_claim_under_a_new_config_epoch_is_fsynced_to_nodes_conf_at_once() -> None:
    bench = EngineHarness(slots=[1, 2], epoch=1)
    a, b = bench.peer("a", slots=[5], epoch=2), bench.peer("b", epoch=3)
    bench.tick()

    assert of_kind(bench.hear(b, MessageType.PONG, slots=[5], config_epoch=4), SaveConfig) == [SaveConfig(fsync=True)]
    assert owners(bench, 5) == [b]
    assert not a.slot_count


def test_importing_slot_gets_the_promoted_replica_of_its_source_as_owner_and_source() -> None:
    """Redis ignores the successor, has no working owner for the slot, and answers CLUSTERDOWN for all slots."""
    bench = EngineHarness(slots=[1], epoch=3)
    a = bench.peer("a", slots=[5, 6], epoch=1)
    replica = bench.peer("r", of=a)
    bench.do(bench.engine.operations.set_slot_importing(5, a.node_id, bench.now_ms))

    bench.hear(replica, MessageType.PONG, master_id=None, config_epoch=4, slots=[5, 6])

    assert owners(bench, 5, 6) == [replica, replica]
    assert bench.state.importing == {5: replica}


def test_claim_with_an_older_config_epoch_does_not_change_an_importing_slot() -> None:
    bench = EngineHarness()
    a, b = bench.peer("a", slots=[5], epoch=2), bench.peer("b", epoch=1)
    bench.do(bench.engine.operations.set_slot_importing(5, a.node_id, bench.now_ms))

    bench.hear(b, MessageType.PING, slots=[5])

    assert owners(bench, 5) == [a]
    assert bench.state.importing == {5: a}


def test_slot_that_its_owner_stops_claiming_stays_assigned_until_any_other_master_claims_it() -> None:
    bench = EngineHarness(slots=[1], epoch=9)
    a, b = bench.peer("a", slots=[5, 6], epoch=3), bench.peer("b", epoch=2)

    bench.hear(a, MessageType.PING, slots=[6])
    assert owners(bench, 5) == [a]
    assert bench.state.not_claimed >> 5 & 1

    bench.hear(b, MessageType.PING, slots=[5])
    assert owners(bench, 5) == [b]
    assert not bench.state.not_claimed >> 5 & 1


def test_stale_ping_that_lacks_a_slot_does_not_let_a_master_with_an_older_epoch_take_it() -> None:
    """In Redis 7.0.15 the slot stays unclaimed, and the first master that claims it gets it, with any epoch."""
    bench = EngineHarness(slots=[1], epoch=9)
    a, b = bench.peer("a", slots=[5, 6], epoch=3), bench.peer("b", epoch=2)

    bench.hear(a, MessageType.PING, slots=[6], config_epoch=2)  # From before it got slot 5.
    assert not bench.state.not_claimed >> 5 & 1
    bench.hear(a, MessageType.PING, slots=[6])
    bench.hear(a, MessageType.PING)  # The table is right, and says so again.
    bench.hear(b, MessageType.PING, slots=[5])

    assert owners(bench, 5) == [a]


def test_claim_with_a_smaller_epoch_on_the_same_link_frees_no_slot_for_another_master() -> None:
    """The link has carried the greater epoch, so the message is not dropped as overtaken."""
    bench = EngineHarness(slots=[1], epoch=9)
    a, b = bench.peer("a", slots=[5, 6], epoch=3), bench.peer("b", epoch=1)
    bench.hear(a, MessageType.PING)

    bench.hear(a, MessageType.PING, slots=[6], config_epoch=2)
    bench.hear(b, MessageType.PING, slots=[5])

    assert owners(bench, 5) == [a]


def test_change_to_replica_with_a_smaller_config_epoch_is_accepted_after_the_old_link_has_closed() -> None:
    """Its own greater epoch came over a link that has broken since. So its messages look overtaken on both links."""
    bench = EngineHarness(slots=[1], epoch=3)
    a = bench.peer("a", epoch=2)
    bench.hear(a, MessageType.PING, config_epoch=9, current_epoch=9)
    assert a.inbound_link is not None
    bench.do(bench.engine.link_closed(a.inbound_link, bench.now_ms))
    as_replica = {"master_id": bench.myself.node_id, "config_epoch": 3, "flags": NodeFlags.SLAVE}

    bench.hear(a, MessageType.PING, **as_replica)
    bench.ticks(200, answering=[a])
    bench.answer(a, **as_replica)

    assert a.master is bench.myself


def test_change_to_replica_with_a_smaller_config_epoch_is_verified_by_an_immediate_ping() -> None:
    """In a large cluster, the next PING on that link can be minutes away. Until then the replica gets no vote."""
    bench = EngineHarness(slots=[1], epoch=3)
    a = bench.peer("a", epoch=2)
    bench.answer(a, config_epoch=9, current_epoch=9)
    as_replica = {"master_id": bench.myself.node_id, "config_epoch": 3, "flags": NodeFlags.SLAVE}

    assert receivers(bench.hear(a, MessageType.PONG, **as_replica), MessageType.PING) == {a}
    bench.answer(a, **as_replica)

    assert a.master is bench.myself
    assert receivers(bench.hear(a, MessageType.PONG, **as_replica), MessageType.PING) == set()


def test_replicas_change_of_master_in_a_possibly_stale_message_is_verified_by_an_immediate_ping() -> None:
    """Otherwise, if its new master fails before the next PING, it gets no vote and the other replicas misrank it."""
    bench = EngineHarness(slots=[1], epoch=3)
    a, b = bench.peer("a", epoch=2), bench.peer("b", epoch=4, slots=[2])
    bench.answer(a, config_epoch=9, current_epoch=9)
    bench.answer(a, master_id=bench.myself.node_id, config_epoch=3, flags=NodeFlags.SLAVE)
    moved = {"master_id": b.node_id, "config_epoch": 4, "flags": NodeFlags.SLAVE}

    # No answer can settle an unknown master, so two such replicas would ping each other without a pause.
    assert receivers(bench.hear(a, MessageType.PING, **moved | {"master_id": "f" * 40}), MessageType.PING) == set()
    assert receivers(bench.hear(a, MessageType.PONG, **moved), MessageType.PING) == {a}
    bench.answer(a, **moved)

    assert a.master is b
    assert receivers(bench.hear(a, MessageType.PONG, **moved), MessageType.PING) == set()


# -- what it means for me ---------------------------------------------------------------------------


def test_master_that_loses_its_last_slot_becomes_a_replica_of_the_new_owner() -> None:
    """Cluster spec, "How nodes rejoin the cluster after a failover"."""
    bench = EngineHarness(slots=third(0), epoch=1)
    a = bench.peer("a", epoch=2)
    bench.data.slots_with_keys = {1, 2}

    effects = bench.hear(a, MessageType.PING, slots=third(0), config_epoch=5, current_epoch=5)

    assert bench.myself.is_replica and bench.myself.master is a
    assert of_kind(effects, StartReplication) == [StartReplication(a.ip, a.port)]
    assert of_kind(effects, DeleteKeysInSlots) == [], "the full sync replaces them"
    assert of_kind(effects, SaveConfig) == [SaveConfig(fsync=True)]
    assert f"Configuration change detected. Reconfiguring myself as a replica of {a.node_id}" in logged(effects)
    assert receivers(effects, MessageType.PONG) >= {a}, "a CLUSTER FAILOVER may follow at once"


@pytest.mark.parametrize("is_successor", [True, False])
def test_demoted_master_sends_redis_nodes_an_update_about_its_successor_before_its_new_role(is_successor: bool) -> None:
    bench = EngineHarness(slots=third(0), epoch=1)
    winner = bench.peer("a", of=bench.myself if is_successor else None)
    redis = bench.peer("b", slots=third(1), epoch=2)
    bench.peer("c", slots=third(2), epoch=3)
    winner.persistence_level = redis.persistence_level = persistence_levels.UNKNOWN
    claim = {"master_id": None, "flags": NodeFlags.MASTER, "slots": third(0), "config_epoch": 5, "current_epoch": 5}

    effects = bench.hear(winner, MessageType.PONG, **claim)

    to_redis = [send.message for send in of_kind(effects, Send) if redis.link in send.links]
    news = [Update(winner.node_id, 5, slots_to_bitmap(third(0)))] if is_successor else []
    assert [message.body for message in to_redis[:-1]] == news
    assert all(message.header.config_epoch == 1 for message in to_redis[:-1]), "or Redis 7.0 moves no slot"
    assert to_redis[-1].header.master_id == winner.node_id
    assert receivers(effects, MessageType.UPDATE) <= {redis}


def test_master_that_becomes_a_replica_clears_migrating_and_importing_slots_and_shard_channels() -> None:
    bench = EngineHarness(slots=[1, 2], epoch=1)
    a, b = bench.peer("a", epoch=2), bench.peer("b", slots=[7], epoch=3)
    bench.do(bench.engine.operations.set_slot_migrating(1, b.node_id, bench.now_ms))
    bench.do(bench.engine.operations.set_slot_importing(7, b.node_id, bench.now_ms))

    effects = bench.hear(a, MessageType.PING, slots=[1, 2], config_epoch=5, current_epoch=5)

    assert (bench.state.importing, bench.state.migrating) == ({}, {})
    assert of_kind(effects, DropShardChannels) == [DropShardChannels((1, 2))]


def test_master_that_loses_some_slots_deletes_their_keys() -> None:
    bench = EngineHarness(slots=[1, 2, 3], epoch=1)
    a = bench.peer("a", epoch=2)
    bench.data.slots_with_keys = {1, 3}

    effects = bench.hear(a, MessageType.PING, slots=[1, 2])

    assert bench.myself.is_master and bench.myself.slot_count == 1
    assert of_kind(effects, DeleteKeysInSlots) == [DeleteKeysInSlots((1,))]
    assert of_kind(effects, DropShardChannels) == [DropShardChannels((1, 2))]


def test_just_imported_slot_is_kept_by_an_epoch_bump_against_a_stale_claim_of_the_source() -> None:
    """The former owner took epoch 7 before the move, and this node did not know that. Redis 7.0.15 loses the keys."""
    bench, source = given_moved_slot()

    effects = bench.hear(source, MessageType.PONG, slots=[1, 5, 6], config_epoch=7)

    assert owners(bench, 1, 5, 6) == [source, bench.myself, source]
    assert bench.myself.config_epoch == 8
    assert of_kind(effects, DeleteKeysInSlots) == []
    assert of_kind(effects, SaveConfig) == [SaveConfig(fsync=True)]
    assert source in receivers(effects, MessageType.PONG)


def test_just_imported_slot_is_kept_by_an_epoch_bump_against_a_stale_update_message() -> None:
    bench, source = given_moved_slot()
    other = bench.peer("o", slots=[9], epoch=3)

    bench.hear(other, MessageType.UPDATE, Update(source.node_id, 7, slots_to_bitmap([5, 6])))

    assert owners(bench, 5) == [bench.myself]
    assert bench.myself.config_epoch == 8


def test_just_imported_slot_is_kept_by_an_epoch_bump_against_a_stale_claim_of_an_earlier_owner() -> None:
    """The slot was moved on from that owner to the next one, and then here, before the first message arrived."""
    bench, _ = given_moved_slot()
    earlier = bench.peer("o", slots=[9], epoch=3)

    bench.hear(earlier, MessageType.PONG, slots=[5, 9], config_epoch=7)

    assert owners(bench, 5) == [bench.myself]
    assert bench.myself.config_epoch == 8


def test_just_imported_slot_is_kept_against_a_stale_claim_despite_a_leftover_migrating_state() -> None:
    """The mark is from an earlier move, whose target is a replica of the claimant now."""
    bench = EngineHarness(slots=[1, 5], epoch=1)
    source, target = bench.peer("a", slots=[6], epoch=2), bench.peer("t")
    operations = bench.engine.operations
    bench.do(operations.set_slot_migrating(5, target.node_id, bench.now_ms))
    bench.hear(source, MessageType.PONG, slots=[5, 6])
    bench.hear(target, MessageType.PONG, slots=[5, 6], master_id=source.node_id)
    bench.do(operations.set_slot_importing(5, source.node_id, bench.now_ms))
    bench.data.slots_with_keys = {5}
    bench.do(operations.set_slot_node(5, bench.myself.node_id, bench.now_ms))

    bench.hear(source, MessageType.PONG, slots=[5, 6, 7], config_epoch=7)

    assert owners(bench, 5, 7) == [bench.myself, source]
    assert bench.myself.config_epoch == 8


def test_just_imported_slot_is_kept_against_a_greater_epoch_only_once_and_within_a_node_timeout() -> None:
    """Otherwise two nodes could take the slot from each other for ever, or a replica could not replace this node."""
    bench, source = given_moved_slot()
    bench.hear(source, MessageType.PONG, slots=[5, 6], config_epoch=7)
    bench.hear(source, MessageType.PONG, slots=[5, 6], config_epoch=9)
    assert owners(bench, 5) == [source]

    bench, source = given_moved_slot()
    bench.now_ms += TIMEOUT_MS
    bench.hear(source, MessageType.PONG, slots=[5, 6], config_epoch=7)
    assert owners(bench, 5) == [source]


def test_just_imported_slot_is_given_up_to_its_next_migration_target_or_a_promoted_replica() -> None:
    """That is a node to which the slot is being moved, or an elected replica of this node or of the former owner."""
    bench, source = given_moved_slot()
    bench.do(bench.engine.operations.set_slot_migrating(5, source.node_id, bench.now_ms))
    bench.hear(source, MessageType.PONG, slots=[5, 6], config_epoch=7)
    assert owners(bench, 5) == [source]

    bench, source = given_moved_slot()
    bench.hear(source, MessageType.PONG, slots=[1, 5], master_id=bench.myself.node_id)
    bench.hear(source, MessageType.PONG, slots=[1, 5], master_id=None, config_epoch=7)
    assert owners(bench, 1, 5) == [source, source]
    assert bench.myself.master is source

    bench, source = given_moved_slot()
    replica = bench.peer("r", of=source)
    bench.hear(replica, MessageType.PONG, slots=[5, 6], master_id=None, config_epoch=7)
    assert owners(bench, 1, 5, 6) == [bench.myself, replica, replica]


def test_just_imported_slot_is_given_up_to_a_new_master_of_the_same_shard_that_has_other_slots_too() -> None:
    bench, _ = given_moved_slot()
    successor = bench.peer("r")  # Its promotion was heard before the slot came.
    successor.own_shard_id = bench.myself.shard_id

    bench.hear(successor, MessageType.PONG, slots=[1, 5, 9], master_id=None, config_epoch=7)

    assert owners(bench, 1, 5) == [successor, successor]
    assert bench.myself.master is successor


def test_demoted_master_follows_the_node_with_its_slots_and_not_another_master_with_its_shard_id() -> None:
    bench = EngineHarness(slots=[1, 2], epoch=1)
    successor, departed = bench.peer("a", epoch=2), bench.peer("b", slots=[9], epoch=3)
    successor.own_shard_id = departed.own_shard_id = bench.myself.shard_id

    bench.hear(successor, MessageType.PING, slots=[1, 2])

    assert bench.myself.master is successor


@pytest.mark.parametrize("may_migrate", [True, False])
@pytest.mark.parametrize(
    "claims",
    [
        pytest.param([("a", [1, 2, 3, 7])], id="gained a slot"),
        pytest.param([("c", [3, 8]), ("a", [1, 2])], id="lost a slot, successor last"),
        pytest.param([("a", [1, 2]), ("c", [3, 8])], id="lost a slot, successor first"),
        pytest.param([("b", [3, 9]), ("a", [1, 2])], id="lost a slot to the departed node"),
        pytest.param([("b", [2, 3, 9]), ("a", [1, 7])], id="lost most slots to the departed node"),
    ],
)
def test_demoted_master_follows_its_successor_and_not_an_ex_member_after_the_shards_slots_changed(
    claims: list[tuple[str, list[int]]], may_migrate: bool
) -> None:
    bench = EngineHarness(slots=[1, 2, 3], epoch=1, cluster_allow_replica_migration=may_migrate)
    successor, departed = bench.peer("a", epoch=3), bench.peer("b", slots=[9], epoch=4)
    successor.own_shard_id = departed.own_shard_id = bench.myself.shard_id
    peers = {"a": successor, "b": departed, "c": bench.peer("c", slots=[7, 8], epoch=2)}

    for letter, slots in claims:
        bench.hear(peers[letter], MessageType.PING, slots=slots)

    assert bench.myself.master is successor


def test_demoted_master_follows_the_shard_member_with_most_of_its_slots_not_the_taker_of_the_last() -> None:
    bench = EngineHarness(slots=[1, 2, 3, 4], epoch=1)
    successor, departed = bench.peer("a", epoch=3), bench.peer("b", slots=[9], epoch=4)
    successor.own_shard_id = departed.own_shard_id = bench.myself.shard_id

    bench.hear(successor, MessageType.PING, slots=[1, 2])
    bench.hear(departed, MessageType.PING, slots=[3, 9])
    bench.hear(bench.peer("c", slots=[8], epoch=2), MessageType.PING, slots=[4, 8])

    assert bench.myself.master is successor


def test_demoted_master_follows_the_node_with_its_slots_even_if_only_another_has_its_shard_id() -> None:
    bench = EngineHarness(slots=[1, 2], epoch=1)
    successor, departed = bench.peer("a", epoch=3), bench.peer("b", slots=[9], epoch=2)
    departed.own_shard_id = bench.myself.shard_id

    bench.hear(successor, MessageType.PING, slots=[1, 2])

    assert bench.myself.master is successor


@pytest.mark.parametrize("held", [[], [1]])
def test_slots_of_a_master_that_starts_replicating_another_pass_to_that_one_in_the_view_of_its_replica(
    held: list[int],
) -> None:
    bench = EngineHarness()
    master, replaced = bench.peer("a", slots=held, epoch=3), bench.peer("b", slots=[9], epoch=2)
    bench.replicate(master)

    bench.hear(replaced, MessageType.PING, master_id=master.node_id, slots=[*held, 9], config_epoch=3)

    assert owners(bench, 9) == [master]


def test_replica_follows_its_promoted_sibling_after_its_old_master_took_over_another_shard() -> None:
    bench = EngineHarness()
    departed, replaced = bench.peer("a", slots=[1, 2], epoch=1), bench.peer("b", slots=[9], epoch=2)
    successor = bench.peer("c", of=departed)
    bench.replicate(departed)

    bench.hear(replaced, MessageType.PING, master_id=departed.node_id, slots=[9], config_epoch=4, current_epoch=4)
    bench.hear(successor, MessageType.PING, master_id=None, slots=[1, 2], config_epoch=3, current_epoch=4)

    assert bench.myself.master is successor


@pytest.mark.parametrize(("others", "follows"), [([], True), ([9], False)])
def test_master_without_allow_replica_migration_follows_only_a_node_that_has_exactly_its_slots(
    others: list[int], follows: bool
) -> None:
    bench = EngineHarness(slots=[1, 2], epoch=1, cluster_allow_replica_migration=False)
    a = bench.peer("a", slots=others, epoch=2)

    bench.hear(a, MessageType.PING, slots=[1, 2, *others])

    assert bench.myself.is_replica is follows


@pytest.mark.parametrize("is_reported", [False, True], ids=["claim", "update"])
@pytest.mark.parametrize("is_of_my_shard", [False, True])
def test_replica_without_allow_replica_migration_follows_the_new_slot_owner_only_in_the_same_shard(
    is_of_my_shard: bool, is_reported: bool
) -> None:
    bench = EngineHarness(cluster_allow_replica_migration=False)
    master, claimant = bench.peer("a", slots=[1, 2], epoch=1), bench.peer("b", epoch=2)
    bench.replicate(master)
    claim = {"slots": [1, 2], "config_epoch": 5, "flags": claimant.flags | NodeFlags.EXTENSIONS_SUPPORTED}

    if is_reported:
        bench.hear(bench.peer("c"), MessageType.UPDATE, Update(claimant.node_id, 5, slots_to_bitmap([1, 2])))
    else:
        bench.hear(claimant, MessageType.PONG, **claim)
    assert owners(bench, 1, 2) == [claimant, claimant]
    assert bench.myself.master is master

    shard_id = master.shard_id if is_of_my_shard else claimant.shard_id
    bench.hear(claimant, MessageType.PONG, Gossip(shard_id=shard_id), **claim)
    assert bench.myself.master is (claimant if is_of_my_shard else master)


def test_replica_follows_the_sibling_that_takes_over_its_masters_slots() -> None:
    bench = EngineHarness()
    old = bench.peer("a", slots=[1, 2], epoch=1)
    new = bench.peer("b", of=old)
    bench.replicate(old)

    effects = bench.hear(new, MessageType.PING, master_id=None, slots=[1, 2], config_epoch=5, current_epoch=5)

    assert new.is_master and bench.myself.master is new
    assert of_kind(effects, StartReplication) == [StartReplication(new.ip, new.port)]
    assert bench.data.master_address is not None


def test_sub_replica_becomes_a_replica_of_its_masters_master() -> None:
    bench = EngineHarness()
    grandmaster = bench.peer("g", slots=[1], epoch=3)
    master = bench.peer("a", slots=[2], epoch=1)
    bench.replicate(master)

    effects = bench.hear(master, MessageType.PING, master_id=grandmaster.node_id, slots=[1], config_epoch=3)

    assert bench.myself.master is master.master is grandmaster
    expected = f"I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {grandmaster.node_id}"
    assert expected in logged(effects)


def test_sub_replica_follows_its_masters_master_only_when_its_shard_is_not_durable() -> None:
    bench = EngineHarness()
    grandmaster = bench.peer("g", slots=[1], epoch=3)
    master = bench.peer("a", slots=[2], epoch=1)
    bench.replicate(master)

    for members, expected in (((master.node_id,), master), ((), grandmaster)):
        bench.state.durable_members = members
        bench.hear(master, MessageType.PING, master_id=grandmaster.node_id, slots=[1], config_epoch=3)
        assert bench.myself.master is expected


def test_replica_does_not_change_its_master_in_a_cycle_of_replicas() -> None:
    bench = EngineHarness()
    one = bench.peer("a")
    other = bench.peer("b", of=one)
    bench.replicate(one)
    bench.hear(one, MessageType.PING, master_id=other.node_id)

    effects = bench.hear(other, MessageType.PING, master_id=one.node_id)

    assert not of_kind(effects, StartReplication)


def test_replica_keeps_its_master_if_the_two_replicate_each_other() -> None:
    bench = EngineHarness(slots=[1], epoch=1)
    a = bench.peer("a", slots=[2], epoch=2)
    bench.state.unassign_slot(1)
    bench.replicate(a)

    bench.hear(a, MessageType.PING, master_id=bench.myself.node_id, slots=[], config_epoch=2)
    bench.hear(bench.peer("b", epoch=3), MessageType.PING, slots=[5])

    assert bench.myself.master is a and a.master is bench.myself


# -- UPDATE -----------------------------------------------------------------------------------------


def test_update_is_sent_to_a_master_that_claims_a_slot_with_a_stale_config_epoch() -> None:
    bench = EngineHarness(slots=[1], epoch=9)
    a, b = bench.peer("a", slots=[7], epoch=1), bench.peer("b", slots=[5, 6], epoch=4)

    effects = bench.hear(a, MessageType.PING, slots=[5, 7])

    (update,) = [message.body for message in sent(effects, MessageType.UPDATE)]
    assert isinstance(update, Update)
    assert (update.node_id, update.config_epoch, bitmap_to_slots(update.slots)) == (b.node_id, 4, [5, 6])
    assert receivers(effects, MessageType.UPDATE) == {a}
    text = f"Node {a.node_id} has old slots configuration, sending an UPDATE message about {b.node_id}"
    assert text in logged(effects)
    assert owners(bench, 5) == [b]


def test_update_is_sent_to_a_replica_that_advertises_a_slot_with_a_stale_config_epoch() -> None:
    bench = EngineHarness(slots=[1], epoch=9)
    a, b = bench.peer("a", epoch=1), bench.peer("b", slots=[5], epoch=4)
    replica = bench.peer("r", of=a)

    effects = bench.hear(replica, MessageType.PING, slots=[5], config_epoch=1)

    assert receivers(effects, MessageType.UPDATE) == {replica}
    assert b.slot_count == 1


def test_update_lists_only_the_slots_that_the_owner_still_claims() -> None:
    bench = EngineHarness(slots=[1], epoch=9)
    a, b = bench.peer("a", slots=[7], epoch=1), bench.peer("b", slots=[5, 6], epoch=4)
    bench.hear(b, MessageType.PING, slots=[6])

    (message,) = sent(bench.hear(a, MessageType.PING, slots=[6, 7]), MessageType.UPDATE)

    assert isinstance(message.body, Update)
    assert bitmap_to_slots(message.body.slots) == [6]


def test_update_with_a_greater_config_epoch_reassigns_the_slots_and_demotes_their_old_owner() -> None:
    bench = EngineHarness(slots=[5], epoch=1)
    a = bench.peer("a", slots=[1], epoch=2)
    b = bench.peer("b", of=a)

    effects = bench.hear(a, MessageType.UPDATE, Update(b.node_id, 7, slots_to_bitmap([5])))

    assert b.is_master and b.config_epoch == 7
    assert owners(bench, 5) == [b]
    assert bench.myself.master is b
    assert of_kind(effects, SaveConfig) == [SaveConfig(fsync=True)]


@pytest.mark.parametrize("epoch", [0, 3])
def test_update_without_a_greater_config_epoch_is_ignored(epoch: int) -> None:
    bench = EngineHarness(slots=[5], epoch=1)
    a, b = bench.peer("a", epoch=2), bench.peer("b", epoch=3)

    assert bench.hear(a, MessageType.UPDATE, Update(b.node_id, epoch, slots_to_bitmap([5]))) == []
    assert owners(bench, 5) == [bench.myself]


def test_an_update_from_or_about_an_unknown_node_moves_no_slot() -> None:
    bench = EngineHarness(slots=[5], epoch=1)
    a = bench.peer("a", epoch=2)
    bitmap = slots_to_bitmap([5])

    bench.hear(stranger("s"), MessageType.UPDATE, Update(a.node_id, 9, bitmap))
    bench.hear(a, MessageType.UPDATE, Update(node_id("s"), 9, bitmap))

    assert owners(bench, 5) == [bench.myself]


def test_a_master_with_an_old_nodes_conf_takes_its_epoch_from_an_update_about_itself() -> None:
    bench = EngineHarness(slots=[5], epoch=1)
    a = bench.peer("a", epoch=2, slots=[6])

    bench.hear(a, MessageType.UPDATE, Update(bench.myself.node_id, 9, slots_to_bitmap([5, 6])))

    assert (bench.myself.config_epoch, owners(bench, 5, 6)) == (9, [bench.myself, a])


def test_update_about_the_receiver_is_discarded_if_it_lacks_a_slot_that_the_receiver_claims() -> None:
    bench = EngineHarness(slots=[5], epoch=1)
    a = bench.peer("a", epoch=2)

    effects = bench.hear(a, MessageType.UPDATE, Update(bench.myself.node_id, 9, slots_to_bitmap([])))

    assert logged(effects) == ["Discarding UPDATE message about myself."]
    assert (bench.myself.config_epoch, owners(bench, 5)) == (1, [bench.myself])


# -- epochs -----------------------------------------------------------------------------------------


def test_smaller_current_and_config_epochs_in_a_ping_are_ignored() -> None:
    bench = EngineHarness(epoch=5)
    a = bench.peer("a", epoch=4)

    bench.hear(a, MessageType.PING, current_epoch=1, config_epoch=1)

    assert (bench.state.current_epoch, a.config_epoch) == (5, 4)


@pytest.mark.parametrize("field", ["current_epoch", "config_epoch"])
def test_message_with_an_epoch_near_the_64_bit_limit_is_ignored(field: str) -> None:
    """A forged message must not raise the epochs of all nodes to a number that does not fit into the packets."""
    bench = EngineHarness(epoch=1)
    a = bench.peer("a", epoch=2)

    effects = bench.hear(a, MessageType.PING, Gossip(), **{field: (1 << 64) - 1})

    assert bench.state.max_epoch() == 2
    assert logged(effects) == [f"Ignoring a message of {a.node_id!r} with an impossible epoch"]


# -- a returning node remembers its shard -----------------------------------------------------------


def announce(bench: EngineHarness, master: Node, slots: list[int], epoch: int, shard_id: str) -> None:
    """Let a master claim slots, and name its shard."""
    claim = {"master_id": None, "flags": NodeFlags.MASTER, "slots": slots, "config_epoch": epoch, "current_epoch": 9}
    bench.hear(master, MessageType.PING, Gossip((), shard_id=shard_id), **claim)


def after_following_a_foreign_master(*, is_former_member: bool = False) -> tuple[EngineHarness, Node, str]:
    """Return a node, the master whose shard has its slots 1 and 2 or seems so, and the id of the node's own shard."""
    bench = EngineHarness(slots=[1, 2], epoch=1, cluster_allow_replica_migration=not is_former_member)
    home = bench.myself.shard_id
    foreign = bench.peer("b", of=bench.myself) if is_former_member else bench.peer("b", slots=[7], epoch=2)
    announce(bench, foreign, [1, 2, 7], 5, "f" * 40)
    assert bench.myself.master is foreign
    return bench, foreign, home


@pytest.mark.parametrize("is_former_member", [False, True])
def test_returning_master_goes_back_to_its_shard_when_it_meets_the_real_successor(is_former_member: bool) -> None:
    bench, _, home = after_following_a_foreign_master(is_former_member=is_former_member)
    successor = bench.peer("c")

    announce(bench, successor, [8], 6, home)

    assert bench.myself.master is successor and bench.state.has_foreign_data


def test_returning_replica_goes_back_to_its_shard_if_its_master_has_moved_to_another() -> None:
    bench = EngineHarness()
    former, foreign, successor = (
        bench.peer("a", slots=[1], epoch=1),
        bench.peer("b", slots=[7], epoch=2),
        bench.peer("c"),
    )
    bench.state.turn_into_replica(bench.myself)
    bench.state.set_replica_of(bench.myself, former)
    home = former.shard_id
    bench.hear(former, MessageType.PING, master_id=foreign.node_id, flags=NodeFlags.SLAVE, slots=[7], config_epoch=2)
    assert bench.myself.master is foreign

    announce(bench, successor, [1], 6, home)

    assert bench.myself.master is successor


@pytest.mark.parametrize("reason", ["no slots", "too late", "CLUSTER REPLICATE"])
def test_replica_stays_with_its_new_master_if_its_former_shard_is_over_or_an_operator_has_decided(reason: str) -> None:
    bench, foreign, home = after_following_a_foreign_master()
    if reason == "too late":
        bench.state.left_shard_ms -= REMEMBER_SHARD_MS
    if reason == "CLUSTER REPLICATE":
        foreign = bench.peer("d", slots=[9], epoch=3)
        bench.do(bench.engine.operations.replicate(foreign.node_id, bench.now_ms))

    announce(bench, bench.peer("c"), [] if reason == "no slots" else [8], 6, home)

    assert bench.myself.master is foreign
