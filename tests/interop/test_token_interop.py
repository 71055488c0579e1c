"""The cluster token with processes: beside Redis, with TLS, and in the CLI."""

from __future__ import annotations

import pytest

from tests.support.certificates import shared_certificates
from tests.support.clusters import ClusterFixture, meet, nodes_seen_by
from tests.support.ports import lease_port
from tests.support.servers import OurNode, RealRedis, hashslot_cli
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

pytestmark = pytest.mark.real_redis

TOKEN, OTHER = "secret-one-0123456789", "secret-two-0123456789"


def test_redis_joins_only_while_the_token_is_optional() -> None:
    with OurNode(cluster=True, cluster_token=TOKEN) as ours, RealRedis(cluster=True) as real:
        real.call("CLUSTER", "MEET", "127.0.0.1", ours.port, ours.bus_port)
        ours.call("CLUSTER", "MEET", "127.0.0.1", real.port, real.bus_port)
        eventually(lambda: ours.log_text().count("it presented no cluster-token") == 2)
        assert real.cluster_info()["cluster_stats_messages_received"] == "0"
        assert ours.cluster_info()["cluster_stats_messages_received"] == "0"

        ours.call("CONFIG", "SET", "cluster-token", f"{TOKEN} none")
        meet(ours, real)
        eventually(lambda: ours.cluster_info().get("cluster_stats_messages_pong_received"))
        # The check sees only open links, and a node may reopen its outbound link at any time.
        eventually(lambda: {link[1] for link in ours.call("CLUSTER", "LINKS")} == {b"to", b"from"})
        with pytest.raises(ReplyError, match=f"would disconnect the node 127.0.0.1:{real.port}"):
            ours.call("CONFIG", "SET", "cluster-token", TOKEN)


@pytest.mark.parametrize("token", [OTHER, "none"])
def test_the_cli_names_differing_tokens(token: str) -> None:
    with OurNode(cluster=True, cluster_token=TOKEN) as one, OurNode(cluster=True, cluster_token=token) as other:
        done = hashslot_cli("meet", one.address, other.address)
        output = done.stdout + done.stderr

        assert done.returncode
        assert "do not have the same cluster-token" in output
        assert "secret-" not in output + one.log_text() + other.log_text()


def test_a_token_together_with_tls() -> None:
    cluster = ClusterFixture(masters=2, cluster_token=TOKEN, tls_cluster="yes", **shared_certificates().directives())
    leases = [lease_port() for _ in cluster.nodes]
    try:
        for node, lease in zip(cluster.nodes, leases, strict=True):
            node.directives |= {"tls-port": lease.port, "cluster-port": node.bus_port}
        with cluster:
            first, second = cluster.prevent_failovers().nodes
            assert len(nodes_seen_by(first)) == 2
            second.stop()
            second.directives["cluster-token"] = OTHER
            second.start()
            eventually(lambda: "it has a different cluster-token" in first.log_text())
    finally:
        cluster.close()
        for lease in leases:
            lease.release()
