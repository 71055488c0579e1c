"""Open slots, when the master at one end changes or gives up the slot."""

from __future__ import annotations

import pytest

from cluster.gossip.failure_detection import health
from cluster.gossip.nodes import ClusterHealth, Extensions, NodeFlags
from cluster.gossip.ownership.extensions import open_slots
from cluster.gossip.wire.messages import MessageType
from cluster.gossip.wire.profiles import Profile
from tests.support.engines import EngineHarness, logged, node_id, receivers

AS_MASTER = {"master_id": None, "flags": NodeFlags.MASTER, "config_epoch": 9, "current_epoch": 9}


def shards(compat_mode: str = "valkey-9.1", **settings: object) -> EngineHarness:
    """Return this node with the slots 0 and 1, and a master "a" with 2 and 3, whose replica is "b"."""
    node = EngineHarness(slots=[0, 1], epoch=1, compatible_with=compat_mode, **settings)
    node.peer("b", of=node.peer("a", slots=[2, 3], epoch=2))
    return node


@pytest.mark.parametrize("compat_mode", ["valkey-9.1", "redis-7.0"])
def test_migrating_slot_points_to_the_new_master_after_a_failover_of_the_target(compat_mode: str) -> None:
    node = shards(compat_mode)
    node.do(node.engine.operations.set_slot_migrating(0, node_id("a"), node.now_ms))

    node.hear(node.find("b"), MessageType.PONG, **AS_MASTER)

    assert node.state.migrating == {0: node.find("b")}


@pytest.mark.parametrize(("successor", "slots"), [(Extensions.VALKEY, [0, 2]), (Extensions.REDIS_7, [])])
def test_demoted_master_keeps_its_migrating_and_importing_slots_unless_the_new_master_is_redis(
    successor: Extensions, slots: list[int]
) -> None:
    node = shards("redis-7.0")
    new_master = node.peer("c", of=node.myself)
    new_master.reads = successor
    node.do(node.engine.operations.set_slot_migrating(0, node_id("a"), node.now_ms))
    node.do(node.engine.operations.set_slot_importing(2, node_id("a"), node.now_ms))

    node.hear(new_master, MessageType.PONG, **AS_MASTER)

    assert node.myself.is_replica
    assert [*node.state.migrating, *node.state.importing] == slots


def test_importing_node_takes_a_slot_that_the_source_stopped_claiming_only_after_a_fresh_pong() -> None:
    node = shards()
    node.state.set_health(ClusterHealth.OK)
    source = node.find("a")
    source.ping_sent_ms = node.now_ms
    node.do(node.engine.operations.set_slot_importing(2, node_id("a"), node.now_ms))
    node.now_ms += 5

    node.hear(source, MessageType.PONG, slots=[3])
    assert receivers(node.answer(source, slots=[3]), MessageType.PING) == {source}
    assert node.state.owners[2] is source  # Both messages can be older than the import.

    assert receivers(node.answer(source, slots=[3]), MessageType.PONG) == {source, node.find("b")}
    assert node.myself.owns(2) and not node.state.importing
    assert node.myself.config_epoch > source.config_epoch


def test_importing_node_takes_no_released_slot_while_it_may_have_been_replaced() -> None:
    node = shards()
    source = node.find("a")
    node.do(node.engine.operations.set_slot_importing(2, node_id("a"), node.now_ms))
    health.wait_for_majority(node.engine.context)
    node.now_ms += 5
    node.state.not_claimed = 1 << 2

    open_slots.take_released_slots(node.engine.context, source, node.now_ms)

    assert (node.myself.config_epoch, node.state.importing) == (1, {2: source})


def test_replica_loads_migrating_and_importing_slots_from_a_snapshot_and_skips_invalid_entries() -> None:
    node = shards()
    node.state.set_importing(5, node.find("a"))
    text = f"2<{node_id('a')},0>{node_id('a')},"

    node.engine.operations.follow_snapshot(f"{text}1>{node_id('x')},16384<{node_id('a')},7", node.now_ms)

    assert open_slots.encode(node.state) == text


def test_replica_keeps_a_slot_migrating_after_setslot_node_until_the_target_claims_it() -> None:
    node = EngineHarness()
    node.replicate(node.peer("c", slots=[0, 1], epoch=1))
    target = node.peer("a", slots=[2], epoch=2)

    node.do(node.engine.operations.follow_set_slot([0], b"node", target, node.now_ms))
    assert node.state.migrating == {0: target}

    node.hear(target, MessageType.PONG, slots=[0, 2])
    assert not node.state.migrating


def test_master_that_loses_its_last_slot_logs_the_name_and_shard_of_the_new_owner() -> None:
    node = shards(cluster_allow_replica_migration=False)
    new_master = node.find("a")
    new_master.profile = Profile("berlin")

    lines = logged(node.hear(new_master, MessageType.PONG, slots=range(4)))

    text = f"My last slot was migrated to node {new_master.node_id} (berlin) in shard {new_master.shard_id}."
    assert f"{text} I am now an empty primary." in lines
