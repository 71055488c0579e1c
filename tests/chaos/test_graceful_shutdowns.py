"""Nodes of a cluster that are shut down on purpose, while clients use them."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest

from tests.support.clusters import LONG_NODE_TIMEOUT, ClusterFixture, key_slot, slot_ranges
from tests.support.history import assert_failover
from tests.support.servers import Server
from tests.support.waiting import eventually
from tests.support.wire import ReplyError
from tests.support.writers import ContinuousWriter

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster() -> Iterator[ClusterFixture]:
    """With this node timeout, only a manual failover happens in time."""
    with ClusterFixture(masters=3, replicas=1, failover_behavior="hashslot", shutdown_timeout=600) as running:
        yield running.prevent_failovers()


def keys_of(master: int, count: int) -> list[str]:
    """Return keys of the first, second or third master."""
    first, last = slot_ranges(3)[master]
    return [key for key in map(str, range(100)) if first <= key_slot(key.encode()) <= last][:count]


def wait_ended(node: Server) -> None:
    eventually(lambda: not node.running, message=f"the end of {node}")


@pytest.mark.ci
def test_a_rolling_restart_shows_no_error_and_loses_nothing(cluster: ClusterFixture) -> None:
    """A replaced master redirects only for a moment. So each shard has its own writer, which no other shard delays."""
    ports = [node.port for node in cluster.nodes]
    shards = [[f"{{{tag}}}{number}" for number in range(10) for tag in keys_of(master, 3)] for master in range(3)]
    writers = [ContinuousWriter(ports, keys, key_slot, pause=0.001) for keys in shards]

    def wait_for_all_keys() -> None:
        for writer, keys in zip(writers, shards, strict=True):
            writer.wait_for_writes(len(keys))

    with writers[0], writers[1], writers[2]:
        wait_for_all_keys()
        for node in cluster.nodes:
            assert node.stop() == 0
            wait_for_all_keys()
            node.start()
            cluster.wait_ok()
            cluster.wait_in_sync()

    for writer in writers:
        assert writer.account.failures == []
        for key, value in writer.account.acknowledged.items():
            assert cluster.master_of(key_slot(key.encode())).call("GET", key) == value.encode()


@pytest.mark.ci
def test_a_declared_restore_reverses_a_handover() -> None:
    with ClusterFixture(masters=1, replicas=1, failover_behavior="hashslot") as cluster:
        master, replica = cluster.prevent_failovers().nodes
        master.call("SET", "key", "backup")
        master.call("SAVE")
        snapshot = master.directory / "dump.rdb"
        backup = snapshot.read_bytes()
        master.call("SET", "key", "accident")
        master.call("SAVE")
        assert master.stop() == 0
        assert cluster.is_master(replica)
        assert_failover(replica.port, cause="planned-stop", lost_writes=0)

        snapshot.write_bytes(backup)
        (master.directory / "nodes.conf.files").write_text("restore\n")
        master.start()
        eventually(lambda: master.call("GET", "key") == b"backup", ignore=(ReplyError,))
        assert_failover(master.port, cause="restore", loss="since-backup")
        assert_failover(replica.port, cause="planned-stop", command="SIGTERM")  # From the former master's file.
        cluster.wait_in_sync()


def test_a_cluster_that_stops_as_a_whole_does_not_wait(cluster: ClusterFixture) -> None:
    for node in cluster.nodes:
        node.signal(signal.SIGTERM)
    for node in cluster.nodes:
        wait_ended(node)


def test_masters_that_stop_together_are_all_replaced(cluster: ClusterFixture) -> None:
    for node in cluster.nodes[:3]:
        node.signal(signal.SIGTERM)
    for node in cluster.nodes[:3]:
        wait_ended(node)
    assert all(map(cluster.is_master, cluster.nodes[3:]))


@pytest.mark.real_redis
def test_a_replica_of_redis_takes_over_too() -> None:
    with ClusterFixture(
        masters=3, replicas=1, kind=["ours"] * 3 + ["real"] * 3, failover_behavior="hashslot"
    ) as cluster:
        master, replica = cluster.prevent_failovers().nodes[0], cluster.nodes[3]
        master.call("CONFIG", "SET", "masterauth", "secret")
        replica.call("CONFIG", "SET", "requirepass", "secret")
        assert master.stop() == 0
        # The wait is shorter than the node timeout, after which the replica would be elected anyway.
        eventually(lambda: cluster.view_of(replica, on=cluster.nodes[1]).is_master, LONG_NODE_TIMEOUT / 2000)
