"""A slot that moves key by key, while masters fail or are silent."""

from __future__ import annotations

import socket
from contextlib import ExitStack

import pytest

from tests.support.clusters import ClusterFixture, key_slot
from tests.support.servers import OurNode, Server
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

SLOT = key_slot(b"b")


def read(node: Server, first: str, *request: str) -> object:
    """Return the reply to a request after READONLY or ASKING."""
    with node.raw() as client:
        client.ask(first)
        return client.ask(*request)


@pytest.mark.slow
def test_a_move_to_a_master_without_slots_outlasts_a_failover_on_each_side() -> None:
    with ClusterFixture(2, 1, repl_diskless_sync_delay=0, cluster_allow_replica_migration="no") as cluster:
        source, target = cluster.nodes[:2]
        (reader,), (new_master,) = cluster.replicas_of(source), cluster.replicas_of(target)
        for node in (target, source):
            node.call("CLUSTER", "SETSLOT", "8192-16383", "NODE", cluster.node_id(source))
        cluster.wait_ok()
        cluster.prevent_failovers()
        source.call("RPUSH", "{b}moved", *range(6000))
        source.call("SET", "{b}left", "1")
        target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", cluster.node_id(source))
        source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", cluster.node_id(target))
        source.call("MIGRATE", "127.0.0.1", target.port, "{b}moved", 0, 20_000)
        cluster.wait_in_sync()
        assert (reader.call("DBSIZE"), new_master.call("DBSIZE")) == (1, 1)
        assert str(read(reader, "READONLY", "LLEN", "{b}moved")) == f"ASK {SLOT} {target.address}"
        assert b"[" not in reader.call("CLUSTER", "NODES")

        target.kill9()
        with cluster.detecting_failures():
            eventually(lambda: str(read(reader, "READONLY", "LLEN", "{b}moved")) == f"ASK {SLOT} {new_master.address}")
        target.restart()
        eventually(lambda: cluster.replicas_of(new_master, on=target) == [target])
        reader.call("CLUSTER", "FAILOVER")
        eventually(lambda: cluster.is_master(reader))

        eventually(lambda: str(read(reader, "READONLY", "LLEN", "{b}moved")) == f"ASK {SLOT} {new_master.address}")
        eventually(lambda: read(new_master, "ASKING", "LLEN", "{b}moved") == 6000)


def test_an_unresponsive_target_does_not_stop_other_clients(node: OurNode) -> None:
    node.call("SET", "moving", "1")
    with socket.create_server(("127.0.0.1", 0)) as silent, node.raw() as mover:
        mover.send("MIGRATE", "127.0.0.1", silent.getsockname()[1], "moving", 0, 600_000)
        connection, _ = silent.accept()
        with connection:
            assert connection.recv(1)
            assert (node.call("GET", "moving"), node.call("INCR", "other")) == (b"1", 1)


@pytest.mark.ci
@pytest.mark.parametrize(
    "write",
    [("EVAL", "return redis.call('RPUSH', 'moving', 'late')", 1, "other"), ("RPUSH", "first", "late")],
    ids=["script", "blocked clients"],
)
def test_no_write_is_lost_while_a_key_is_under_way(node: OurNode, write: tuple[str | int, ...]) -> None:
    node.call("RPUSH", "moving", "early")
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        first, second, mover, writer = (stack.enter_context(node.raw()) for _ in range(4))
        first.send("BRPOPLPUSH", "first", "second", 0)
        second.send("BRPOPLPUSH", "second", "moving", 0)
        eventually(lambda: node.info("clients")["blocked_clients"] == "2")
        mover.send("MIGRATE", "127.0.0.1", listener.getsockname()[1], "moving", 0, 600_000)
        target = stack.enter_context(listener.accept()[0])
        assert b"SELECT" in target.recv(1024)
        target.sendall(b"+OK\r\n")
        assert b"RESTORE" in target.recv(1024)
        writer.send(*write)
        eventually(lambda: node.info("clients")["blocked_clients"] == "4")
        target.sendall(b"+OK\r\n")
        eventually(lambda: node.call("LRANGE", "moving", 0, -1) == [b"late"])


def test_only_replicas_that_hear_of_their_end_get_the_open_slots_of_a_snapshot() -> None:
    """Valkey and earlier releases read ``cluster-slot-states``, and ignore the note that closes a slot."""
    with OurNode(cluster=True, repl_diskless_sync="no") as node, node.raw() as replica:
        node.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", node.call("CLUSTER", "MYID"))
        replica.send("SYNC")
        path = node.directory / "dump.rdb"
        eventually(path.exists)
        assert b"hashslot-open-slots" in path.read_bytes()
        assert b"cluster-slot-states" not in path.read_bytes()
