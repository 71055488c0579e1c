"""Search in a cluster of real processes: over TLS with a password, beside Redis, and with the CLI."""

from __future__ import annotations

import pytest

from cluster.admin.errors import Refused
from tests.support.certificates import shared_certificates
from tests.support.clusters import ClusterFixture
from tests.support.loading import tool
from tests.support.servers import OurNode, RealRedis
from tests.support.wire import ReplyError

CREATE = ("FT.CREATE", "i", "SCHEMA", "t", "TAG")
COUNT = ("FT.SEARCH", "i", "@t:{x}", "LIMIT", 0, 0)


def test_nodes_with_tls_and_a_password_need_no_further_setting() -> None:
    with ClusterFixture(2, tls=shared_certificates()) as cluster:
        first, second = cluster.prevent_failovers().nodes
        first.call("HSET", "b", "t", "x")
        second.call("HSET", "a", "t", "x")
        first.call(*CREATE)
        second.call("CONFIG", "SET", "requirepass", "secret")
        with first.raw() as link:
            link.call("CONFIG", "SET", "requirepass", "secret")

            assert link.call(*COUNT) == [2]


def test_a_master_of_redis_is_named_by_the_query_and_by_doctor() -> None:
    with ClusterFixture(2, kind=["ours", "real"]) as cluster:
        ours, real = cluster.prevent_failovers().nodes
        ours.call(*CREATE)

        with pytest.raises(ReplyError, match=f"master {real.address} cannot search"):
            ours.call(*COUNT)
        assert f"search index i is missing or differs on {real.address}" in tool("doctor", ours.address)


def test_a_hand_over_to_a_node_without_search_is_refused() -> None:
    with ClusterFixture(1) as cluster, RealRedis(cluster=True) as new:
        (old,) = cluster.nodes
        old.call(*CREATE)

        with pytest.raises(Refused, match="would lack the search index i"):
            tool("hand-over", old.address, new.address, "--yes")


def test_import_brings_the_indexes() -> None:
    with OurNode() as source, ClusterFixture(2) as cluster:
        first, second = cluster.prevent_failovers().nodes
        source.call(*CREATE)
        for key in "ab":
            source.call("HSET", key, "t", "x")

        tool("import", first.address, "--from", source.address, "--copy")

        assert second.call(*COUNT) == [2]
