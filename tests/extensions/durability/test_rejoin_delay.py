"""The time after which a durable master serves again, once it reaches a majority of masters."""

from __future__ import annotations

import pytest

from cluster.gossip.failure_detection.health import REJOIN_DELAY_MS_MAX, REJOIN_DELAY_MS_MIN
from cluster.gossip.nodes import ClusterHealth
from cluster.simulation.machines.node import Node
from tests.extensions.durability.harness import TIMEOUT_MS, ShardHarness
from tests.support.simulated import fail_over


def _two_shards() -> tuple[ShardHarness, Node, list[Node]]:
    """Return a cluster with Redis's longest rejoin delay, the master of one shard, and the nodes of the other."""
    harness = ShardHarness(shards=2, appendfsync="always", cluster_node_timeout=REJOIN_DELAY_MS_MAX)
    master = harness.nodes[0]
    return (
        harness,
        master,
        [node for node in harness.nodes if node.shard.my_id not in master.shard.shard_config.members],
    )


@pytest.mark.slow
def test_a_master_serves_soon_after_the_only_other_master_has_crashed_and_is_replaced() -> None:
    harness, master, (crashed, *replicas) = _two_shards()
    crashed.kill()
    harness.elected(replicas)
    harness.run(REJOIN_DELAY_MS_MIN + 300)

    assert master.state.health is ClusterHealth.OK


@pytest.mark.slow
def test_a_master_serves_soon_after_the_only_other_shard_has_a_master_again() -> None:
    harness, master, others = _two_shards()
    for node in others:
        node.kill()
    harness.run(REJOIN_DELAY_MS_MAX + 1000)
    assert master.state.health is ClusterHealth.FAIL

    for node in others[1:]:
        node.start()

    harness.elected(others)
    harness.until(lambda: master.state.health is ClusterHealth.OK, REJOIN_DELAY_MS_MIN + 300)


@pytest.mark.slow
def test_a_master_that_returns_with_its_majority_does_not_serve_while_others_name_an_initiator() -> None:
    harness = ShardHarness(shards=3, cluster_node_timeout=2 * TIMEOUT_MS)
    master, replica, initiator = [
        node for node in harness.nodes if node.shard.my_id in harness.nodes[0].shard.shard_config.members
    ]
    harness.cut(master, replica)
    fail_over(initiator, "TAKEOVER")
    harness.until(lambda: initiator.shard.leads and master.state.health is ClusterHealth.FAIL)
    harness.repair()
    for node in (master, replica):
        harness.cut_between(node, initiator)

    harness.until(lambda: master.state.nodes[initiator.shard.my_id].is_master)
    for _ in range(15):
        harness.run(100)
        assert master.state.health is ClusterHealth.FAIL
