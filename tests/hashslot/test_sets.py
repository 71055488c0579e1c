"""Tests of the four kinds of sets: start, use, reset and stop."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest

import hashslot
from tests.support.processes import lives
from tests.support.waiting import eventually


@pytest.mark.parametrize("set_class", [hashslot.Node, hashslot.Replication, hashslot.Sentinel, hashslot.Cluster])
@pytest.mark.slow
def test_a_set_starts_serves_and_leaves_nothing(set_class: type[hashslot.ServerSet]) -> None:
    with set_class() as servers:
        pids, directory = [node.pid for node in servers.nodes], servers.directory
        with servers.client() as client:
            client.set("order:17", "paid")
            servers.reset()
            assert client.get("order:17") is None
        assert int(servers.nodes[0].info("memory")["used_memory"]) > 100_000
        # The node serves clients while it ends its start.
        assert eventually(lambda: "Ready to accept connections" in servers.nodes[0].log)

    assert directory is not None
    assert not directory.exists()
    for pid in pids:
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


@pytest.mark.parametrize("directives", [{}, {"appendonly": "yes"}, {"durable-writes": "yes"}], ids=str)
@pytest.mark.slow
def test_every_node_of_a_healthy_cluster_names_all_replicas_to_clients(directives: dict[str, str]) -> None:
    def listed() -> list[set[int]]:
        return [{port for _, port, *_ in node.call("CLUSTER", "SLOTS")[0][2:]} for node in cluster.nodes]

    with hashslot.Cluster(masters=1, replicas=2, directives=directives) as cluster:
        ports = {node.port for node in cluster.nodes}
        assert listed() == [ports] * 3

        cluster.restart(cluster.kill("replica-1"))
        cluster.wait_until_ok()
        assert listed() == [ports] * 3


@pytest.mark.slow
def test_a_successor_serves_at_once_in_a_cluster_that_has_just_started() -> None:
    with hashslot.Cluster() as cluster:
        cluster.kill(cluster.master_of("order:17"))
        assert cluster.master_of("order:17").call("SET", "order:17", "paid") == b"OK"


def test_what_a_client_changed_is_undone_between_tests() -> None:
    with hashslot.Replication(replicas=1) as servers:
        pids = [node.pid for node in servers.nodes]
        servers.client().set("order:17", "paid")
        servers.reset()
        assert [node.pid for node in servers.nodes] == pids
        assert servers.nodes[1].client().dbsize() == 0

        servers.client().config_set("maxmemory", "1mb")
        servers.reset()
        assert servers.client().config_get("maxmemory") == {"maxmemory": "0"}

        servers.nodes[1].client().replicaof("NO", "ONE")
        servers.reset()
        assert servers.nodes[1].info("replication")["role"] == "slave"


def test_parts_of_a_reply_do_not_stay_behind_when_a_server_is_missing() -> None:
    from hashslot.server import ask_all

    with hashslot.Replication(replicas=1) as servers:
        servers.kill("replica-1")
        with pytest.raises(OSError):
            ask_all(servers.nodes, ("PING",))
        assert servers.nodes[0].call("ECHO", "paid") == b"paid"


def test_a_server_that_disconnected_all_clients_can_be_asked() -> None:
    with hashslot.Node() as server:
        server.call("PING")
        server.client().client_kill_filter(_type="normal")
        assert server.call("ECHO", "paid") == b"paid"


@pytest.mark.linux
@pytest.mark.slow
def test_servers_end_with_the_process_that_forked_them() -> None:
    with hashslot.Node() as server:
        pid, directory = server.nodes[0].pid, server.directory
        fork_server = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
        os.kill(fork_server, signal.SIGKILL)
        eventually(lambda: not lives(pid))
    assert directory is not None
    assert not directory.exists()
    with hashslot.Node() as server:
        assert server.call("PING") == b"PONG"


@pytest.mark.slow
def test_a_server_returns_after_debug_restart() -> None:
    with hashslot.Node() as server:
        server.call("SET", "order:17", "paid")
        server.call("SAVE")
        with pytest.raises(ConnectionError):
            server.call("DEBUG", "RESTART")
        server.wait_until_ok()
        server.wait_for(lambda: server.call("GET", "order:17") == b"paid")
