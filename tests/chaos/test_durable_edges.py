"""Durable shards of real processes: the operator's commands, unusual clients, and links that are no member."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.persistence.snapshot import SAVED_POSITION_FIELD
from tests.chaos.test_durable_shards import assert_held, assert_silent, stopped
from tests.support.clusters import ClusterFixture
from tests.support.durable import DurableCluster
from tests.support.relay import Relay
from tests.support.servers import OurNode
from tests.support.waiting import eventually
from tests.support.wire import ReplyError, encode


@pytest.fixture(scope="module")
def cluster() -> Iterator[DurableCluster]:
    with DurableCluster(replicas=1) as cluster:
        yield cluster


def test_a_client_that_closes_its_sending_side_gets_its_replies(cluster: DurableCluster) -> None:
    master, replica = cluster.nodes
    with master.raw() as writer:
        with stopped([replica]):
            assert_held(master, writer, ("SET", "k", "1"))
            assert_held(master, writer, ("INCR", "k"), ("BLPOP", "list", "0"))
            writer.sock.shutdown(socket.SHUT_WR)
            eventually(lambda: master.info("clients")["blocked_clients"] == "0")
        assert writer.recv_until_closed() == b"+OK\r\n:2\r\n"


@pytest.mark.parametrize(("mode", "last"), [("OFF", ("CLIENT", "REPLY", "ON")), ("SKIP", ("ECHO", "OK"))])
def test_a_reply_waits_for_the_unresponsive_writes_before_it(
    cluster: DurableCluster, mode: str, last: tuple[str, ...]
) -> None:
    master, replica = cluster.nodes
    with master.raw() as writer:
        with stopped([replica]):
            assert_held(master, writer, ("CLIENT", "REPLY", mode), ("SET", "k", "1"))
            writer.send(*last)
            master.call("PING")
            assert_silent(master, writer)
        assert writer.reply() == b"OK"


def test_changes_of_slots_and_of_the_mode_wait_for_a_majority(cluster: DurableCluster) -> None:
    master, replica = cluster.nodes
    orders = [
        ("CLUSTER", "DELSLOTS", "1"),
        ("CLUSTER", "ADDSLOTSRANGE", "1", "1"),
        ("CONFIG", "SET", "durable-writes", "on-request"),
        ("CONFIG", "SET", "durable-writes", "yes"),
    ]
    for order in orders:
        mode = master.cluster_info()["durable_writes"]
        with master.raw() as operator:
            with stopped([replica]):
                operator.send(*order)
                master.call("PING")
                assert_silent(master, operator)
                assert master.cluster_info()["durable_writes"] == mode
            assert operator.reply() == b"OK"
    cluster.wait_in_sync()


def test_changes_of_slots_in_a_script_or_a_transaction_wait_for_a_majority(cluster: DurableCluster) -> None:
    master, replica = cluster.nodes
    master.call("CONFIG", "SET", "durable-writes", "on-request")
    with master.raw() as operator:
        with stopped([replica]):
            operator.send("EVAL", "return redis.call('CLUSTER', 'DELSLOTS', 1)", 0)
            eventually(lambda: master.cluster_info()["cluster_slots_assigned"] == "16383")
            assert_silent(master, operator)
        assert operator.reply() == b"OK"
        operator.call("MULTI")
        operator.call("CLUSTER", "ADDSLOTS", 1)
        with stopped([replica]):
            operator.send("EXEC")
            eventually(lambda: master.cluster_info()["cluster_slots_assigned"] == "16384")
            assert_silent(master, operator)
        assert operator.reply() == [b"OK"]
    master.call("CONFIG", "SET", "durable-writes", "yes")
    cluster.wait_in_sync()


def test_a_snapshot_from_inside_a_transaction_names_no_position(cluster: DurableCluster) -> None:
    """The stream lacks the transaction's writes. A member that continued from that place would run them twice."""
    master = cluster.nodes[0]
    snapshot = Path(master.call("CONFIG", "GET", "dir")[1].decode()) / "dump.rdb"
    master.call("DEBUG", "RELOAD")
    assert b"repl-offset" in snapshot.read_bytes() and SAVED_POSITION_FIELD in snapshot.read_bytes()
    with master.raw() as client:
        for request in (("MULTI",), ("INCR", "reloaded"), ("DEBUG", "RELOAD")):
            client.call(*request)
        assert client.call("EXEC") == [1, b"OK"]
    assert b"repl-offset" not in snapshot.read_bytes() and SAVED_POSITION_FIELD not in snapshot.read_bytes()


