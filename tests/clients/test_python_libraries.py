"""valkey-py and valkey-glide: commands, and their client-side caches. tests/interop has the tests of redis-py."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from typing import Any

import glide_sync as glide
import pytest
import valkey

import hashslot
from tests.support.waiting import eventually

_TIMEOUT_MS = 60_000


def _valkey_py(servers: hashslot.ServerSet, *, cache: bool = False) -> Any:
    kind = valkey.ValkeyCluster if isinstance(servers, hashslot.Cluster) else valkey.Valkey
    return kind.from_url(servers.url, **({"protocol": 3, "cache_enabled": True} if cache else {}))


def _glide(servers: hashslot.ServerSet, *, cache: bool = False) -> Any:
    if isinstance(servers, hashslot.Cluster):
        kind, configuration = glide.GlideClusterClient, glide.GlideClusterClientConfiguration
        advanced = glide.AdvancedGlideClusterClientConfiguration
    else:
        kind, configuration = glide.GlideClient, glide.GlideClientConfiguration
        advanced = glide.AdvancedGlideClientConfiguration
    return kind.create(
        configuration(
            [glide.NodeAddress(servers.nodes[0].host, servers.nodes[0].port)],
            request_timeout=_TIMEOUT_MS,
            advanced_config=advanced(connection_timeout=_TIMEOUT_MS),
            client_side_cache=glide.ClientSideCache.create(1024, 0, server_assisted=True) if cache else None,
        )
    )


def test_commands_of_valkey_py(servers: hashslot.ServerSet) -> None:
    with closing(_valkey_py(servers)) as client:
        assert client.pipeline().set("a", "1").incr("b").zadd("c", {"m": 1.1}).execute() == [True, 1, 1]
        assert client.zrank("c", "m", withscore=True)[0] == 0
        assert client.zscore("c", "m") == 1.1
        assert client.eval("return redis.call('INCR', KEYS[1])", 1, "a") == 2
        assert client.hsetex("h", "f", "v", ex=1000) == 1
        assert 0 < client.execute_command("HTTL", "h", "FIELDS", 1, "f")[0] <= 1000
        assert sorted(client.scan_iter()) == [b"a", b"b", b"c", b"h"]


def test_commands_of_valkey_glide(servers: hashslot.ServerSet) -> None:
    batch = glide.ClusterBatch if isinstance(servers, hashslot.Cluster) else glide.Batch
    with closing(_glide(servers)) as client:
        assert client.exec(batch(is_atomic=True).set("a", "1").incr("a"), raise_on_error=True) == ["OK", 2]
        assert client.zadd("c", {"m": 1.1}) == 1
        assert client.zrank_withscore("c", "m") == [0, 1.1]
        assert client.invoke_script(glide.Script("return redis.call('INCR', KEYS[1])"), keys=["a"]) == 3
        assert client.hset("h", {"f": "v"}) == 1
        assert client.hexpire("h", 1000, ["f", "missing"]) == [1, -2]
        assert 0 < client.httl("h", ["f"])[0] <= 1000
        assert client.mget(["a", "b"]) == [b"3", None]


@pytest.mark.parametrize("connect", [_valkey_py, _glide])
def test_a_client_reads_from_its_cache_until_the_key_changes(
    servers: hashslot.ServerSet, connect: Callable[..., Any]
) -> None:
    master = servers.master_of("k")
    master.call("SET", "k", "old")
    with closing(connect(servers, cache=True)) as client:
        with servers.record() as record:
            assert [client.get("k") for _ in range(5)] == [b"old"] * 5
        assert record.names == ["GET"]

        master.call("SET", "k", "new")
        eventually(lambda: client.get("k") == b"new")
