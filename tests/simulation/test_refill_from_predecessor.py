"""A master that crashes right after a manual failover refills from the former master, as from any other replica."""

from __future__ import annotations

import pytest

from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.script import Script, run, steps_in
from tests.simulation.test_refill import LIMIT_MS, SLOT, Shard
from tests.simulation.test_refill_facts import STALE_MS, cache
from tests.support.simulated import numbers_on

pytestmark = pytest.mark.ci


def names_predecessor(node: Node) -> bool:
    return b"vars predecessor " in (node.disk.read(f"{DIR}/nodes.conf") or b"")


def fail_over_unanswered(shard: Shard) -> None:
    """Swap the roles, but let the new master hear nothing more of the former one."""
    world, former, new = shard.world, shard.master, shard.replica
    world.when(lambda: new.is_master, LIMIT_MS, lambda: world.partition([former], one_way=True))
    new.command("CLUSTER", "FAILOVER")
    world.run_until(lambda: not former.is_master, LIMIT_MS)


def test_no_write_is_lost_if_the_new_master_restarts_at_once() -> None:
    script = """
        set failover-behavior default; set appendonly no; cluster 2 1 1; clients log; name master0 =m; name replica0 =r
        burst 60 20; wait 100; send r CLUSTER FAILOVER; until r master 1000; kill r; start r; start m; wait 2000; heal
    """

    run(Script(1, steps_in(script), {"compatible_with": "redis-7.0"}))


@pytest.mark.parametrize(
    ("steps", "numbers"), [((), [0]), (("SET key 1", 2 * STALE_MS), []), (("FLUSHALL",), [])], ids=str
)
def test_former_master_refills_unless_it_is_stale_or_has_missed_a_flush(
    steps: tuple[str | int, ...], numbers: list[int]
) -> None:
    shard = cache("cluster")
    former, new = shard.master, shard.replica
    new.command("CONFIG", "SET", "cluster-node-timeout", 1000)
    fail_over_unanswered(shard)
    for step in steps:
        if isinstance(step, str):
            assert new.command(*step.split()) == b"OK"
        else:
            shard.world.run(step)
    new.kill()
    assert names_predecessor(new)
    assert numbers_on(former, SLOT) == [0]
    shard.world.repair_network()
    shard.world.run(100)

    new.start()
    shard.world.run_until(lambda: new.is_ready, LIMIT_MS)

    assert numbers_on(new, SLOT) == numbers


def test_record_ends_when_the_former_master_announces_its_role() -> None:
    shard = cache("cluster")
    fail_over_unanswered(shard)
    assert names_predecessor(shard.replica)

    shard.world.repair_network()
    shard.world.run(1500)

    assert not names_predecessor(shard.replica)


def test_master_does_not_wait_for_a_dead_master_that_it_has_replaced_by_force() -> None:
    shard = cache("cluster")
    shard.master.kill()
    shard.replica.command("CLUSTER", "FAILOVER", "TAKEOVER")
    shard.master = shard.replica
    shard.master.kill()

    assert shard.start() < 100
