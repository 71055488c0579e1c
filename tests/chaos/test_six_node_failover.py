"""Tests of failovers in a six-node cluster, as clients and the other nodes see them.

Each test begins with a healthy cluster of three masters with one replica each. While a test waits for a failure, the
cluster-node-timeout is 2000. If a master hangs, the failover takes 2 to 4 seconds: the timeout, the gossip that turns
PFAIL into FAIL, and the election. Nodes of Hashslot notice a killed master sooner (test_crashes.py).
"""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest

from tests.support.clusters import SLOTS, ClusterFixture, key_slot, nodes_seen_by
from tests.support.history import assert_failover
from tests.support.servers import Kind, Server
from tests.support.waiting import PATIENCE, eventually
from tests.support.wire import ReplyError
from tests.support.writers import ContinuousWriter

pytestmark = pytest.mark.slow

FAILOVER = PATIENCE
LONGEST_GAP = 20.0  # This is long, because the machine may be busy with other tests.


@pytest.fixture
def cluster(kind: Kind) -> Iterator[ClusterFixture]:
    with ClusterFixture(masters=3, replicas=1, kind=kind) as running:
        yield running


def wait_promoted(cluster: ClusterFixture, old: Server, replica: Server) -> None:
    """Wait until all running nodes agree that `old` has failed and `replica` is a master with all of its slots."""

    def promoted() -> bool:
        for node in cluster.running:
            view = cluster.view_of(replica, on=node)
            if not view.is_master or not view.slots or cluster.view_of(old, on=node).slots:
                return False
        return True

    eventually(promoted, FAILOVER, message=lambda: f"promotion of {replica}\n{cluster.describe()}")
    cluster.wait_ok(FAILOVER)


def wait_replica_of(cluster: ClusterFixture, node: Server, master: Server) -> None:
    """Wait until `node` and all other nodes report it as a replica of `master`, and it is in sync."""

    def joined() -> bool:
        role = node.call("ROLE")
        return bool(role[0] == b"slave" and role[2] == master.port and role[3] == b"connected")

    eventually(joined, FAILOVER, message=lambda: f"{node} to be a replica of {master}\n{cluster.describe()}")
    master_id = cluster.node_id(master)
    eventually(
        lambda: all(cluster.view_of(node, on=other).master_id == master_id for other in cluster.running), FAILOVER
    )
    cluster.wait_in_sync(FAILOVER)


def assert_cause(kind: Kind, new_master: Server, **expected: object) -> None:
    """Check what ``history`` says of the last failover. Nodes of Redis keep no events."""
    if kind == "ours":
        assert_failover(new_master.port, **expected)


def roles(cluster: ClusterFixture) -> list[tuple[bool, str | None]]:
    """Return (is a master, its master's id) of each node, as the node itself reports it."""
    views = [cluster.view_of(node, on=node) for node in cluster.nodes]
    return [(view.is_master, view.master_id) for view in views]


def keys_in(slots: frozenset[int], count: int) -> list[str]:
    return [key for key in (f"key:{number}" for number in range(count * 10)) if key_slot(key.encode()) in slots][:count]


def dump(node: Server, keys: list[str]) -> dict[str, bytes | None]:
    """Return the values that a replica has for the keys."""
    with node.raw() as connection:
        connection.call("READONLY")
        return {key: connection.call("GET", key) for key in keys}


