"""No call waits for a state that an active fault prevents."""

from __future__ import annotations

import pytest

import hashslot
from hashslot import lifecycle

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def without_tolerance(monkeypatch):
    monkeypatch.setattr(lifecycle, "_PREVENTED_S", 0)


@pytest.mark.parametrize(
    "server",
    [pytest.param("hashslot", marks=pytest.mark.ci), pytest.param("redis-server", marks=pytest.mark.real_redis)],
)
def test_sentinels_replace_a_full_master_and_demote_it_after_heal(server):
    with hashslot.Sentinel(replicas=1, sentinels=1, server=server) as servers:
        full = servers.master
        full.call("SET", "key", 1)
        servers.wait_for_replicas()
        servers.out_of_memory(full)
        assert servers.fail_over().call("INCR", "key") == 2
        if server == "redis-server":  # Hashslot's Sentinels demote it with FAILOVER, which needs no memory.
            with pytest.raises(TimeoutError, match="active faults: out_of_memory on master"):
                servers.wait_until_ok()
        servers.heal()
        assert full.call("GET", "key") == b"2"


def test_only_a_forced_failover_works_without_a_majority_of_sentinels():
    with hashslot.Sentinel(replicas=1, sentinels=2) as servers:
        servers.kill("sentinel-1")
        with pytest.raises(ValueError, match="majority of Sentinels"):
            servers.fail_over(real=True)
        assert servers.fail_over().name == "replica-1"


@pytest.mark.ci
def test_replicas_that_cannot_follow_their_master():
    with hashslot.Replication() as servers:
        for fault in ("lagging", "partition"):
            getattr(servers, fault)("replica-1")
            servers.master.call("INCR", "key")
            with pytest.raises(TimeoutError, match=f"the fault {fault} on replica-1"):
                servers.wait_for_replicas()
            servers.heal()

        loading = servers.loading("replica-1")
        assert servers.fail_over().call("INCR", "key") == 3
        with pytest.raises(TimeoutError, match="active faults: loading"):
            servers.wait_until_ok()
        servers.heal()
        assert loading.call("GET", "key") == b"3"


@pytest.mark.parametrize("fault", ["kill", "pause", "partition"])
def test_a_cluster_that_lacks_a_shard(fault):
    with hashslot.Cluster(replicas=0) as servers:
        getattr(servers, fault)("master-1", noticed=True)
        with pytest.raises(TimeoutError, match=f"active faults: {fault} on master-1"):
            servers.wait_until_ok()


@pytest.mark.parametrize(("count", "appendfsync"), [(2, "everysec"), (2, "always"), (3, "everysec")])
def test_a_partition_waits_for_an_election_after_a_restart_whatever_appendfsync_says(count, appendfsync):
    with hashslot.Shard(replicas=count, directives={"appendonly": True, "appendfsync": appendfsync}) as shard:
        shard.master.call("SET", "order", "paid")
        replicas = shard.replicas
        shard.partition(replicas[:1], noticed=True)
        shard.restart(replicas[0])

        shard.partition(replicas, noticed=True)

        assert any(node.info("replication")["role"] == "master" for node in replicas)
        shard.heal()
        assert shard.master.call("GET", "order") == b"paid"


def test_a_restarted_member_can_elect_the_next_master_at_once():
    with hashslot.Shard() as shard:
        for number in range(1, 4):
            assert shard.master.call("INCR", "orders") == number
            shard.restart(shard.kill(shard.master))
