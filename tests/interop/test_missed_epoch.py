"""A replica that missed the last config epoch of its master is elected, also with voters or a candidate of Redis."""

from __future__ import annotations

import pytest

from tests.support.clusters import ClusterFixture, nodes_seen_by
from tests.support.servers import Kind, make_server
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

DIRECTIVES = {"cluster_node_timeout": 1000, "cluster_replica_validity_factor": 0}


@pytest.mark.parametrize(("voters", "candidate"), [("real", "ours"), ("ours", "real")])
def test_a_replica_that_missed_an_epoch_is_elected(voters: Kind, candidate: Kind) -> None:
    with (
        ClusterFixture(3, 0, voters, **DIRECTIVES) as cluster,
        make_server(candidate, cluster=True, **DIRECTIVES) as successor,
    ):
        master, *others = cluster.nodes
        master_id, successor_id = cluster.node_id(master), successor.call("CLUSTER", "MYID").decode()
        # Until its restart, also on a busy machine.
        successor.call("CONFIG", "SET", "cluster-replica-no-failover", "yes")
        eventually(lambda: master.call("SET", "b", "kept"), ignore=(ReplyError,))
        for node in cluster.nodes:
            node.call("CLUSTER", "MEET", "127.0.0.1", successor.port)
        eventually(lambda: successor.call("CLUSTER", "REPLICATE", master_id), ignore=(ReplyError,))
        eventually(
            lambda: successor.info()["master_link_status"] == "up" and successor.cluster_info()["cluster_state"] == "ok"
        )
        eventually(lambda: all(nodes_seen_by(node)[successor_id].master_id for node in others), ignore=(KeyError,))
        # A replica that restarts is elected only if its nodes.conf has the master's slots and the synchronisation.
        eventually(lambda: "foreignData" not in (successor.directory / "nodes.conf").read_text())
        successor.call("CLUSTER", "SAVECONFIG")
        successor.call("SAVE")
        successor.kill9()
        epoch = int(master.call("CLUSTER", "BUMPEPOCH").removeprefix(b"BUMPED "))
        eventually(lambda: all(nodes_seen_by(node)[master_id].config_epoch == epoch for node in others))
        master.kill9()

        successor.start()

        eventually(lambda: successor.info()["role"] == "master")
        assert eventually(lambda: successor.call("GET", "b"), ignore=(ReplyError,)) == b"kept"