@pytest.mark.story
def test_kill_9_of_a_master(cluster: ClusterFixture, kind: Kind) -> None:
    """A replica takes over the slots. The old master returns as a replica and resynchronises."""
    master, replica = cluster.prevent_failovers().nodes[0], cluster.nodes[3]
    slots = cluster.view_of(master, on=master).slots
    epoch = int(master.cluster_info()["cluster_current_epoch"])
    keys = keys_in(slots, 200)
    for key in keys:
        master.call("SET", key, "before")
    cluster.wait_in_sync()

    others = [node.port for node in cluster.nodes if node is not master]
    with ContinuousWriter(others, keys[:100], key_slot, timeout=1.0, pause=0.001) as writer:
        writer.wait_for_writes(50)
        master.kill9()
        with cluster.detecting_failures():
            wait_promoted(cluster, master, replica)
        writer.wait_for_writes(200)
        account = writer.stop()

    # The replica has won an election: there is a new epoch, and it has all slots and all data.
    assert int(replica.cluster_info()["cluster_current_epoch"]) > epoch
    assert cluster.view_of(replica, on=replica).slots == slots
    assert account.longest_gap < LONGEST_GAP
    assert [replica.call("GET", key) for key in keys[100:]] == [b"before"] * 100
    for key, value in account.acknowledged.items():
        assert replica.call("GET", key) == value.encode()
    assert {view.node_id for view in nodes_seen_by(replica).values() if "fail" in view.flags} == {
        cluster.node_id(master)
    }

    # The old master has missed some writes and deletions.
    replica.call("UNLINK", keys[150])
    replica.call("SET", keys[151], "after")
    master.restart()
    wait_replica_of(cluster, master, replica)
    assert cluster.replicas_of(replica) == [master]
    assert_cause(kind, replica, cause="crash", votes=2, slot_count=len(slots))
    assert dump(master, keys) == {key: replica.call("GET", key) for key in keys}
    assert dump(master, keys)[keys[151]] == b"after"
    assert master.call("DBSIZE") == replica.call("DBSIZE") == 199
    with pytest.raises(ReplyError, match=r"^MOVED "):
        master.call("SET", keys[0], "nobody asked you")
    # The other nodes learn its master from its PING. They remove its FAIL flag when it answers theirs.
    eventually(lambda: not any(view.failed for view in nodes_seen_by(cluster.nodes[1]).values()), FAILOVER)


def test_sigstop_of_a_master(cluster: ClusterFixture, kind: Kind) -> None:
    """A master that was paused for longer than the node timeout steps down. Its late writes are not served."""
    master, replica = cluster.prevent_failovers().nodes[1], cluster.nodes[4]
    slots = cluster.view_of(master, on=master).slots
    kept, contested, only_old = keys_in(slots, 3)
    master.call("SET", kept, "kept")
    master.call("SET", contested, "before")
    cluster.wait_in_sync()

    with master.raw() as connection:
        connection.call("CONFIG", "SET", "cluster-node-timeout", 2000)
        master.pause()
        # These bytes wait in the socket buffer of the paused node. It reads them first when it continues.
        connection.send("SET", contested, "by the old master")
        connection.send("SET", only_old, "by the old master")
        with cluster.detecting_failures():
            wait_promoted(cluster, master, replica)
        replica.call("SET", contested, "by the new master")
        master.resume()
        answers = [connection.reply(), connection.reply()]
    # The node may have accepted the writes (OK) or refused them. In both cases:
    assert all(answer == b"OK" or isinstance(answer, ReplyError) for answer in answers), answers
    wait_replica_of(cluster, master, replica)
    assert_cause(kind, replica, cause="silence", votes=2)
    expected = {kept: b"kept", contested: b"by the new master", only_old: None}
    assert dump(master, list(expected)) == expected
    assert dump(replica, list(expected)) == expected
    with cluster.client() as client:
        assert {key: client.get(key) for key in expected} == expected
    cluster.wait_ok()


@pytest.mark.release  # In CI, the simulator checks this.
def test_a_master_in_the_minority_refuses(cluster: ClusterFixture) -> None:
    """A master stops serving after a node timeout without contact to the majority, and serves again afterwards."""
    survivor = cluster.nodes[0]
    key = keys_in(cluster.view_of(survivor, on=survivor).slots, 1)[0]
    for node in cluster.nodes[1:]:
        node.pause()

    def refuses() -> bool:
        with survivor.raw() as connection:
            answer = connection.ask("SET", key, "value")
        return isinstance(answer, ReplyError) and str(answer).startswith("CLUSTERDOWN")

    eventually(refuses, FAILOVER, message="CLUSTERDOWN from the only one left")
    assert survivor.cluster_info()["cluster_state"] == "fail"
    for node in cluster.nodes[1:]:
        node.resume()
    cluster.wait_ok(FAILOVER)
    slot = key_slot(key.encode())  # An election can still give it another master.
    eventually(lambda: cluster.master_of(slot).call("SET", key, "value") == b"OK", ignore=(ReplyError, OSError))


