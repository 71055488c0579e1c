"""``fix`` on real nodes of Hashslot, Redis and Valkey: stale keys, two copies, and a target that fails over."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.clusters import ClusterFixture
from tests.support.servers import Server, hashslot_cli
from tests.support.waiting import eventually

KINDS = [
    "ours",
    pytest.param("real", marks=pytest.mark.real_redis),
    pytest.param("valkey-9.1", marks=pytest.mark.newer_servers),
]


@pytest.fixture(params=KINDS)
def cluster(request: pytest.FixtureRequest) -> Iterator[ClusterFixture]:
    """Provide two shards. The first has slot 0, and the hash tag ``{06S}`` belongs to it."""
    databases = {} if request.param == "real" else {"cluster_databases": 2}
    with ClusterFixture(masters=2, replicas=1, kind=request.param, create="none", **databases) as running:
        for epoch, replica in enumerate(running.nodes[2:], start=3):  # A TAKEOVER needs epochs that differ.
            replica.call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        running.form()
        yield running.prevent_failovers()


def ask(node: Server, database: int, *command: str) -> object:
    with node.raw() as connection:
        connection.call("SELECT", str(database))
        connection.call("ASKING")
        return connection.call(*command)


@pytest.mark.release(except_for=["ours"])
def test_fix_keeps_the_values_that_clients_see(cluster: ClusterFixture) -> None:
    source, target, _, successor = cluster.nodes
    database = 1 if source.call("CONFIG", "GET", "cluster-databases") else 0

    def values(node: Server) -> list[object]:
        return [ask(node, database, "GET", "{06S}" + name) for name in "abc"]

    # The target has more keys than the owner, and one of them is stale.
    target.call("CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(source))
    for name, value in (("a", "old"), ("b", "same"), ("c", "moved")):
        ask(target, database, "SET", "{06S}" + name, value)
    ask(source, database, "MSET", "{06S}a", "new", "{06S}b", "same")
    fixed = hashslot_cli("fix", target.address)

    assert fixed.returncode == 1, fixed.stdout + fixed.stderr
    assert "Left out: key {06S}a" in fixed.stderr and fixed.stderr.count("Left out") == 1
    assert values(source) == [b"new", b"same", b"moved"]

    # A move to that target is interrupted, and the target dies.
    target.call("CLUSTER", "SETSLOT", 0, "IMPORTING", cluster.node_id(source))
    source.call("CLUSTER", "SETSLOT", 0, "MIGRATING", cluster.node_id(target))
    ask(source, database, "MIGRATE", "127.0.0.1", str(target.port), "{06S}c", str(database), "60000")
    cluster.wait_in_sync()
    target.kill9()
    refused = hashslot_cli("fix", source.address, "--fix-with-unreachable-masters")

    assert refused.returncode == 1
    assert f"let its replica {successor.address} take over" in refused.stderr

    successor.call("CLUSTER", "FAILOVER", "TAKEOVER")
    for node in cluster.nodes[::2]:
        eventually(lambda node=node: cluster.view_of(successor, on=node).slots)
    fixed = hashslot_cli("fix", source.address)

    assert fixed.returncode == 0, fixed.stdout + fixed.stderr
    assert values(successor) == [b"new", b"same", b"moved"]
