"""Tests of faults and states as clients see them."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import redis

import hashslot


@pytest.fixture(scope="module")
def shared_cluster() -> Iterator[hashslot.Cluster]:
    with hashslot.Cluster() as servers:
        yield servers


@pytest.fixture
def cluster(shared_cluster: hashslot.Cluster) -> hashslot.Cluster:
    shared_cluster.reset()
    return shared_cluster


@pytest.fixture
def node(cluster: hashslot.Cluster) -> hashslot.Server:
    """Return the master of the key "order:17"."""
    return cluster.master_of("order:17")


@pytest.fixture
def client(node: hashslot.Server) -> Iterator[redis.Redis]:
    """Return a client of one node that never retries."""
    from redis.backoff import NoBackoff
    from redis.retry import Retry

    with node.client(retry=Retry(NoBackoff(), 0), socket_timeout=30) as client:
        client.set("order:17", "paid")
        yield client


@pytest.mark.slow
def test_a_killed_master_is_replaced_and_comes_back_as_replica(
    cluster: hashslot.Cluster, node: hashslot.Server
) -> None:
    client = cluster.client()
    client.set("order:17", "paid")
    client.wait(1, 30_000, target_nodes=client.get_node_from_key("order:17"))
    cluster.kill(node)
    assert client.get("order:17") == b"paid"
    successor = cluster.master_of("order:17")
    assert successor is not node

    cluster.restart(node)
    assert node in cluster.replicas
    cluster.wait_until_ok()
    assert cluster.replicas_of(successor) == [node]
    cluster.reset()
    assert cluster.master_of("order:17") is node


def test_a_master_partitioned_from_the_others_serves_nothing(
    cluster: hashslot.Cluster, node: hashslot.Server, client: redis.Redis
) -> None:
    cluster.partition(node)
    with pytest.raises(redis.exceptions.ClusterDownError):
        client.get("order:17")
    cluster.wait_for(lambda: cluster.master_of("order:17") is not node)

    cluster.heal()
    with pytest.raises(redis.exceptions.MovedError):
        client.get("order:17")


@pytest.mark.slow
def test_a_delayed_server_answers_late_and_a_pipeline_is_delayed_once(
    cluster: hashslot.Cluster, node: hashslot.Server, client: redis.Redis
) -> None:
    from time import monotonic

    cluster.delay(node, 0.2)
    began = monotonic()
    assert client.get("order:17") == b"paid"
    assert monotonic() - began >= 0.2

    pipeline = client.pipeline(transaction=False)
    for _ in range(50):
        pipeline.get("order:17")
    began = monotonic()
    assert pipeline.execute() == [b"paid"] * 50
    assert 0.2 <= monotonic() - began < 50 * 0.2


@pytest.mark.slow
def test_a_server_that_refuses_connections_is_there_again_when_healed(
    cluster: hashslot.Cluster, node: hashslot.Server, client: redis.Redis
) -> None:
    cluster.refuse_connections(node)
    for _ in range(2):  # Use the old connection, then a new one.
        with pytest.raises(redis.exceptions.ConnectionError):
            client.get("order:17")
    cluster.heal()
    assert client.get("order:17") == b"paid"


@pytest.mark.parametrize(
    ("state", "error"),
    [
        ("loading", redis.exceptions.BusyLoadingError),
        ("read_only", redis.exceptions.ReadOnlyError),
        ("out_of_memory", redis.exceptions.OutOfMemoryError),
    ],
)
@pytest.mark.slow
def test_a_state_lasts_until_healed(
    cluster: hashslot.Cluster,
    node: hashslot.Server,
    client: redis.Redis,
    state: str,
    error: type[redis.exceptions.RedisError],
) -> None:
    getattr(cluster, state)(node)
    with pytest.raises(error):
        client.set("order:17", "sent")
    cluster.heal()
    assert client.set("order:17", "sent")


@pytest.mark.slow
def test_a_lagging_replica_catches_up_when_healed(
    cluster: hashslot.Cluster, node: hashslot.Server, client: redis.Redis
) -> None:
    (replica,) = cluster.replicas_of(node)
    assert client.wait(1, 30_000) == 1
    cluster.lagging(replica)
    client.set("order:17", "sent")
    assert client.wait(1, 50) == 0
    with replica.client(single_connection_client=True) as reader:
        reader.execute_command("READONLY")
        assert reader.get("order:17") == b"paid"
        client.eval("for i = 1, 3000 do redis.call('set', KEYS[1], string.rep('x', 1000)) end", 1, "order:17")
        client.set("order:17", "delivered")
        cluster.heal()
        assert reader.get("order:17") == b"delivered"


@pytest.mark.slow
def test_a_half_migrated_slot_answers_ask_and_tryagain(
    cluster: hashslot.Cluster, node: hashslot.Server, client: redis.Redis
) -> None:
    client.mset({"{order:17}:paid": "yes", "{order:17}:sent": "no"})
    target = cluster.half_migrate("order:17")
    with pytest.raises(redis.exceptions.AskError):
        client.get("order:17")
    with pytest.raises(redis.exceptions.TryAgainError):
        client.mget("order:17", "{order:17}:sent")
    assert cluster.client().get("order:17") == b"paid"

    cluster.heal()
    assert cluster.master_of("order:17") is target
    assert target.client().mget("order:17", "{order:17}:paid", "{order:17}:sent") == [b"paid", b"yes", b"no"]


@pytest.mark.slow
def test_a_slot_moves_while_a_client_writes(cluster: hashslot.Cluster) -> None:
    client = cluster.client()
    with cluster.moving_slot("counter") as traffic:
        while traffic.count < 6:
            client.incr("counter")
        written = client.incr("counter")
    assert client.get("counter") == str(written).encode()


@pytest.mark.slow
def test_a_partitioned_cluster_serves_nothing_until_healed(cluster: hashslot.Cluster, client: redis.Redis) -> None:
    cluster.without_quorum()
    with pytest.raises(redis.exceptions.ClusterDownError):
        client.get("order:17")
    cluster.heal()
    assert cluster.client().get("order:17") == b"paid"


@pytest.mark.parametrize("real", [False, True])
@pytest.mark.slow
def test_a_failover_returns_the_new_master(cluster: hashslot.Cluster, node: hashslot.Server, real: bool) -> None:
    (replica,) = cluster.replicas_of(node)
    assert cluster.fail_over(node, real=real) is replica
    assert node.is_running is not real
    assert cluster.master_of("order:17") is replica


def miss_a_command(servers: hashslot.Replication, replica: hashslot.Server) -> None:
    """Let a write of the master fail on one replica."""
    replica.call("CONFIG", "SET", "replica-read-only", "no")
    replica.call("SET", "queue", "text")
    servers.master.call("LPUSH", "queue", "job")
    servers.wait_for(lambda: "replica_failed_command" in replica.info("replication"))


@pytest.mark.slow
def test_sentinels_replace_a_master_that_is_killed_or_partitioned() -> None:
    with hashslot.Sentinel() as servers:
        client = servers.client(retry=None)
        client.set("order:17", "paid")
        assert client.wait(2, 30_000) == 2
        first = servers.kill(servers.master)
        servers.wait_for(lambda: servers.master is not first)
        servers.wait_until_ok()
        assert client.get("order:17") == b"paid"

        servers.restart(first)
        second = servers.master
        servers.partition(second)
        servers.wait_for(
            lambda: any(n.info("replication")["role"] == "master" for n in servers.nodes[:3] if n is not second)
        )
        servers.heal()
        assert servers.master is not second
        third = servers.fail_over()
        assert servers.url.count("sentinel://") == 3
        assert third is servers.master

        miss_a_command(servers, servers.replicas[0])
        with pytest.raises(ValueError, match="could not run a command"):
            servers.fail_over()


@pytest.mark.slow
def test_a_replicated_master_hands_over_without_losing_a_write() -> None:
    with hashslot.Replication() as servers:
        servers.client().set("order:17", "paid")
        miss_a_command(servers, servers.nodes[1])
        successor = servers.fail_over()
        assert successor is servers.nodes[2]
        assert successor.client().get("order:17") == b"paid"

        for node in (servers.nodes[0], successor):
            servers.restart(node)
        assert servers.masters == [successor]
        assert servers.environment["REDIS_PORT"] == str(successor.port)


def test_a_paused_server_answers_nothing_until_resumed() -> None:
    with hashslot.Node() as server:
        server.pause()
        with pytest.raises(redis.exceptions.TimeoutError):
            server.client(retry=None, socket_timeout=0.2).ping()
        server.resume()
        assert server.client().ping()


@pytest.mark.slow
def test_roles_are_lists_and_still_numbers(cluster: hashslot.Cluster) -> None:
    assert (cluster.masters, cluster.replicas, cluster.sentinels) == (cluster.nodes[:3], cluster.nodes[3:], [])
    assert cluster.masters + cluster.replicas == cluster.nodes
    assert (cluster.masters, cluster.replicas, range(cluster.masters)) == (3, 1, range(3))
    assert cluster.masters * (1 + cluster.replicas) == 6


@pytest.mark.slow
def test_heal_fails_at_once_if_it_needs_a_killed_server(cluster: hashslot.Cluster) -> None:
    cluster.kill("replica-1")
    cluster.heal()
    cluster.kill("master-1")
    with pytest.raises(TimeoutError, match=r"restart one of: master-1, replica-1$"):
        cluster.heal()
    cluster.restart("master-1")
    cluster.heal()

    with hashslot.Replication(1) as servers:
        servers.kill("master")
        with pytest.raises(TimeoutError, match=r"restart one of: master$"):
            servers.heal()
