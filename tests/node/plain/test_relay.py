"""A replica passes connections of its plain port on. Their clients gain nothing by that, and limits hold."""

from __future__ import annotations

import random
import re
import socket
from collections.abc import Iterator
from contextlib import ExitStack, suppress

import pytest

from cluster.node.plain.admission import OPENINGS_MAX
from tests.support.certificates import shared_certificates
from tests.support.plain_shard import PlainShard
from tests.support.servers import parse_info
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, encode

pytestmark = pytest.mark.slow

ADDRESSES = "192.0.2.7:5000 192.0.2.1:6379"
USUAL = {
    "requirepass": "",
    "masteruser": "",
    "masterauth": "",
    "maxclients": 1000,
    "protected-mode": "no",
    "client-output-buffer-limit": "normal 0 0 0",
}


class Pair:
    """A master and its replica, each with an open connection to its client port."""

    def __init__(self, shard: PlainShard, stack: ExitStack) -> None:
        self.shard = shard
        self.master, self.replica = (stack.enter_context(node.raw()) for node in shard.nodes)
        self._stack = stack

    def connect(self, index: int = 1) -> RawConnection:
        """Connect to the plain port of the replica, or of the master."""
        return self._stack.enter_context(self.shard.plain(self.shard.nodes[index]))

    def connect_as_node(self) -> RawConnection:
        return self._stack.enter_context(self.shard.nodes[0].raw())


def count(node: RawConnection, field: str) -> int:
    return int(parse_info(node.call("INFO"))[field])


@pytest.fixture(scope="module")
def shard() -> Iterator[PlainShard]:
    with PlainShard(1, enable_debug_command="local", cluster_node_timeout=600_000) as started:
        yield started


@pytest.fixture
def pair(shard: PlainShard) -> Iterator[Pair]:
    with ExitStack() as stack:
        pair = Pair(shard, stack)
        eventually(lambda: count(pair.master, "connected_clients") == 1)
        eventually(lambda: count(pair.replica, "plain_relayed_clients") == 0)
        yield pair
        for node in (pair.master, pair.replica):
            node.call("CONFIG", "SET", *[word for setting in USUAL.items() for word in setting])


def test_the_master_sees_the_clients_own_addresses_and_no_local_client(pair: Pair) -> None:
    client = pair.connect()
    client.call("RESET")
    own, port = client.sock.getsockname()[1], client.sock.getpeername()[1]
    assert client.call("ROLE")[0] == b"master"
    assert f" addr=127.0.0.1:{own} laddr=127.0.0.1:{port} ".encode() in pair.master.call("CLIENT", "LIST")
    assert str(client.ask("DEBUG", "SLEEP", 0)).startswith("ERR DEBUG command not allowed")
    assert pair.connect(0).call("DEBUG", "SLEEP", 0) == b"OK"

    assert pair.master.call("CLIENT", "KILL", "ADDR", f"127.0.0.1:{own}") == 1
    assert client.recv_until_closed() == b""


def test_a_long_pipeline_passes_although_its_client_reads_only_afterwards(pair: Pair) -> None:
    values = [random.Random(seed).randbytes(1 << 20) for seed in range(16)]
    client = pair.connect()
    client.sendall(b"".join(encode("ECHO", value) for value in values))
    assert [client.reply() == value for value in values] == [True] * len(values)


def test_a_client_that_has_ended_its_input_gets_its_reply(pair: Pair) -> None:
    client = pair.connect()
    client.send("SET", "key", "value")
    client.sock.shutdown(socket.SHUT_WR)
    assert client.recv_until_closed() == b"+OK\r\n"


def test_all_clients_that_send_and_close_at_once_are_run(pair: Pair) -> None:
    replica = pair.shard.nodes[1]
    replica.pause()
    try:
        for _ in range(OPENINGS_MAX + 20):
            with pair.shard.plain(replica) as client:
                client.send("INCR", "burst")
    finally:
        replica.resume()
    eventually(lambda: pair.master.call("INCRBY", "burst", 0) == OPENINGS_MAX + 20)


def test_a_blocked_client_that_leaves_takes_no_element(pair: Pair) -> None:
    client = pair.connect()
    client.send("BLPOP", "jobs", 0)
    eventually(lambda: count(pair.master, "blocked_clients") == 1)
    client.close()
    eventually(lambda: count(pair.master, "blocked_clients") == count(pair.replica, "plain_relayed_clients") == 0)


def test_the_client_does_not_inherit_the_login_of_the_replica(pair: Pair) -> None:
    pair.master.call("ACL", "SETUSER", "copier", "reset", "on", ">copy", "+psync", "+replconf", "+ping")
    pair.master.call("CONFIG", "SET", "requirepass", "secret")
    assert "the master answers: NOAUTH" in str(pair.connect().ask("PING"))
    pair.replica.call("CONFIG", "SET", "masteruser", "copier", "masterauth", "wrong")
    assert "the master answers: WRONGPASS" in str(pair.connect().ask("PING"))

    pair.replica.call("CONFIG", "SET", "masterauth", "copy")
    client = pair.connect()
    assert str(client.ask("PING")).startswith("NOAUTH")
    client.sendall(b"*11\r\n")
    assert "unauthenticated multibulk length" in str(client.reply())

    pair.master.call("CONFIG", "SET", "requirepass", "")
    assert pair.connect().call("ACL", "WHOAMI") == b"default"


