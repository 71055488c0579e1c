"""A replaced master that returns after its successor has got ``durable-writes no``."""

from __future__ import annotations

import pytest

from cluster.durability.records import Kind
from cluster.failover.epochs import resolve_collision
from cluster.gossip import outgoing
from cluster.gossip.messages import MessageType
from cluster.gossip.nodes import ClusterHealth
from tests.durability.harness import ShardHarness, set_mode


def test_a_master_stops_serving_when_it_hears_that_a_successor_has_ended_the_shard() -> None:
    harness = ShardHarness()
    master, heir, _ = harness.nodes
    harness.cut_all()
    term = master.shard.term + 1

    harness.hear(
        master, heir, Kind.NEWS, term=term, charter=master.shard.charter._replace(position=(term, 1), mode="no")
    )

    assert not master.shard.is_active and master.state.health is ClusterHealth.FAIL


@pytest.mark.parametrize("lead", [-1, 0, 1])
def test_a_replaced_master_follows_the_successor_that_has_ended_the_shard_unless_its_epoch_is_greater(
    lead: int,
) -> None:
    harness = ShardHarness()
    master, *replicas = harness.nodes
    harness.cut(master)
    heir = harness.elected(replicas)
    (other,) = [node for node in replicas if node is not heir]
    harness.run(300)
    master.state.myself.config_epoch = heir.state.myself.config_epoch + lead

    harness.hear(master, other, Kind.NEWS, charter=other.shard.charter._replace(mode="no"))

    assert master.state.myself.master is (None if lead > 0 else master.state.nodes[heir.shard.my_id])


def test_a_replaced_master_does_not_outbid_a_successor_that_has_ended_the_shard_with_the_same_epoch() -> None:
    harness = ShardHarness()
    master, *replicas = harness.nodes
    harness.cut(master)
    heir = harness.elected(replicas)
    harness.run(300)
    set_mode(heir, "no")
    harness.until(lambda: not heir.shard.is_active)
    known = master.state.nodes[heir.shard.my_id]
    epoch = master.state.myself.config_epoch = known.config_epoch = heir.state.myself.config_epoch
    master.state.turn_into_master(known)
    master.state.rename_node(master.state.myself, "0" * 40)  # Of two masters, the one with the smaller id outbids.

    resolve_collision(master.engine.context, known, outgoing.build_header(heir.engine.context, MessageType.PING))

    assert master.state.myself.config_epoch == epoch
