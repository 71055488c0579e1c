"""The server name (SNI) that a listener sees on each kind of outgoing connection."""

from __future__ import annotations

import contextlib
import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster.admin.address import Address
from cluster.admin.connection import Credentials, connect
from cluster.admin.tls import TlsOptions
from cluster.base.net.hosts import as_server_name
from tests.support.certificates import shared_certificates
from tests.support.plain_shard import PlainShard
from tests.support.sentinels import OurSentinel
from tests.support.servers import OurNode
from tests.support.waiting import PATIENCE, eventually


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        yield sock


def name_sent_to(listener: socket.socket, first_bytes: bytes = b"") -> str | None:
    """Return the server name of the next connection whose first data contains ``first_bytes``."""
    context, names = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    context.load_cert_chain(shared_certificates().certificate, shared_certificates().key)
    context.sni_callback = lambda _socket, name, _context: names.append(name)
    listener.settimeout(PATIENCE)

    def is_wanted() -> bool:
        with listener.accept()[0] as sock, contextlib.suppress(OSError):
            sock.settimeout(2)  # A probe of the bus never completes its handshake.
            with context.wrap_socket(sock, server_side=True) as secured:
                return not first_bytes or first_bytes in secured.recv(4096)
        return not first_bytes and bool(names)

    eventually(is_wanted)
    return names[-1]


def test_only_dns_names_are_sent() -> None:
    assert [as_server_name(host) for host in ("db", "db-0.my_app.svc.")] == ["db", "db-0.my_app.svc"]
    others = ("", ".", "10.0.0.1", "::1", "fe80::1%eth0", ".db", "a..b", "a\0b", "a" * 64, "a." * 200)
    assert set(map(as_server_name, others)) == {""}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("host", "sni", "name"), [("localhost", None, "localhost"), ("127.0.0.1", None, None), ("localhost", "db", "db")]
)
def test_the_cli(listener: socket.socket, host: str, sni: str | None, name: str | None) -> None:
    address, credentials = Address(host, listener.getsockname()[1]), Credentials(tls=TlsOptions(sni, insecure=True))
    with ThreadPoolExecutor() as pool:
        pool.submit(lambda: connect(address, credentials).close())
        assert name_sent_to(listener) == name


@pytest.mark.slow
def test_migrate_and_replication(listener: socket.socket) -> None:
    port = listener.getsockname()[1]
    with OurNode(tls=shared_certificates(), tls_cluster="yes") as node, node.raw() as client:
        client.call("SET", "k", "v")
        client.send("MIGRATE", "localhost", port, "k", 0, 1000)
        assert name_sent_to(listener) == "localhost"
        client.send("REPLICAOF", "localhost", port)
        assert name_sent_to(listener, b"PING") == "localhost"


@pytest.mark.slow
def test_a_sentinel(listener: socket.socket) -> None:
    with OurSentinel(tls=shared_certificates()) as sentinel:
        sentinel.call("SENTINEL", "CONFIG", "SET", "resolve-hostnames", "yes")
        sentinel.call("SENTINEL", "MONITOR", "main", "localhost", listener.getsockname()[1], 1)
        assert name_sent_to(listener) == "localhost"


@pytest.mark.slow
def test_bootstrap(listener: socket.socket) -> None:
    port = listener.getsockname()[1]
    with OurNode(cluster=True, tls=shared_certificates(), cluster_members=f"localhost:{port}@{port}"):
        assert name_sent_to(listener) == "localhost"


@pytest.mark.slow
def test_cluster_peers_are_asked_for_by_their_announced_name() -> None:
    with PlainShard(1, tls=shared_certificates()) as shard:
        master, replica = shard.prevent_failovers().nodes
        master.call("CONFIG", "SET", "cluster-announce-hostname", "master.test")
        eventually(lambda: b"master.test" in replica.call("CLUSTER", "NODES"))
        replica.pause()
        master.kill9()
        with (
            socket.create_server(("127.0.0.1", master.port)) as clients,
            socket.create_server(("127.0.0.1", master.bus_port)) as bus,
        ):
            replica.resume()
            with shard.plain(replica):
                assert name_sent_to(clients, b"passed-on") == "master.test"
            assert name_sent_to(clients, b"PING") == "master.test"
            assert name_sent_to(bus) == "master.test"
