"""The client-side cache of redis-py under each setting, set up as docs/reference/compatibility-modes.md says."""

from __future__ import annotations

import pytest
import redis
from redis.cache import CacheConfig
from redis.connection import CacheProxyConnection

from cluster.base.compat.table import COMPAT_MODES, REDIS_7_0, VALKEY_9_1
from tests.support.clusters import ClusterFixture
from tests.support.waiting import eventually

_RELAXED_CHECKS = {REDIS_7_0: ("MIN_ALLOWED_VERSION", "7.0.0"), VALKEY_9_1: ("DEFAULT_SERVER_NAME", "valkey")}


@pytest.mark.parametrize("compat_mode", COMPAT_MODES)
def test_redis_py_reads_from_its_cache_until_the_key_changes(compat_mode: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with ClusterFixture(1, compatible_with=compat_mode) as cluster:
        (node,) = cluster.nodes
        if compat_mode in _RELAXED_CHECKS:
            with pytest.raises(redis.ConnectionError, match=r"Redis 7\.4 or later"):
                node.client(protocol=3, cache_config=CacheConfig()).ping()
            monkeypatch.setattr(CacheProxyConnection, *_RELAXED_CHECKS[compat_mode])
        for connect in (node.client, cluster.client):
            node.call("SET", "k", "old")
            node.call("CONFIG", "RESETSTAT")
            with connect(protocol=3, cache_config=CacheConfig()) as client:
                assert [client.get("k") for _ in range(5)] == [b"old"] * 5
                assert node.info("commandstats")["cmdstat_get"].startswith("calls=1,")
                node.call("SET", "k", "new")
                eventually(lambda client=client: client.get("k") == b"new")  # type: ignore[misc]
