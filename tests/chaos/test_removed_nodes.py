"""Pub/Sub on a node that has left its cluster."""

from __future__ import annotations

import pytest

from tests.support.clusters import ClusterFixture
from tests.support.waiting import eventually


@pytest.mark.ci
@pytest.mark.parametrize("word", ["SOFT", "PUBSUB"])
def test_removed_node_disconnects_subscribers_and_refuses_pubsub_through_restarts_until_it_is_met(word: str) -> None:
    with ClusterFixture(masters=1, replicas=1) as cluster:
        master, replica = cluster.nodes
        with replica.raw() as subscriber:
            subscriber.send("SUBSCRIBE", "news")
            eventually(lambda: replica.call("PUBSUB", "CHANNELS"))

            replica.call("CLUSTER", "RESET", word)

            assert replica.call("CLIENT", "LIST", "TYPE", "pubsub") == b""
        replica.kill9()
        replica.restart()
        for request in ("SUBSCRIBE", "news"), ("PSUBSCRIBE", "*"), ("PUBLISH", "news", "text"):
            with pytest.raises(Exception, match="removed from its cluster"):
                replica.call(*request)
        master.call("CLUSTER", "MEET", "127.0.0.1", replica.port, replica.bus_port)
        eventually(lambda: "leftCluster" not in (replica.directory / "nodes.conf").read_text())
        assert replica.call("PUBLISH", "news", "text") == 0
