"""Tests of a cache, which saves nothing, after a master and its only replica have lost their data."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.clusters import ClusterFixture
from tests.support.history import assert_failover
from tests.support.waiting import eventually

pytestmark = pytest.mark.release  # In CI, the simulator checks this.


@pytest.fixture
def cluster() -> Iterator[ClusterFixture]:
    """Provide a cluster whose node 0 has failed. Its replica, node 3, was restarted without data."""
    with ClusterFixture(masters=3, replicas=1) as running:
        master, replica = running.prevent_failovers().nodes[0], running.nodes[3]
        master.call("SET", "{06S}", "lost")
        running.wait_in_sync()
        replica.kill9()
        master.kill9()
        (replica.directory / "dump.rdb").unlink(missing_ok=True)  # A new container lacks the master's snapshot.
        replica.restart()
        yield running


def test_failover_force_promotes_an_empty_replica(cluster: ClusterFixture) -> None:
    replica = cluster.nodes[3]

    with cluster.detecting_failures(node_timeout=1000):
        eventually(lambda: "fail" in cluster.view_of(cluster.nodes[0], on=replica).flags)
        assert not cluster.is_master(replica)
        replica.call("CLUSTER", "FAILOVER", "FORCE")
        eventually(lambda: cluster.is_master(replica))
    cluster.wait_ok()

    assert replica.call("SET", "{06S}", "new") == b"OK"
    assert "The missing keys are lost" in replica.log_text()
    assert_failover(replica.port, cause="command", loss="incomplete-copy", without_master_ms=None)
    cluster.nodes[0].restart()
    eventually(lambda: cluster.replicas_of(replica) == [cluster.nodes[0]])
