"""``redis-cluster-cli switchover`` under load, on each kind of server. No write may fail or get lost."""

from __future__ import annotations

import json

import pytest

from tests.support.clusters import ClusterFixture, key_slot
from tests.support.durable import DurableCluster
from tests.support.servers import Kind, hashslot_cli
from tests.support.writers import ContinuousWriter


def switch_there_and_back(cluster: ClusterFixture) -> None:
    first = cluster.nodes[0]
    keys = (f"{{b}}{number}" for number in range(100_000))  # No later write may hide the loss of an earlier one.
    with ContinuousWriter([first.port], keys, key_slot, pause=0.002) as writer:
        for role, name in ("former_master", [str(first.port)]), ("master", [cluster.node_id(first)]):
            contact = "localhost" if role == "former_master" else cluster.nodes[1].address
            done = hashslot_cli("switchover", contact, *name, "--json")
            assert done.returncode == 0, done.stderr
            assert json.loads(done.stdout)["switchovers"][0][role].endswith(f":{first.port}")
            assert {cluster.view_of(first, on=node).is_master for node in cluster.nodes} == {role == "master"}
            writer.wait_for_writes(20)
    assert writer.account.failures == []
    assert first.call("DBSIZE") == writer.account.writes


@pytest.mark.parametrize(
    "kinds",
    [
        pytest.param(["ours", "real"], marks=pytest.mark.real_redis),
        pytest.param("real", marks=[pytest.mark.real_redis, pytest.mark.release]),
        pytest.param("valkey-9.1", marks=[pytest.mark.newer_servers, pytest.mark.release]),
    ],
)
def test_an_ordinary_shard(kinds: Kind | list[Kind]) -> None:
    with ClusterFixture(masters=1, replicas=1, kind=kinds) as cluster:
        switch_there_and_back(cluster.prevent_failovers())


@pytest.mark.slow
def test_a_durable_shard() -> None:
    with DurableCluster() as cluster:
        switch_there_and_back(cluster.prevent_failovers())
