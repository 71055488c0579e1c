"""A graceful shutdown of a master whose replica is a redis-server."""

from __future__ import annotations

import pytest

from tests.support.clusters import ClusterFixture
from tests.support.replication import in_sync
from tests.support.waiting import eventually

pytestmark = pytest.mark.real_redis


@pytest.mark.parametrize("fits", [False, True])
def test_redis_takes_over_and_saves_only_if_the_data_fits_below_its_maxmemory(fits: bool) -> None:
    with ClusterFixture(1, 1, kind=["ours", "real"], failover_behavior="hashslot", save="3600 1") as cluster:
        master, replica = cluster.nodes
        master.call("MSET", "{k}large", bytes(3 << 20), "{k}unsaved", "")
        in_sync(master, replica)
        replica.call("CONFIG", "SET", "maxmemory", "50mb" if fits else "2mb")

        master.stop()

        assert (replica.call("ROLE")[0] == b"master") is fits
        if fits:
            eventually(lambda: b"{k}unsaved" in (replica.directory / "dump.rdb").read_bytes())
