"""Servers that run a long script while their shard changes."""

import pytest

from cluster.base.errors import CommandError
from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.support.simulated_restarts import SNAPSHOTS, shard


def test_busy_script_makes_a_server_answer_busy_for_its_time():
    world = World(0, busy_reply_threshold=30)
    perform(world, "servers 1; busy-script node0 300; wait 200")

    with pytest.raises(CommandError, match="BUSY"):
        world.nodes[0].command("DBSIZE", wait_ms=50)
    world.run(150)

    assert world.nodes[0].command("DBSIZE") == 0


def test_refill_status_of_a_replica_in_a_busy_script_tells_the_master_to_wait():
    world = shard(SNAPSHOTS | {"busy_reply_threshold": 30}, "busy-script node1 300; wait 100")

    assert b"loading:1" in world.nodes[1].command("REPLCONF", "REFILL", "STATUS", wait_ms=50)


@pytest.mark.slow
def test_world_is_not_at_rest_while_a_sentinel_can_still_fail_over_because_of_a_busy_reply() -> None:
    world = World(0)
    perform(world, "set busy-reply-threshold 30; servers 2; watch 1; busy-script node0 1700; wait 500; heal")
    assert world.nodes[1].is_master
