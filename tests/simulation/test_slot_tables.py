"""The checker of slot tables, when a replaced master gives up its slots."""

from __future__ import annotations

import pytest

from cluster.gossip.ownership.my_role import set_my_master
from cluster.simulation.script import perform
from cluster.simulation.world import World

pytestmark = pytest.mark.slow


def follow_successor_without(slot: int) -> None:
    """Replace node1 during its import of slot 0, and let it follow a claim of its successor that lacks ``slot``."""
    world = World(0, appendfsync="always")
    perform(world, "cluster 3:yes 3:yes; clients log; burst 100; wait 150")
    perform(world, "migrate node1 slot0; until-move import:claimed; partition node1; wait 1500")
    former = world.nodes[1]
    (successor,) = [node for node in world.shard_of(former) if node is not former and node.claims(0)]
    ctx, record = former.engine.context, former.state.nodes[successor.node_id]
    assert former.claims(slot)

    former.shard.enter_term(successor.shard.term)
    ctx.state.turn_into_master(record)
    ctx.assign_slots(ctx.state.myself.slot_bits & ~(1 << slot), record)
    set_my_master(ctx, record, is_successor=True)
    world.run(200)

    assert former.state.owners[slot] is None


def test_a_late_message_of_the_successor_may_lack_a_slot_that_it_claims_only_after_its_promotion() -> None:
    follow_successor_without(0)


def test_checker_notices_that_an_inherited_slot_is_left_without_an_owner() -> None:
    with pytest.raises(AssertionError, match="takes slot 8192 from node1, and not for its successor"):
        follow_successor_without(8192)
