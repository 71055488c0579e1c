"""Durable shards of real processes: unusual clients, snapshots, and links that are no member."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.store.persistence.snapshot import SAVED_POSITION_FIELD
from tests.chaos.test_durable_shards import assert_held, assert_silent, stopped
from tests.support.durable import DurableCluster
from tests.support.relay import Relay
from tests.support.servers import OurNode
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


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


@pytest.mark.ci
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
