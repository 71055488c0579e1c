"""The Sentinel client of redis-py, and subscribers of +switch-master, through failovers on the plain ports."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
import redis
from redis.sentinel import Sentinel

import hashslot
from tests.support.certificates import shared_certificates
from tests.support.plain_shard import PlainShard
from tests.support.waiting import eventually
from tests.support.wire import RawConnection

pytestmark = pytest.mark.slow

CHANNEL = "+switch-master"
_LOSSES: dict[str, Callable[[hashslot.Shard, hashslot.Server], object]] = {
    "stopped": lambda shard, master: os.kill(master.pid, signal.SIGTERM),
    "killed": lambda shard, master: shard.kill(master),
    "silent": lambda shard, master: shard.pause(master, noticed=True),
}


@pytest.fixture
def shard() -> Iterator[hashslot.Shard]:
    with hashslot.Shard(password="secret", directives={"cluster-plain-open-sentinel": "yes"}) as servers:
        eventually(lambda: all(node.log.count("has the plain port") == 2 for node in servers.nodes))
        yield servers


def _ports(connection: RawConnection, question: str) -> set[int]:
    return {int(fields[fields.index(b"port") + 1]) for fields in connection.call("SENTINEL", question, "mymaster")}


@pytest.mark.parametrize("loss", _LOSSES)
def test_clients_follow_the_master(shard: hashslot.Shard, loss: str) -> None:
    master = shard.master
    old, *others = ports = [shard.plain(node).port for node in (master, *shard.replicas)]
    with ExitStack() as stack:

        def connect(port: int) -> RawConnection:
            return stack.enter_context(RawConnection(port))

        asking = connect(others[0])
        assert (_ports(asking, "REPLICAS"), _ports(asking, "SENTINELS")) == (set(others), {old, others[1]})
        sentinel = Sentinel([("127.0.0.1", port) for port in (*others, old)], 2, password="secret", socket_timeout=1)
        stack.callback(lambda: [each.close() for each in sentinel.sentinels])
        writer = stack.enter_context(sentinel.master_for("mymaster"))
        reader = stack.enter_context(sentinel.slave_for("mymaster"))
        eventually(lambda: writer.set("k", "before") and reader.get("k") == b"before", ignore=(redis.RedisError,))

        by_channel = [connect(port) for port in (ports if loss == "stopped" else others)]
        for connection in by_channel:
            connection.call("SUBSCRIBE", CHANNEL)
        by_pattern, ordinary = connect(others[1]), connect(others[1])
        by_pattern.call("HELLO", 3)
        by_pattern.call("PSUBSCRIBE", "+sw*")
        ordinary.call("AUTH", "secret")
        ordinary.call("SUBSCRIBE", "news")

        _LOSSES[loss](shard, master)
        heard = [connection.reply() for connection in by_channel]
        new = eventually(lambda: sentinel.discover_master("mymaster")[1], ignore=(redis.RedisError,))
        assert new in others
        text = f"mymaster 127.0.0.1 {old} 127.0.0.1 {new}"
        assert heard == [[b"message", CHANNEL.encode(), text.encode()]] * len(heard)
        assert by_pattern.reply() == [b"pmessage", b"+sw*", CHANNEL.encode(), text.encode()]
        assert asking.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1] == b"%d" % new
        assert ordinary.recv_until_closed() == b""
        eventually(lambda: writer.set("k", "after") and reader.get("k") == b"after", ignore=(redis.RedisError,))


def test_a_subscriber_is_closed_without_a_message_if_the_master_stays(shard: hashslot.Shard) -> None:
    with RawConnection(shard.plain(shard.replicas[0]).port) as subscriber:
        subscriber.call("SUBSCRIBE", CHANNEL)
        assert shard.master.call("CLIENT", "KILL", "TYPE", "pubsub") == 1
        assert subscriber.recv_until_closed() == b""


def test_a_connection_with_tls_outlasts_the_master() -> None:
    with PlainShard(1, tls=shared_certificates()) as servers:
        master, replica = servers.nodes
        eventually(lambda: "has the plain port" in replica.log_text())
        with servers.plain(replica) as client:
            client.call("SENTINEL", "MASTERS")
            master.kill9()
            assert client.call("SENTINEL", "MYID") == replica.call("CLUSTER", "MYID")
            assert client.call("QUIT") == b"OK"


def test_a_directive_shows_the_role_of_a_replica(shard: hashslot.Shard) -> None:
    master, replica = shard.plain(shard.master), shard.plain(shard.replicas[0])

    def roles(port: int) -> list[bytes]:
        with RawConnection(port) as client:
            hello = client.call("HELLO", 2, "AUTH", "default", "secret")
            assert client.call("SET", "k", "v") == b"OK"
            info = client.call("INFO", "replication").split()[2]
            return [hello[hello.index(b"role") + 1], info, *client.call("ROLE")[:4:3]]

    assert roles(replica.port) == [b"master", b"role:master", b"master"]
    shard.master.call("CONFIG", "SET", "cluster-plain-replica-role", "replica")
    assert roles(replica.port) == [b"replica", b"role:slave", b"slave", b"connected"]
    assert roles(master.port) == [b"master", b"role:master", b"master"]
