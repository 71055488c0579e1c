"""Clients of the plain ports while the master changes: they see closed connections, and never an error."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.support.plain_shard import PlainShard
from tests.support.servers import Server
from tests.support.waiting import eventually
from tests.support.wire import RawConnection

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def started() -> Iterator[PlainShard]:
    with PlainShard(appendonly="yes") as shard:
        yield shard


@pytest.fixture
def shard(started: PlainShard) -> PlainShard:
    started.wait_in_sync()
    return started


def roles(shard: PlainShard) -> list[Server]:
    """Return the master, then its replicas."""
    master = shard.elected()
    return [master, *(node for node in shard.nodes if node is not master)]


def block_on_each(shard: PlainShard, nodes: list[Server], stack: ExitStack) -> list[RawConnection]:
    clients = [stack.enter_context(shard.plain(node)) for node in nodes]
    for client in clients:
        client.send("BLPOP", "nothing", 0)
    eventually(lambda: shard.elected().info()["blocked_clients"] == str(len(clients)))
    return clients


def count_until_closed(client: RawConnection, key: str) -> int:
    """Increment a new key until the connection closes. Return the number of replies."""
    replies = 0
    with pytest.raises(ConnectionError):
        while True:
            assert client.ask("INCR", key) == replies + 1
            replies += 1
    return replies


def test_a_manual_failover_closes_all_connections_without_an_error(shard: PlainShard) -> None:
    _, successor, other = nodes = roles(shard)
    with ExitStack() as stack:
        blocked = block_on_each(shard, nodes, stack)
        waiting, writer = (stack.enter_context(shard.plain(other)) for _ in range(2))
        waiting.send("WAIT", 3, 0)
        eventually(lambda: nodes[0].info()["blocked_clients"] == "4")
        writer.call("PING")
        successor.call("CLUSTER", "FAILOVER")
        replies = count_until_closed(writer, "manual")
        assert [client.recv_until_closed() for client in (*blocked, waiting)] == [b""] * 4
    for node in nodes:
        with shard.plain(node) as client:
            assert client.call("INCRBY", "manual", 0) == replies


def test_a_stopping_replica_delivers_the_replies_that_are_due(shard: PlainShard) -> None:
    master, stopping, _ = roles(shard)
    with shard.plain(stopping) as client, stopping.raw() as admin:
        client.call("PING")
        master.pause()
        try:
            client.send("INCR", "due")
            admin.call("PING")  # The replica has now read the earlier request too.
            admin.send("SHUTDOWN")
            eventually(lambda: "shutdown_in_milliseconds" in stopping.info())
            with pytest.raises(ConnectionRefusedError):
                shard.plain(stopping)
        finally:
            master.resume()
        assert client.recv_until_closed() == b":1\r\n"
    stopping.wait_exit()
    stopping.restart()


def test_connections_to_an_unresponsive_master_close_and_new_ones_wait_for_its_successor(shard: PlainShard) -> None:
    master, *replicas = roles(shard)
    with ExitStack() as stack:
        own, *passed_on = block_on_each(shard, [master, *replicas], stack)
        master.pause()
        new = [stack.enter_context(shard.plain(node)) for node in replicas]
        for client in new:
            client.send("INCR", "silent")
        for node in replicas:
            eventually(lambda node=node: node.info()["plain_waiting_clients"] == "1")
        latest = max(replicas, key=lambda node: [*map(int, node.cluster_info()["durable_position"].split("-"))])
        latest.call("CLUSTER", "FAILOVER", "FORCE")
        assert [client.recv_until_closed() for client in passed_on] == [b"", b""]
        assert sorted(client.reply() for client in new) == [1, 2]
        master.resume()
        assert own.recv_until_closed() == b""


def test_the_clients_of_a_hung_replica_take_no_element(shard: PlainShard) -> None:
    master, hung, _ = roles(shard)
    timeout = master.call("CONFIG", "GET", "cluster-node-timeout")[1]
    with ExitStack() as stack:
        worker = stack.enter_context(shard.plain(hung))
        worker.send("BRPOP", "work", 0)
        eventually(lambda: master.info()["blocked_clients"] == "1")
        hung.pause()
        stack.callback(hung.resume)
        master.call("CONFIG", "SET", "cluster-node-timeout", 1000)
        eventually(lambda: master.info()["blocked_clients"] == "0")
        master.call("CONFIG", "SET", "cluster-node-timeout", timeout)


def test_a_master_that_is_replaced_during_an_endless_script_ends_it(shard: PlainShard) -> None:
    master, successor, _ = roles(shard)
    master.call("CONFIG", "SET", "busy-reply-threshold", 10)
    with shard.plain(master) as caller:
        caller.send("EVAL", "while true do end", 0)
        eventually(lambda: "Slow script detected" in master.log_text())
        successor.call("CLUSTER", "FAILOVER", "FORCE")
        caller.recv_until_closed()
    assert roles(shard)[0] is successor
    with shard.plain(master) as client:
        assert client.call("PING") == b"PONG"
