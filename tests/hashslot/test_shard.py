"""A shard with plain ports, as the tests of an application without cluster support use it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import redis

import hashslot


@pytest.fixture(scope="module")
def running() -> Iterator[hashslot.Shard]:
    with hashslot.Shard(username="shop", password="secret", service_name="jobs") as servers:
        yield servers


@pytest.fixture
def shard(running: hashslot.Shard) -> hashslot.Shard:
    running.reset()
    return running


def test_each_url_leads_to_the_master_and_a_reset_empties_all_databases(shard: hashslot.Shard) -> None:
    pids = [node.pid for node in shard.nodes]
    for count, url in enumerate([*shard.urls, shard.environment["REDIS_URL"]], start=1):
        with redis.Redis.from_url(f"{url}/15") as client:
            assert client.pipeline().incr("a").incr("b").execute() == [count, count]
    assert shard.keys_without_expiry() == [b"a", b"b"]

    shard.reset()
    assert [node.info("keyspace") for node in shard.nodes] == [{}, {}, {}]
    assert [node.pid for node in shard.nodes] == pids


def test_the_variables_name_the_plain_ports_as_sentinels(shard: hashslot.Shard) -> None:
    variables = shard.environment
    addresses = [address.split(":") for address in variables["REDIS_NODES"].split(",")]
    login = {"username": variables["REDIS_SENTINEL_USERNAME"], "password": variables["REDIS_SENTINEL_PASSWORD"]}
    sentinel = redis.Sentinel([(host, int(port)) for host, port in addresses], sentinel_kwargs=login)
    _, port = sentinel.discover_master(variables["REDIS_SENTINEL_SERVICE"])
    assert port != shard.master.port
    assert shard.node(port) is shard.master
    assert variables["REDIS_SENTINEL_URL"] == shard.url_for("celery")
    assert shard.settings_for("ioredis")["sentinelUsername"] == "shop"


@pytest.mark.slow
def test_clients_outlast_the_master(shard: hashslot.Shard) -> None:
    with shard.client(db=3) as client, redis.Redis.from_url(f"{shard.url}/3") as by_url:
        assert by_url.incr("orders") == 1
        first = shard.kill(shard.master)
        assert (client.incr("orders"), by_url.incr("orders")) == (2, 3)

        shard.restart(first)
        shard.wait_until_ok()
        second = shard.master
        assert shard.fail_over() is not second
        assert (client.incr("orders"), by_url.incr("orders")) == (4, 5)


@pytest.mark.slow
def test_without_a_quorum_the_master_refuses_writes(shard: hashslot.Shard) -> None:
    master = shard.master
    shard.without_quorum()
    with pytest.raises(hashslot.ReplyError, match="CLUSTERDOWN"):
        master.call("SET", "a", "1")


def test_a_shard_refuses_what_it_cannot_start() -> None:
    with pytest.raises(hashslot.Unsupported, match="a plain port needs Hashslot's server"):
        hashslot.Shard(server="redis-server")
    with pytest.raises(hashslot.StartError, match="give the option plain_port"):
        hashslot.Shard(directives={"cluster-plain-port": 6379}).start()
    with pytest.raises(hashslot.StartError, match="needs replicas"):
        hashslot.Shard(replicas=0).start()