def test_a_link_that_is_no_member_acknowledges_nothing(cluster: DurableCluster) -> None:
    master, replica = cluster.nodes
    member = cluster.node_id(replica)
    master.call("ACL", "SETUSER", "copier", "on", "nopass", "+psync")
    with master.raw() as writer, master.raw() as copier, master.raw() as stranger, stopped([replica]):
        copier.call("AUTH", "copier", "any")
        stranger.call("REPLCONF", "listening-port", replica.port)
        stream = master.info("replication")
        for link in (copier, stranger):
            assert link.call("PSYNC", stream["master_replid"], int(stream["master_repl_offset"]) + 1)[:4] == b"CONT"
        assert_held(master, writer, ("SET", "k", "1"))
        text = f"{member} {master.cluster_info()['durable_term']} {10**9} {10**15} 0"
        for link in (copier, stranger):
            link.send("REPLCONF", "ACK", 1, "DURABLE", text)
        copier.recv_until_closed()
        assert b"replconf" in master.call("ACL", "LOG")[0]
        eventually(lambda: "offset=1," in str(master.info("replication")))
        assert_silent(master, writer)


def test_client_durable_needs_the_permission_of_client_setname(cluster: DurableCluster) -> None:
    master = cluster.nodes[0]
    rules = {"+@connection": True, "+client": True, "+client|setname": True, "+client|getname": False, "+@read": False}
    for rule, is_allowed in rules.items():
        master.call("ACL", "SETUSER", "app", "reset", "on", "nopass", rule)
        with master.raw() as client:
            client.call("AUTH", "app", "any")
            assert (client.ask("CLIENT", "DURABLE", "ON") == b"OK") == is_allowed, rule


def test_a_master_without_slots_answers_writes_without_keys() -> None:
    """Tools copy the functions to a new node before it gets slots or replicas."""
    with OurNode(cluster_enabled="yes", durable_writes="yes", appendonly="yes") as node:
        assert node.call("FUNCTION", "FLUSH") == b"OK"


def test_a_shard_begins_with_all_nodes_and_refuses_orders_without_a_majority() -> None:
    with ClusterFixture(1, 1, cluster_node_timeout=20_000, repl_diskless_sync_delay=0) as plain:
        master, replica = plain.nodes
        refusal = f"Node {plain.node_id(replica)} is away or not in step"
        with master.raw() as operator:
            with stopped([replica]):
                assert refusal in str(operator.ask("CONFIG", "SET", "durable-writes", "yes"))
                assert "durable_state" not in master.cluster_info()
            eventually(lambda: operator.ask("CONFIG", "SET", "durable-writes", "yes") == b"OK")
            assert replica.cluster_info()["durable_members"].count(",") == 1
            replica.pause()
            operator.sendall(encode("MULTI") + encode("CONFIG", "SET", "durable-writes", "no") + encode("EXEC"))
            assert (operator.reply(), operator.reply()) == (b"OK", b"QUEUED")
            replica.kill9()
            assert "CLUSTERDOWN" in str(operator.reply())
        for order in (("CLUSTER", "FLUSHSLOTS"), ("CLUSTER", "DELSLOTSRANGE", 0, 9)):
            with pytest.raises(ReplyError, match="CLUSTERDOWN"):
                master.call(*order)
        info = master.cluster_info()
        assert (info["durable_writes"], info["cluster_slots_assigned"]) == ("yes", "16384")


@pytest.mark.slow
def test_a_replica_connects_anew_if_only_its_link_to_the_master_is_stalled() -> None:
    with DurableCluster(replicas=1) as pair, Relay(pair.nodes[0].port) as relay:
        master, replica = pair.nodes
        master.call("CONFIG", "SET", "cluster-announce-port", relay.port)
        eventually(lambda: replica.info("replication")["master_port"] == str(relay.port))
        pair.wait_in_sync()
        relay.stall()
        assert master.call("SET", "k", "1") == b"OK"
        assert "but not on the replication link" in replica.log_text()
