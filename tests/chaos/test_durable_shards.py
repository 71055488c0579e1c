"""Durable shards of real processes: held replies, elections and restarts."""

from __future__ import annotations

import select
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.support.certificates import shared_certificates
from tests.support.clusters import NOT_YET, ClusterFixture
from tests.support.durable import SETTLE_SECONDS, DurableCluster
from tests.support.history import assert_failover, last_failover
from tests.support.servers import OurNode, Server, hashslot_cli
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, ReplyError, encode

pytestmark = pytest.mark.slow


@contextmanager
def stopped(nodes: list[Server]) -> Iterator[None]:
    for node in nodes:
        node.pause()
    yield
    for node in nodes:
        node.resume()


def assert_held(node: Server, connection: RawConnection, *requests: tuple[str, ...]) -> None:
    """Send requests, wait until the node has run the last one, and check that no reply has come."""

    def calls() -> str | None:
        return node.info("commandstats").get(f"cmdstat_{requests[-1][0].lower()}")

    before = calls()
    connection.sendall(b"".join(encode(*request) for request in requests))
    eventually(lambda: calls() != before)
    assert_silent(node, connection)


def assert_silent(node: Server, connection: RawConnection) -> None:
    node.call("PING")  # The pass that could have sent something is over then.
    assert not select.select([connection.sock], [], [], 0)[0]


def test_replies_wait_for_a_majority() -> None:
    with DurableCluster(notify_keyspace_events="E$") as cluster:
        master, *replicas = cluster.nodes
        assert len(master.call("CLUSTER", "SLOTS")[0][2:]) == len(cluster.nodes)
        assert b"client|durable" in master.call("COMMAND", "LIST")
        assert master.call("COMMAND", "DOCS", "CLIENT")
        with master.raw() as writer, master.raw() as reader, master.raw() as blocked, master.raw() as subscriber:
            subscriber.call("SUBSCRIBE", "__keyevent@0__:set")
            assert_held(master, blocked, ("BLPOP", "list", "0"))
            with stopped(replicas):
                assert_held(master, writer, ("SET", "k", "1"), ("ECHO", "next"))
                assert_held(master, writer, ("EVAL", "return redis.call('RPUSH', KEYS[1], 'x')", "1", "list"))
                assert_held(master, writer, ("QUIT",))
                assert_held(master, reader, ("GET", "k"))
                assert_silent(master, blocked)
                assert_silent(master, subscriber)
            assert writer.recv_until_closed() == b"+OK\r\n$4\r\nnext\r\n:1\r\n+OK\r\n"
            assert (reader.reply(), blocked.reply(), subscriber.reply()[2]) == (b"1", [b"list", b"x"], b"k")

        with stopped(replicas[:1]), replicas[1].raw() as reader:
            assert master.call("INCR", "k") == 2
            reader.call("READONLY")
            assert reader.call("GET", "k") == b"2"

        with master.raw() as writer:
            for replica in replicas:
                replica.pause()
            assert_held(master, writer, ("INCR", "k"))
            master.call("CONFIG", "SET", "cluster-node-timeout", 200)
            assert writer.recv_until_closed() == b""
        eventually(lambda: master.cluster_info()["durable_state"] == "fail")
        with pytest.raises(ReplyError, match="does not reach a majority"):
            master.call("SET", "other", "1")
        assert master.call("DBSIZE") == 1


