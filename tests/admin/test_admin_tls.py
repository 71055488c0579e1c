"""Encrypted connections of the CLI: which nodes it trusts, and options that cannot be used."""

from __future__ import annotations

import contextlib
import socket
import socketserver
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.admin.address import Address
from cluster.admin.connection import Credentials, call, connect
from cluster.admin.errors import CannotConnect, TlsError
from cluster.admin.nodes.node_table import parse_nodes
from cluster.admin.tls import TlsOptions, make_context
from tests.support.certificates import shared_certificates

CERT, KEY, AUTHORITY = "<cert>", "<key>", "<authority>"
"""Stand for the files of the node's certificate, which is made when the first test runs."""


@pytest.fixture(scope="module")
def node() -> Iterator[Address]:
    """A server that answers everything with PONG, over TLS."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(shared_certificates().certificate, shared_certificates().key)

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError), context.wrap_socket(self.request, server_side=True) as secured:
                while secured.recv(65536):
                    secured.sendall(b"+PONG\r\n")

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield Address("127.0.0.1", server.server_address[1])
        server.shutdown()
        thread.join()


def tls_options(**options: Any) -> TlsOptions:
    made = shared_certificates()
    files = {CERT: str(made.certificate), KEY: str(made.key), AUTHORITY: str(made.ca)}
    return TlsOptions(**{name: files.get(value, value) for name, value in options.items()})


def credentials(**options: Any) -> Credentials:
    return Credentials(tls=tls_options(**options))


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"cacert": AUTHORITY}, {"insecure": True}, {"cacert": AUTHORITY, "sni": "node"}])
def test_a_trusted_node_is_asked(node: Address, options: dict[str, Any]) -> None:
    connection = connect(node, credentials(**options))

    assert call(connection, "PING") == b"PONG"
    connection.close()


@pytest.mark.slow
def test_an_unknown_authority_is_refused_with_advice(node: Address) -> None:
    with pytest.raises(CannotConnect) as failed:
        connect(node, credentials())

    assert str(failed.value) == f"Could not connect to Redis at {node}: SSL_connect failed: certificate verify failed"
    assert failed.value.hint.endswith("Give the CA certificate with --cacert.")


@pytest.mark.ci
def test_a_node_without_tls() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def answer() -> None:
            accepted, _ = listener.accept()
            accepted.sendall(b"-ERR unknown command\r\n")
            accepted.recv(65536)
            accepted.close()

        thread = threading.Thread(target=answer)
        thread.start()
        with pytest.raises(CannotConnect, match="SSL_connect failed: wrong version number"):
            connect(Address("127.0.0.1", listener.getsockname()[1]), credentials(insecure=True))
        thread.join()


@pytest.mark.slow
@pytest.mark.parametrize("suite", ["TLS_CHACHA20_POLY1305_SHA256", "TLS_AES_128_GCM_SHA256"])
def test_the_cipher_suite_of_tls_1_3_can_be_chosen(node: Address, suite: str) -> None:
    options = tls_options(cacert=AUTHORITY, tls_ciphersuites=suite)
    with options.secure(socket.create_connection((node.host, node.port)), node) as secured:
        assert secured.cipher() == (suite, "TLSv1.3", 128 if "128" in suite else 256)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"cacert": "/nowhere"}, "Invalid CA Certificate File/Directory"),
        ({"cert": "/nowhere", "key": KEY}, "Invalid client certificate"),
        ({"cert": KEY, "key": KEY}, "Invalid client certificate"),
        ({"cert": CERT, "key": "/nowhere"}, "Invalid private key"),
        ({"cert": AUTHORITY, "key": KEY}, "Invalid private key"),
        ({"tls_ciphers": "none"}, "Error while configuring ciphers"),
        ({"tls_ciphersuites": "none"}, "Error while setting cypher suites"),
        ({"sni": ""}, "Failed to configure SNI"),
    ],
)
@pytest.mark.slow
def test_options_that_cannot_be_used(node: Address, options: dict[str, str], reason: str) -> None:
    with pytest.raises(TlsError) as failed:
        connect(node, credentials(**options))

    assert str(failed.value) == f"TLS Error: {reason}"


@pytest.mark.slow
def test_a_certificate_and_its_key_can_be_one_file(node: Address, tmp_path: Path) -> None:
    both = tmp_path / "both.pem"
    both.write_text(shared_certificates().certificate.read_text() + shared_certificates().key.read_text())

    connect(node, credentials(insecure=True, cert=str(both))).close()


@pytest.fixture
def _public_authority(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Make the authority of the node's certificate, which names localhost and 127.0.0.1, that of the system."""
    monkeypatch.setenv("SSL_CERT_FILE", str(shared_certificates().ca))
    make_context.cache_clear()
    yield
    make_context.cache_clear()


@pytest.mark.ci
@pytest.mark.usefixtures("_public_authority")
@pytest.mark.parametrize("options", [{}, {"cacert": AUTHORITY}])
def test_host_name_of_a_public_certificate_is_checked(node: Address, options: dict[str, str]) -> None:
    connect(node, credentials(**options)).close()
    connect(Address("localhost", node.port), credentials(**options)).close()

    with socket.create_connection((node.host, node.port)) as sock, pytest.raises(ssl.SSLError, match="mismatch"):
        tls_options(**options).secure(sock, Address("redis.example.org", node.port))
    with pytest.raises(CannotConnect) as failed:
        connect(node, credentials(sni="redis.example.org", **options))
    assert "Give its name with --sni" in failed.value.hint


def test_node_that_is_announced_by_ip_must_prove_its_hostname_or_the_name_of_the_contact() -> None:
    options, unnamed, named = TlsOptions(), Address("10.0.0.2", 7000), Address("10.0.0.3", 7000)
    assert options.server_name(unnamed) == "10.0.0.2"

    assert options.server_name(Address("redis.example.org", 7000)) == "redis.example.org"
    options.note_hostnames(parse_nodes(f"{'a' * 40} {named}@17000,three.example.org myself,master - 0 0 1 connected\n"))

    assert (options.server_name(unnamed), options.server_name(named)) == ("redis.example.org", "three.example.org")
