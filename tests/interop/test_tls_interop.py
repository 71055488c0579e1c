"""TLS with stock clients, and between our nodes and redis-server: replication and the cluster bus."""

from __future__ import annotations

import contextlib
import itertools
import os
import socket
import ssl

import pytest
import redis

from tests.support.certificates import shared_certificates, tls_server
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.ports import lease_port
from tests.support.replication import fill
from tests.support.servers import Kind, OurNode, RealRedis, make_server, redis_cli
from tests.support.waiting import PATIENCE, eventually
from tests.support.wire import ReplyError, encode

pytestmark = pytest.mark.real_redis


def test_stock_clients() -> None:
    certificates = shared_certificates()
    with tls_server("ours") as (node, port):
        client = redis.Redis(host="localhost", port=port, socket_timeout=PATIENCE, **certificates.for_redis_py())  # type: ignore[arg-type]
        value = os.urandom(5_000_000)
        client.set("big", value)
        assert client.get("big") == value
        pipeline = client.pipeline(transaction=False)
        for _ in range(1000):
            pipeline.incr("n")
        assert pipeline.execute() == list(range(1, 1001))
        assert redis_cli(port, "GET", "n", options=certificates.options()).stdout == "1000\n"

        without_certificate = redis_cli(port, "PING", options=["--tls", "--cacert", str(certificates.ca)])
        assert "PONG" not in without_certificate.stdout
        node.call("CONFIG", "SET", "tls-auth-clients", "no")
        assert redis_cli(port, "PING", options=["--tls", "--cacert", str(certificates.ca)]).stdout == "PONG\n"

        assert "PONG" not in redis_cli(port, "PING").stdout
        eventually(lambda: "Error accepting a client connection: wrong version number" in node.log_text())

        # The port can move, and TLS can end and begin, while clients stay connected.
        node.call("CONFIG", "SET", "tls-port", 0)
        assert client.get("n") == b"1000"
        node.call("CONFIG", "SET", "tls-port", port)
        assert redis_cli(port, "PING", options=certificates.options()).stdout == "PONG\n"


def test_a_forked_debugger_continues_the_clients_connection() -> None:
    certificates = shared_certificates()
    context = ssl.create_default_context(cafile=str(certificates.ca))
    context.load_cert_chain(certificates.certificate, certificates.key)
    with (
        tls_server("ours") as (_node, port),
        socket.create_connection(("localhost", port), PATIENCE) as plain,
        context.wrap_socket(plain, server_hostname="localhost") as client,
    ):
        received = b""
        client.sendall(encode("SCRIPT", "DEBUG", "YES") + encode("EVAL", "return 'hello'", 0))
        while b"return 'hello'" not in received:
            received += client.recv(4096)
        client.sendall(encode("continue"))
        while data := client.recv(4096):
            received += data
    assert b"<endsession>" in received
    assert received.endswith(b"hello\r\n")


@pytest.mark.parametrize("kinds", [("real", "ours", "real"), ("ours", "ours", "ours")])
def test_a_chain_of_replicas(kinds: tuple[Kind, Kind, Kind]) -> None:
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(tls_server(kind, tls_replication="yes")) for kind in kinds]
        (first, _), _, (last, _) = servers
        fill(first, 20_000, 100)
        for (_, port), (replica, _) in itertools.pairwise(servers):
            replica.call("REPLICAOF", "127.0.0.1", port)
            eventually(lambda replica=replica: replica.info("replication")["master_link_status"] == "up")  # type: ignore[misc]
        first.call("SET", "later", "x" * 100_000)
        eventually(lambda: last.call("STRLEN", "later") == 100_000)
        assert last.call("DBSIZE") == 20_001
        assert first.info("replication")["slave0"].split(",")[1] == f"port={servers[1][1]}"


def test_a_cluster_of_both_kinds() -> None:
    certificates = shared_certificates()
    cluster = ClusterFixture(
        masters=3, kind=["ours", "real", "ours"], tls_cluster="yes", tls_replication="yes", **certificates.directives()
    )
    leases = [lease_port() for _ in cluster.nodes]
    try:
        for node, lease in zip(cluster.nodes, leases, strict=True):
            node.directives |= {"tls-port": lease.port, "cluster-port": node.bus_port}
        with cluster:
            cluster.prevent_failovers()
            first, second, _third = cluster.nodes
            ports = [lease.port for lease in leases]
            for node, port in zip(cluster.nodes, ports, strict=True):
                with_tls = redis_cli(port, "CLUSTER", "NODES", options=certificates.options()).stdout
                assert all(f":{one}@" in with_tls for one in ports)
                assert all(f":{one.port}@" in node.call("CLUSTER", "NODES").decode() for one in cluster.nodes)

            key = next(key for key in (b"%d" % number for number in range(1000)) if key_slot(key) < 5000)
            with pytest.raises(ReplyError, match=f"MOVED .*:{first.port}$"):
                second.call("GET", key)
            moved = redis_cli(ports[2], "GET", key.decode(), options=certificates.options()).stdout
            assert moved.rstrip().endswith(f":{ports[0]}")

            # MIGRATE uses TLS too, also for large values, which a thread sends.
            large = b"{%b}:large" % key
            first.call("MSET", key, "value", large, "v" * 1_000_000)
            slot = key_slot(key)
            second.call("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.node_id(first))
            first.call("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.node_id(second))
            for one in (key, large):
                assert first.call("MIGRATE", "127.0.0.1", ports[1], one, 0, 60_000) == b"OK"
            for node in cluster.nodes:
                node.call("CLUSTER", "SETSLOT", slot, "NODE", cluster.node_id(second))
            assert second.call("GET", key) == b"value"
            assert second.call("STRLEN", large) == 1_000_000
    finally:
        cluster.close()
        for lease in leases:
            lease.release()


@pytest.mark.parametrize("directive", ["tls_port", "tls_replication", "tls_cluster"])
def test_a_node_without_certificates_does_not_start(kind: Kind, directive: str) -> None:
    server = make_server(kind, **{directive: 16380 if directive == "tls_port" else "yes"})
    try:
        server.start(wait=False)
        assert server.wait_exit() == 1
        assert "# Failed to configure TLS. Check logs for more info.\n" in server.log_text()
        assert "Ready to accept" not in server.log_text()
    finally:
        server.close()


def test_without_certificates_config_set_refuses_alike() -> None:
    requests = [
        ["CONFIG", "SET", "tls-port", "16380"],
        ["CONFIG", "SET", "tls-replication", "yes"],
        ["CONFIG", "SET", "tls-cluster", "yes"],
        ["CONFIG", "SET", "tls-port", "0", "tls-cluster", "no", "maxmemory", "1gb"],
        ["CONFIG", "SET", "maxmemory", "2gb", "tls-cluster", "yes"],
        ["CONFIG", "SET", "tls-protocols", "TLSv1.3"],
        ["CONFIG", "GET", "tls-port"],
        ["CONFIG", "GET", "tls-cluster"],
        ["CONFIG", "GET", "tls-replication"],
        ["CONFIG", "GET", "maxmemory"],
    ]
    with RealRedis() as theirs, OurNode() as ours:
        for request in requests:
            with theirs.raw() as there, ours.raw() as here:
                assert repr(here.ask(*request)) == repr(there.ask(*request)), request
        assert "# No tls-cert-file configured!\n" in ours.log_text()