@pytest.mark.parametrize(
    "directives",
    [
        pytest.param(lambda: {"tls": shared_certificates()}, id="tls"),
        pytest.param(lambda: {"compatible_with": "redis-8.0", "appendonly": "yes"}, id="redis-8.0"),
        pytest.param(lambda: {"compatible_with": "valkey-9.1", "cluster_databases": 2}, id="valkey-9.1"),
        pytest.param(lambda: {"compatible_with": "valkey-9.1", "appendonly": "yes"}, id="valkey-9.1-with-files"),
    ],
)
def test_other_settings_keep_the_promise(directives: Callable[[], dict[str, Any]]) -> None:
    with DurableCluster(**directives()) as cluster:
        first, *replicas = cluster.nodes
        with first.raw() as writer:
            writer.call("PING")  # With TLS, this reads the session tickets too.
            with stopped(replicas):
                assert_held(first, writer, ("HSETEX", "h", "EX", "1000", "FIELDS", "1", "f", "v"))
            assert writer.reply() == 1
        first.kill9()
        second = cluster.elected(replicas)
        assert second.call("HINCRBY", "h", "n", 1) == 1
        first.restart()
        cluster.wait_in_sync()
        cluster.wait_agreement(SETTLE_SECONDS)
        first.call("CLUSTER", "FAILOVER")
        assert cluster.elected([first]).call("HMGET", "h", "f", "n") == [b"v", b"1"]
        assert first.call("HTTL", "h", "FIELDS", 1, "f")[0] > 0


def test_on_request_holds_only_the_clients_that_ask_and_can_be_turned_off() -> None:
    with DurableCluster(replicas=1, durable_writes="on-request") as cluster:
        master, replica = cluster.nodes
        with master.raw() as careful:
            careful.call("CLIENT", "DURABLE", "ON")
            with stopped([replica]):
                assert master.call("SET", "k", "1") == b"OK"
                assert_held(master, careful, ("GET", "k"), ("RESET",))
            assert (careful.reply(), careful.reply()) == (b"1", b"RESET")
            careful.call("CLIENT", "DURABLE", "ON")
            master.call("CONFIG", "SET", "durable-writes", "no")
            assert careful.recv_until_closed() == b""
        eventually(lambda: "durable_state" not in replica.cluster_info())
        assert replica.call("CONFIG", "GET", "durable-writes")[1] == b"no"
        with pytest.raises(ReplyError, match="needs durable-writes"):
            master.call("CLIENT", "DURABLE", "ON")
        master.call("CONFIG", "SET", "durable-writes", "yes")
        cluster.wait_in_sync()
        assert master.call("INCR", "k") == 2
        assert replica.call("CONFIG", "GET", "durable-writes")[1] == b"yes"


@pytest.mark.story
def test_a_shard_that_loses_its_files_survives_its_masters_but_not_the_loss_of_a_majority() -> None:
    with DurableCluster(create="hashslot-cli", durable_writes="no", save='""') as cluster:
        first = cluster.elected()
        assert "has 3 of 3 members. It survives the failure of 1" in hashslot_cli("check", first.address).stdout
        assert first.call("INCR", "k") == 1
        first.kill9()
        shutil.rmtree(first.directory / "appendonlydir")
        first.restart()  # It is empty, and its nodes.conf calls it master.
        second = cluster.elected()
        assert second is not first
        assert second.call("INCR", "k") == 2
        # The election begins before or after the return of the master.
        eventually(lambda: last_failover(second.port)["cause"] in ("crash", "restart"))

        cluster.wait_in_sync()
        cluster.wait_agreement(SETTLE_SECONDS)
        second.stop()
        third = cluster.elected()
        assert third.call("INCR", "k") == 3
        assert_failover(third.port, cause="planned-stop", lost_writes=0)

        (survivor,) = set(cluster.running) - {third}
        third.kill9()
        for node in (second, third):
            shutil.rmtree(node.directory / "appendonlydir")
            node.restart()
        with pytest.raises(ReplyError, match="CLUSTERDOWN"):
            third.call("GET", "k")
        survivor.call("CLUSTER", "FAILOVER", "TAKEOVER")
        cluster.wait_in_sync()
        assert survivor.call("INCR", "k") == 4
        assert "lacks all writes after position" in survivor.log_text()
        assert "Starting the new shard" in survivor.log_text()
        assert_failover(survivor.port, cause="command", command="CLUSTER FAILOVER TAKEOVER", votes=0, loss="possible")