def test_only_a_user_that_may_replicate_can_name_another_address(pair: Pair) -> None:
    pair.master.call("ACL", "SETUSER", "app", "reset", "on", "nopass", "+@all", "-psync")
    node = pair.connect_as_node()
    for addresses in ("", "192.0.2.7:5000", "a:1 b:2", "192.0.2.7:1\nid=1 192.0.2.1:2", "999.0.0.1:1 [::1]:2"):
        assert str(node.ask("REPLCONF", "PASSED-ON", addresses)) == "ERR syntax error"
    node.call("AUTH", "app", "any")
    assert str(node.ask("REPLCONF", "PASSED-ON", ADDRESSES)).startswith("NOPERM")
    assert "only for a new connection" in str(pair.connect().ask("REPLCONF", "PASSED-ON", ADDRESSES))


def test_the_masters_protected_mode_applies_to_the_clients_address(pair: Pair) -> None:
    pair.master.call("CONFIG", "SET", "protected-mode", "yes")
    assert pair.connect_as_node().call("REPLCONF", "PASSED-ON", ADDRESSES).startswith(b"REFUSED DENIED")
    assert pair.connect().call("PING") == b"PONG"


@pytest.mark.parametrize("name", ["master", "replica"])
def test_maxclients_of_each_node_counts_the_connection(pair: Pair, name: str) -> None:
    node: RawConnection = getattr(pair, name)
    others = sum(count(node, field) for field in ("connected_slaves", "cluster_connections"))
    node.call("CONFIG", "SET", "maxclients", others + 3)
    first, second = pair.connect(), pair.connect()
    assert first.call("PING") == second.call("PING") == b"PONG"
    assert pair.connect().recv_until_closed().startswith(b"-ERR max number of clients")


def test_the_output_of_a_client_that_does_not_read_counts_at_the_master(pair: Pair) -> None:
    client = pair.connect()
    client.call("SET", "large", bytes(1 << 20))
    pair.master.call("CONFIG", "SET", "client-output-buffer-limit", "normal 4mb 0 0")

    def is_partitioned() -> bool:
        with suppress(ConnectionError):
            client.send("GET", "large")
        return count(pair.master, "plain_clients_from_relays") == 0

    eventually(is_partitioned)
    assert "overcoming of output buffer limits" in pair.shard.nodes[0].log_text()
    client.recv_until_closed()
    assert count(pair.replica, "plain_relayed_clients") == 0


def test_a_killed_client_that_does_not_read_leaves_the_replica_too(pair: Pair) -> None:
    client = pair.connect()
    client.call("SET", "large", bytes(1 << 20))
    client.sendall(encode("GET", "large") * 64)
    eventually(lambda: re.search(rb"omem=\d{8}", pair.master.call("CLIENT", "LIST")))
    pair.master.call("CLIENT", "KILL", "ADDR", f"127.0.0.1:{client.sock.getsockname()[1]}")
    eventually(lambda: count(pair.replica, "plain_relayed_clients") == 0)


def test_a_cancelled_shutdown_opens_the_port_again(pair: Pair) -> None:
    snapshot = pair.shard.nodes[0].directory / "dump.rdb"
    snapshot.unlink(missing_ok=True)
    snapshot.mkdir()
    assert str(pair.master.ask("SHUTDOWN", "NOW", "SAVE")).startswith("ERR Errors trying to SHUTDOWN")
    snapshot.rmdir()
    assert pair.connect(0).call("PING") == b"PONG"


def test_connections_close_in_a_partition_and_new_ones_wait_for_its_end(pair: Pair) -> None:
    proxied, direct = pair.connect(), pair.connect(0)
    for client in (proxied, direct):
        client.call("SUBSCRIBE", "news")
    master = pair.shard.nodes[0]
    pair.replica.call("DEBUG", "FAULT", "REFUSE-PEERS", master.port, master.bus_port)
    assert proxied.recv_until_closed() == direct.recv_until_closed() == b""

    patient = pair.connect()
    patient.send("INCR", "count")
    eventually(lambda: count(pair.replica, "plain_waiting_clients") == 1)
    pair.replica.call("DEBUG", "FAULT", "HEAL")
    assert patient.reply() == 1


def test_a_connection_with_tls_works_until_its_master_is_unresponsive() -> None:
    value = random.Random(0).randbytes(8 << 20)
    with PlainShard(1, tls=shared_certificates()) as shard, shard.plain(shard.nodes[1]) as client:
        assert client.call("ECHO", value) == value
        assert client.call("MSET", "a", 1, "b", 2) == b"OK"
        with RawConnection(shard.plain_ports[shard.nodes[1]]) as unencrypted:
            unencrypted.send("PING")
            assert b"PONG" not in unencrypted.recv_until_closed()

        shard.nodes[0].pause()
        shard.nodes[1].call("CONFIG", "SET", "cluster-node-timeout", 100)
        assert client.recv_until_closed() == b""
