"""Crashes in a cluster with the default timeouts: other nodes notice them at once, and nothing else."""

from __future__ import annotations

import pytest

from cluster.gossip.failure_detection.extensions.crashes import IN_SYNC_MS
from tests.support.clusters import ClusterFixture, key_slot, nodes_seen_by
from tests.support.history import assert_failover
from tests.support.sentinels import NAME, SentinelGroup
from tests.support.waiting import eventually
from tests.support.writers import ContinuousWriter

pytestmark = pytest.mark.slow

DEFAULTS = {"cluster-node-timeout": 15_000}
"""Other tests use a shorter time."""
MASTERS = 5
"""If a killed master has not read a PONG, the sender sees no crash. The other three masters are still a majority."""


def rule_out_the_node_timeout(cluster: ClusterFixture) -> None:
    """Make the node timeout longer than a test may take."""
    for node in cluster.nodes:
        node.call("CONFIG", "SET", "cluster-node-timeout", 600_000)


def test_writes_go_on_before_the_node_timeout_after_a_master_was_killed() -> None:
    """`python -m benchmarks outage` measures the time."""
    with ClusterFixture(masters=MASTERS, replicas=1, failover_behavior="hashslot", **DEFAULTS) as cluster:
        rule_out_the_node_timeout(cluster)
        master, *others = cluster.nodes
        slots = cluster.view_of(master, on=master).slots
        keys = [key for key in (f"key:{number}" for number in range(1000)) if key_slot(key.encode()) in slots][:50]
        with ContinuousWriter([node.port for node in others], keys, key_slot, timeout=1.0, pause=0.001) as writer:
            # A replica is not elected early just after its full sync, and each write takes at least a millisecond.
            writer.wait_for_writes(2 * IN_SYNC_MS)
            master.kill9()
            writer.wait_for_writes(200)
        assert cluster.is_master(cluster.nodes[MASTERS])
        assert_failover(cluster.nodes[MASTERS].port, cause="crash", lost_writes=None)


def test_sentinels_replace_a_killed_master_before_it_counts_as_unresponsive() -> None:
    """`python -m benchmarks sentinel` measures the time."""
    lines = [f"down-after-milliseconds {NAME} 600000", f"crash-timeout {NAME} 500"]
    with SentinelGroup(sentinels=["ours"] * 3, nodes=["ours"] * 3, sentinel_lines=lines) as group:
        replicas = group.nodes[1:]
        group.master.kill9()
        eventually(lambda: any(node.call("ROLE")[0] == b"master" for node in replicas), timeout=60)


def test_a_master_without_replicas_that_restarts_stops_nobody() -> None:
    with ClusterFixture(masters=3, replicas=0, appendonly="yes", **DEFAULTS) as cluster:
        master, *others = cluster.nodes
        slots = cluster.view_of(others[0], on=others[0]).slots
        keys = [key for key in (f"key:{number}" for number in range(100)) if key_slot(key.encode()) in slots]
        with ContinuousWriter([node.port for node in others], keys, key_slot, pause=0.001) as writer:
            master.kill9()
            master.restart()
            eventually(lambda: master.cluster_info()["cluster_state"] == "ok")
            account = writer.stop()

        assert account.failures == []
        for node in others:
            assert not any(view.failed for view in nodes_seen_by(node).values())
            assert "Marking node" not in node.log_text()