@pytest.mark.ci
def test_a_script_whose_master_is_replaced_meanwhile_is_not_acknowledged() -> None:
    script = "redis.call('SET', KEYS[1], 'new') while redis.call('PUBSUB', 'NUMPAT') > 0 do end return 1"
    with DurableCluster(busy_reply_threshold=10) as cluster:
        master, *replicas = cluster.nodes
        master.call("SET", "k", "old")
        with master.raw() as writer:
            with master.raw() as brake, master.raw() as observer:  # The script runs until `brake` is closed.
                brake.call("PSUBSCRIBE", "*")
                writer.send("EVAL", script, 1, "k")
                eventually(lambda: str(observer.ask("PING")).startswith("BUSY"))
                replicas[0].call("CLUSTER", "FAILOVER", "FORCE")
                successor = cluster.elected(replicas)
            assert writer.recv_until_closed() == b""
        eventually(lambda: not cluster.is_master(master), ignore=NOT_YET)
        cluster.wait_in_sync()
        with master.raw() as reader:
            reader.call("READONLY")
            assert successor.call("GET", "k") == reader.call("GET", "k") == b"old"


def test_a_majority_returns_from_its_append_only_files() -> None:
    with DurableCluster(appendonly="yes", appendfsync="always") as cluster:
        master, witness, lagging = cluster.nodes
        lagging.kill9()
        master.call("SET", "k", "kept")
        master.kill9()
        witness.call("BGREWRITEAOF")
        eventually(lambda: witness.info("persistence")["aof_rewrite_in_progress"] == "0")
        witness.kill9()
        for node in (lagging, witness):
            node.restart()
        assert cluster.elected() is witness
        assert witness.call("GET", "k") == b"kept"
        assert_failover(witness.port, cause="crash", votes=2)


def test_a_shard_returns_from_the_snapshots_of_its_shutdown() -> None:
    with DurableCluster(replicas=1, save="3600 1") as cluster:
        cluster.nodes[0].call("SET", "k", "kept")
        for node in reversed(cluster.nodes):
            node.stop()
        for node in cluster.nodes:
            node.restart()
        assert cluster.elected().call("GET", "k") == b"kept"
        assert_failover(cluster.elected().port, cause="restart")


@pytest.mark.slow
@pytest.mark.release  # In CI, the simulator checks this.
def test_the_snapshot_of_an_uncommitted_flushall_does_not_continue_the_stream() -> None:
    with DurableCluster(save="3600 1") as cluster:
        master, *replicas = cluster.nodes
        master.call("SET", "k", "kept")
        snapshot = master.directory / "dump.rdb"
        snapshot.unlink(missing_ok=True)
        with master.raw() as writer:
            writer.sendall(encode("MULTI") + encode("FLUSHALL") + encode("DEBUG", "SLEEP", 100) + encode("EXEC"))
            eventually(snapshot.exists)
            master.kill9()
        cluster.elected(replicas)
        master.restart()
        cluster.wait_in_sync()
        assert [node.call("DBSIZE") for node in cluster.nodes] == [1, 1, 1]


@pytest.mark.real_redis
def test_a_shard_with_a_node_of_redis_refuses_the_setting() -> None:
    with ClusterFixture(1, 1, ["ours", "real"], repl_diskless_sync_delay=0) as cluster:
        foreign_id = cluster.node_id(cluster.nodes[1])
        with pytest.raises(ReplyError, match=f"Node {foreign_id} of this shard is not Hashslot"):
            cluster.nodes[0].call("CONFIG", "SET", "durable-writes", "yes")


def test_the_setting_needs_cluster_mode(node: OurNode) -> None:
    with pytest.raises(ReplyError, match="needs cluster-enabled yes"):
        node.call("CONFIG", "SET", "durable-writes", "yes")


def test_a_replica_that_was_reset_starts_without_its_old_keys() -> None:
    with DurableCluster(appendonly="yes", appendfsync="always") as cluster:
        master, replica, _ = cluster.nodes
        master.call("SET", "k", "1")
        eventually(lambda: replica.call("DBSIZE") == 1)
        # The replica refuses while another member is late with an answer.
        eventually(lambda: replica.call("CLUSTER", "RESET"), ignore=(ReplyError,))
        replica.kill9()
        replica.restart()
        assert (replica.call("DBSIZE"), replica.cluster_info()["cluster_slots_assigned"]) == (0, "0")