def test_a_replica_that_dies_and_returns_resynchronises(cluster: ClusterFixture) -> None:
    master, replica = cluster.prevent_failovers().nodes[2], cluster.nodes[5]
    keys = keys_in(cluster.view_of(master, on=master).slots, 50)
    replica.kill9()
    for key in keys:
        master.call("SET", key, "while away")
    master.call("CONFIG", "SET", "cluster-node-timeout", 2000)  # Without a majority for it, no master fails.
    eventually(lambda: cluster.view_of(replica, on=master).failed, FAILOVER, message="the dead replica marked")
    assert master.cluster_info()["cluster_state"] == "ok"
    replica.restart()
    wait_replica_of(cluster, replica, master)
    assert dump(replica, keys) == dict.fromkeys(keys, b"while away")


@pytest.mark.release  # In CI, the simulator checks this.
def test_manual_failover_loses_nothing(cluster: ClusterFixture, kind: Kind) -> None:
    """During writes, CLUSTER FAILOVER swaps the roles without losing an acknowledged write."""
    master, replica = cluster.prevent_failovers().nodes[0], cluster.nodes[3]
    keys = keys_in(cluster.view_of(master, on=master).slots, 100)
    with ContinuousWriter([node.port for node in cluster.nodes], keys, key_slot) as writer:
        writer.wait_for_writes(200)
        assert replica.call("CLUSTER", "FAILOVER") == b"OK"
        wait_promoted(cluster, master, replica)
        wait_replica_of(cluster, master, replica)
        writer.wait_for_writes(200)
        account = writer.stop()
    assert account.failures == []
    assert_cause(kind, replica, cause="command", command="CLUSTER FAILOVER", user="default", lost_writes=0)
    assert {key: replica.call("GET", key).decode() for key in account.acknowledged} == account.acknowledged


@pytest.mark.release  # In CI, the simulator checks this.
@pytest.mark.parametrize("how", ["SIGTERM", "kill -9"])
def test_restart_of_all_six_at_once(kind: Kind, how: str) -> None:
    """Slots, epochs and roles stay the same. After a clean shutdown with save points, so does the data."""
    with ClusterFixture(masters=3, replicas=1, kind=kind, save="900 1") as cluster:
        cluster.prevent_failovers()  # A master that starts later than its replica must not lose its slots.
        # Change roles and epochs, so that they differ from the initial ones.
        cluster.nodes[3].call("CLUSTER", "FAILOVER")
        wait_promoted(cluster, cluster.nodes[0], cluster.nodes[3])
        wait_replica_of(cluster, cluster.nodes[0], cluster.nodes[3])
        keys = [f"key:{number}" for number in range(300)]
        with cluster.client() as client:
            for key in keys:
                client.set(key, f"value of {key}")
        cluster.wait_in_sync()
        slots_before = cluster.slot_map(cluster.nodes[0])
        roles_before = roles(cluster)
        epochs_before = {node.cluster_info()["cluster_current_epoch"] for node in cluster.nodes}
        assert len(epochs_before) == 1

        if how == "SIGTERM":
            # Replicas first: on a busy machine, a master could pass its role on before its replica gets the signal.
            for node in sorted(cluster.nodes, key=cluster.is_master):
                node.signal(signal.SIGTERM)
            eventually(lambda: not cluster.running)
            assert cluster.each(lambda node: node.stop()) == [0] * 6
        else:
            cluster.each(lambda node: node.kill9())
        cluster.start()

        cluster.wait_ok(FAILOVER)
        cluster.wait_in_sync(FAILOVER)
        for node in cluster.nodes:
            assert cluster.slot_map(node) == slots_before
            assert sum(len(view.slots) for view in nodes_seen_by(node).values()) == SLOTS
        assert roles(cluster) == roles_before
        assert {node.cluster_info()["cluster_current_epoch"] for node in cluster.nodes} == epochs_before
        with cluster.client() as client:
            if how == "SIGTERM":
                assert [client.get(key) for key in keys] == [f"value of {key}".encode() for key in keys]
            assert client.set("and it takes writes", "yes")
