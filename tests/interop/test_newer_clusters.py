"""Clusters of our nodes with those of Redis 8 or Valkey 9, and the tools of both."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import Any

import pytest

from cluster.admin.address import Address
from cluster.admin.connection import Credentials, connect
from cluster.admin.errors import Refused
from cluster.admin.nodes.view import ClusterView, read_myself
from cluster.admin.slots.key_migration import KeyMigrator, MigrationOptions
from tests.admin.cluster_model import ModelCluster
from tests.admin.fake_user import person_at
from tests.support.clusters import NOT_YET, ClusterFixture, key_slot, nodes_seen_by
from tests.support.real_servers import newer_program
from tests.support.servers import NEWER_KINDS, Kind, ReplyError, Server, hashslot_cli
from tests.support.waiting import eventually

pytestmark = pytest.mark.newer_servers

SLOT = key_slot(b"06S")  # The first one.


@contextmanager
def mixed(kinds: Sequence[Kind], compat_mode: str, **directives: Any) -> Iterator[ClusterFixture]:
    """Start two masters, with a replica each if there are four kinds."""
    cluster = ClusterFixture(2, len(kinds) // 2 - 1, kinds, create="none", **directives)
    for node in cluster.nodes:
        node.directives["cluster-node-timeout"] = 30_000
        node.directives |= {"compatible-with": compat_mode} if node.kind == "ours" else {"cluster-ping-interval": 200}
    with cluster:
        for epoch, replica in enumerate(cluster.nodes[2:], start=3):  # A TAKEOVER needs epochs that differ.
            replica.call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        cluster.form()
        yield cluster.prevent_failovers()


def in_database(server: Server, index: int, *request: Any) -> Any:
    with server.raw() as connection:
        connection.call("SELECT", index)
        return connection.call(*request)


def promote(cluster: ClusterFixture, replica: Server) -> None:
    cluster.wait_in_sync()
    replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
    cluster.wait_ok()
    cluster.wait_in_sync()


@pytest.mark.parametrize("other", NEWER_KINDS)
def test_shards_messages_and_forget_in_a_mixed_cluster(other: Kind) -> None:
    with mixed(["ours", other, other, "ours"], "redis-7.0") as cluster:
        ours, real, real_replica, our_replica = cluster.nodes
        ids = [node.call("CLUSTER", "MYSHARDID") for node in (ours, real)] * 2
        eventually(lambda: [node.call("CLUSTER", "MYSHARDID") for node in cluster.nodes] == ids)
        for sender, receiver in ((ours, real), (real, ours)):
            with receiver.raw() as connection:
                connection.call("SUBSCRIBE", "news")
                sender.call("PUBLISH", "news", "text")
                assert connection.reply() == [b"message", b"news", b"text"]

        promote(cluster, our_replica)
        assert our_replica.restart().call("CLUSTER", "MYSHARDID") == ids[1]

        real_replica.stop()
        eventually(lambda: real.call("CLUSTER", "FORGET", cluster.node_id(real_replica)), ignore=NOT_YET)
        eventually(lambda: cluster.node_id(real_replica) not in nodes_seen_by(ours))
        assert not any("unknown extension" in node.log_text() for node in cluster.nodes)


def test_open_slots_outlast_failovers_in_both_directions() -> None:
    with mixed(["ours", "valkey-9.1", "valkey-9.1", "ours"], "valkey-9.1") as cluster:
        source, target, source_replica, target_replica = cluster.nodes
        for master in (source, target):
            eventually(lambda master=master: "state=online" in master.info()["slave0"])  # type: ignore[misc]
        migrating = ("CLUSTER", "SETSLOT", SLOT, "MIGRATING", cluster.node_id(target), "TIMEOUT")
        source_replica.pause()
        with pytest.raises(ReplyError, match="NOREPLICAS"):
            source.call(*migrating, 50)
        assert not cluster.view_of(source, on=source).migrating
        source_replica.resume()

        target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.node_id(source), "TIMEOUT", 0)
        source.call(*migrating, 0)
        promote(cluster, source_replica)
        promote(cluster, target_replica)
        assert cluster.view_of(source_replica, on=source_replica).migrating == {SLOT}
        assert cluster.view_of(target_replica, on=target_replica).importing == {SLOT}
        to_new_target = f"[{SLOT}->-{cluster.node_id(target_replica)}]".encode()
        eventually(lambda: to_new_target in source.call("CLUSTER", "NODES"))

        source_replica.call("SET", "b", 1)
        eventually(lambda: source.call("DBSIZE") == 1, ignore=NOT_YET)
        source.call("CLUSTER", "REPLICATE", "NO", "ONE")
        assert source.call("DBSIZE") == 0
        assert source.call("CLUSTER", "MYSHARDID") != source_replica.call("CLUSTER", "MYSHARDID")
        eventually(lambda: cluster.view_of(source, on=target).is_master)


def test_a_full_synchronisation_brings_the_open_slots_in_both_directions() -> None:
    with mixed(["ours", "valkey-9.1", "valkey-9.1", "ours"], "valkey-9.1") as cluster:
        source, target, source_replica, target_replica = cluster.nodes
        shards = ((source, source_replica), (target, target_replica))
        for master, replica in shards:
            replica.call("CLUSTER", "REPLICATE", "NO", "ONE")
            eventually(lambda master=master: "slave0" not in master.info())  # type: ignore[misc]
        target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.node_id(source))
        source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", cluster.node_id(target))

        for master, replica in shards:
            replica.call("CLUSTER", "REPLICATE", cluster.node_id(master))

        eventually(lambda: cluster.view_of(source_replica, on=source_replica).migrating == {SLOT})
        eventually(lambda: cluster.view_of(target_replica, on=target_replica).importing == {SLOT})


@pytest.mark.parametrize(("other", "compat_mode"), [("valkey-9.1", "valkey-9.1"), ("ours", "redis-7.0")])
def test_both_tools_move_all_databases(other: Kind, compat_mode: str) -> None:
    with mixed([other, "ours"], compat_mode, cluster_databases=4) as cluster:
        first, second = cluster.nodes
        ids = [cluster.node_id(node) for node in cluster.nodes]
        for index in (0, 1, 3):
            in_database(first, index, "SET", "06S", index)

        def assert_all_on(node: Server) -> None:
            cluster.wait_ok()
            assert [in_database(node, index, "GET", "06S") for index in range(4)] == [b"0", b"1", None, b"3"]

        done = hashslot_cli("reshard", first.address, "--from", ids[0], "--to", ids[1], "--slots", "3", "--yes")
        assert done.returncode == 0, done.stdout + done.stderr
        assert_all_on(second)
        assert "3 keys in 2 masters" in hashslot_cli("info", first.address).stdout

        words = f"--cluster reshard {first.address} --cluster-from {ids[1]} --cluster-to {ids[0]} --cluster-slots 3"
        subprocess.run([newer_program("valkey-cli"), *words.split(), "--cluster-yes"], check=True, timeout=200)
        assert_all_on(first)


def test_one_scan_meets_all_keys_and_clients_get_announced_addresses() -> None:
    with mixed(["ours", "valkey-9.1"], "valkey-9.1") as cluster:
        keys = {b"%d" % number for number in range(300)} | {b"{b}%d" % number for number in range(1500)}
        with cluster.client() as client:
            client.mset_nonatomic(dict.fromkeys(keys, 1))

        cursor = b"0"
        pages: list[list[bytes]] = []
        while cursor != b"0" or not pages:
            cursor, page = cluster.nodes[key_slot(cursor) // 8192].call("CLUSTERSCAN", cursor, "COUNT", 50)
            pages.append(page)
        assert {key for page in pages for key in page} == keys
        assert max(map(len, pages)) < 200

        def redirection(node: Server, key: str) -> str:
            with node.raw() as connection:
                return str(connection.ask("GET", key)).split()[-1]

        for node in cluster.nodes:
            node.call("CONFIG", "SET", "cluster-announce-client-ipv4", "127.0.0.9", "cluster-announce-client-port", 9)
        eventually(lambda: list(map(redirection, cluster.nodes, "ab")) == ["127.0.0.9:9"] * 2)


def test_a_move_leaves_no_key_behind() -> None:
    cluster = ClusterFixture(2)
    first, second = cluster.nodes
    first.directives["cluster-databases"] = 2
    with cluster, ExitStack() as stack:
        links = [connect(Address("127.0.0.1", node.port), Credentials()) for node in cluster.prevent_failovers().nodes]
        source, target = (read_myself(stack.enter_context(closing(link))) for link in links)
        mover = KeyMigrator(person_at(ModelCluster()).context, ClusterView([source, target]), MigrationOptions())

        group = mover.group([SLOT, SLOT + 1], source, target)
        first.call("SET", "06S", "written after the empty slots were listed")
        assert mover.move_together(group, source, target) == {SLOT: 1, SLOT + 1: 0}
        assert second.call("EXISTS", "06S")

        in_database(first, 1, "SET", "b", 1)
        with pytest.raises(Refused, match="has keys in database 1"):
            mover.move(key_slot(b"b"), source, target)
        assert not cluster.view_of(second, on=second).importing
