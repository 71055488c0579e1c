"""Tests of TLS contexts and of the socket that encrypts, with both ends in this process."""

from __future__ import annotations

import os
import select
import socket
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import trio

from cluster.base.errors import ConfigError
from cluster.base.settings import Settings
from cluster.node.tls import context as tls_context
from cluster.node.tls import socket as tls_socket
from cluster.node.tls.context import TlsContexts, secure
from cluster.node.tls.socket import TlsError, TlsSocket
from cluster.node.tls.stream import ANSWERS_BYTES_MAX, RECORD_BYTES
from tests.support.certificates import shared_certificates


def settings(**changes: Any) -> Settings:
    return Settings(tls_port=6379, **{**shared_certificates().directives(), **changes})


def pair(server: ssl.SSLContext, client: ssl.SSLContext) -> tuple[TlsSocket, TlsSocket]:
    """Return two connected sockets before their handshake: the server's and the client's."""
    ours, theirs = socket.socketpair()
    return TlsSocket(ours, server, is_server=True), TlsSocket(theirs, client, is_server=False)


def shake_hands(server: TlsSocket, client: TlsSocket) -> None:
    while not (client.shake_hands() & server.shake_hands()):
        pass


def connected(**changes: Any) -> tuple[TlsSocket, TlsSocket]:
    contexts = TlsContexts(settings(**changes))
    server, client = pair(contexts.server, contexts.client)
    shake_hands(server, client)
    return server, client


@pytest.mark.slow
def test_the_cipher_suite_of_tls_1_3_can_be_chosen() -> None:
    for suite in ("TLS_CHACHA20_POLY1305_SHA256", "TLS_AES_128_GCM_SHA256"):
        server, client = connected(tls_ciphersuites=suite)
        with server, client:
            assert server.stream.tls.cipher()[0] == suite
    with pytest.raises(ConfigError, match="Failed to configure ciphersuites: nonsense"):
        TlsContexts(settings(tls_ciphersuites="nonsense"))


def is_readable(sock: socket.socket) -> bool:
    return bool(select.select([sock], [], [], 0)[0])


def receive(sock: TlsSocket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        select.select([sock], [], [], 10)
        try:
            data += sock.recv(1 << 20)
        except BlockingIOError:
            continue
    return data


# Contexts -----------------------------------------------------------------------------------------------------------


@pytest.mark.ci
@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"tls_cert_file": ""}, "No tls-cert-file configured!"),
        ({"tls_key_file": ""}, "No tls-key-file configured!"),
        ({"tls_ca_cert_file": ""}, "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster,"),
        ({"tls_protocols": "TLSv1.2 SSLv3"}, "Invalid tls-protocols specified. Use a combination of"),
        ({"tls_ciphers": "no-such-cipher"}, "Failed to configure ciphers: no-such-cipher"),
        ({"tls_cert_file": "/missing"}, "Failed to load certificate: /missing: No such file or directory"),
        ({"tls_cert_file": __file__}, f"Failed to load certificate: {__file__}: "),
        ({"tls_key_file": "/missing"}, "Failed to load private key: /missing: No such file or directory"),
        ({"tls_key_file": __file__}, f"Failed to load private key: {__file__}: "),
        ({"tls_ca_cert_file": "/missing"}, "Failed to configure CA certificate(s) file/directory: No such file"),
        ({"tls_dh_params_file": "/missing"}, "Failed to load /missing: No such file or directory"),
        ({"tls_dh_params_file": __file__}, f"{__file__}: failed to read DH params."),
    ],
)
def test_invalid_settings_are_refused_in_the_words_of_redis(changes: dict[str, str], reason: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        TlsContexts(settings(**changes))
    assert str(refusal.value).startswith(reason)


@pytest.mark.ci
def test_an_encrypted_key_needs_its_password_and_asks_nobody_for_it(tmp_path: Path) -> None:
    key = tmp_path / "encrypted.key"
    command = f"openssl pkey -in {shared_certificates().key} -out {key} -aes256 -passout pass:1234"
    assert os.system(command) == 0

    for password in ("", "4321"):
        with pytest.raises(ConfigError, match="Failed to load private key"):
            TlsContexts(settings(tls_key_file=str(key), tls_key_file_pass=password))
    TlsContexts(settings(tls_key_file=str(key), tls_key_file_pass="1234"))


@pytest.mark.ci
@pytest.mark.parametrize(
    ("protocols", "version"), [("", "TLSv1.3"), ("TLSv1.2", "TLSv1.2"), ("tlsv1.3 TLSV1.1", "TLSv1.3")]
)
def test_the_version_is_one_of_tls_protocols(protocols: str, version: str) -> None:
    anything = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    anything.check_hostname = False
    anything.verify_mode = ssl.CERT_NONE
    server, client = pair(TlsContexts(settings(tls_protocols=protocols, tls_auth_clients="no")).server, anything)
    shake_hands(server, client)
    assert client.stream.tls.version() == version


@pytest.mark.ci
def test_the_cipher_is_chosen_by_the_client_or_by_the_server() -> None:
    names = ["ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384"]
    theirs = TlsContexts(settings(tls_protocols="TLSv1.2", tls_ciphers=":".join(reversed(names)))).client
    chosen = []
    for prefers_server in (False, True):
        changes = {"tls_ciphers": ":".join(names), "tls_prefer_server_ciphers": prefers_server}
        server, client = pair(TlsContexts(settings(**changes)).server, theirs)
        shake_hands(server, client)
        chosen.append(client.stream.tls.cipher()[0])  # type: ignore[index]
    assert chosen == [names[1], names[0]]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("auth_clients", "is_bus", "accepted"),
    [("yes", False, False), ("optional", False, True), ("no", False, True), ("no", True, False)],
)
def test_who_must_show_a_certificate(auth_clients: str, is_bus: bool, accepted: bool) -> None:
    contexts = TlsContexts(settings(tls_auth_clients=auth_clients, tls_protocols="TLSv1.2"))
    anonymous = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    anonymous.check_hostname = False
    anonymous.load_verify_locations(shared_certificates().ca)
    server, client = pair(contexts.bus if is_bus else contexts.server, anonymous)
    try:
        shake_hands(server, client)
    except OSError as failure:
        assert not accepted
        assert "peer did not return a certificate" in str(failure)
    else:
        assert accepted


# The socket ---------------------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_data_arrives_as_it_was_sent() -> None:
    server, client = connected()
    for size in (1, 447, 448, RECORD_BYTES, RECORD_BYTES + 1, 5 * RECORD_BYTES):
        data = os.urandom(size)
        assert client.send(data) == size
        assert receive(server, size) == data
        assert not is_readable(server)


@pytest.mark.ci
@pytest.mark.parametrize("reads", range(1, 16))
def test_a_handshake_that_takes_several_calls_goes_on_while_the_socket_is_readable(
    reads: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tls_socket, "_HANDSHAKE_READS_MAX", reads)
    contexts = TlsContexts(settings())
    server, client = pair(contexts.server, contexts.client)
    with server, client:
        unfinished = {server, client}
        if client.shake_hands():
            unfinished.remove(client)
        while unfinished:
            ready = [sock for sock in unfinished if is_readable(sock)]
            assert ready
            unfinished -= {sock for sock in ready if sock.shake_hands()}


@pytest.mark.ci
def test_requests_that_follow_the_handshake_at_once_leave_the_socket_readable() -> None:
    """The client of TLS 1.3 sends its first request together with the end of its handshake."""
    contexts = TlsContexts(settings())
    server, client = pair(contexts.server, contexts.client)
    while not client.shake_hands():
        server.shake_hands()
    client.send(b"PING\r\n")
    while not server.shake_hands():
        pass
    assert is_readable(server)
    assert server.recv(448) == b"PING\r\n"


@pytest.mark.ci
def test_a_full_kernel_buffer_delays_data_and_loses_none() -> None:
    server, client = connected()
    data = os.urandom(3 << 20)
    left, received = memoryview(data), b""
    blocked = 0
    while left:
        try:
            left = left[client.send(left) :]
        except BlockingIOError:
            blocked += 1
            assert client.wants_write
            received += receive(server, 1)
    received += receive(server, len(data) - len(received))
    assert received == data
    assert blocked


@pytest.mark.ci
def test_a_record_that_arrives_in_pieces_is_returned_when_it_is_complete() -> None:
    contexts = TlsContexts(settings())
    ours, theirs = socket.socketpair()
    server = TlsSocket(ours, contexts.server, is_server=True)
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = contexts.client.wrap_bio(incoming, outgoing)
    while not server.shake_hands():
        try:
            client.do_handshake()
        except ssl.SSLWantReadError:
            pass
        theirs.send(outgoing.read())
        if not server.shake_hands():
            incoming.write(theirs.recv(1 << 16))
    client.write(b"x" * 1000)
    for byte in outgoing.read():
        with pytest.raises(BlockingIOError):
            server.recv(448)
        theirs.send(bytes([byte]))
    assert server.recv(448) == b"x" * 1000
    theirs.close()


@pytest.mark.ci
def test_a_closed_socket_ends_the_stream() -> None:
    server, client = connected()
    client.send(b"QUIT")
    with pytest.raises(BlockingIOError):
        client.recv(4096)  # With unread session tickets, the kernel would reset the connection.
    client.close()
    assert receive(server, 4) == b"QUIT"
    assert is_readable(server)
    assert server.recv(448) == b""


@pytest.mark.ci
def test_the_end_of_the_stream_counts_even_if_the_connection_stays_open() -> None:
    server, client = connected()
    client.send(b"QUIT")
    with pytest.raises(ssl.SSLWantReadError):
        client.stream.tls.unwrap()
    client._flush()
    assert receive(server, 4) == b"QUIT"
    assert is_readable(server)
    assert server.recv(448) == b""


@pytest.mark.ci
@pytest.mark.parametrize("data", [b"PING\r\n", b"*1\r\n$4\r\nPING\r\n", b"GET / HTTP/1.1\r\n\r\n", bytes(100)])
def test_bytes_without_tls_end_the_handshake_at_once(data: bytes) -> None:
    ours, theirs = socket.socketpair()
    server = TlsSocket(ours, TlsContexts(settings()).server, is_server=True)
    theirs.send(data)
    with pytest.raises(OSError) as failure:
        server.shake_hands()
    assert "_ssl.c" not in str(failure.value)
    server.close()
    theirs.close()


@pytest.mark.ci
def test_a_peer_that_only_causes_answers_is_refused() -> None:
    """Each attempt to renegotiate in TLS 1.2 causes an alert, which waits for the next reply."""
    server, client = connected()
    client.send(b"PING")
    server.stream.outgoing.write(bytes(ANSWERS_BYTES_MAX + 1))
    with pytest.raises(TlsError, match="too many unsent answers"):
        server.recv(448)


@pytest.mark.ci
def test_methods_that_would_not_encrypt_are_refused() -> None:
    server, _client = connected()
    attempts: list[Callable[[], object]] = [
        lambda: server.sendall(b"x"),
        lambda: server.recv(1, socket.MSG_PEEK),
        lambda: server.recv_into(bytearray(1)),
        server.makefile,
    ]
    for attempt in attempts:
        with pytest.raises(NotImplementedError):
            attempt()


# Handshakes of trio tasks -------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_tasks_connect_and_accept() -> None:
    contexts = TlsContexts(settings())
    ours, theirs = socket.socketpair()
    accepted: list[TlsSocket] = []

    async def accept() -> None:
        accepted.append(await secure(ours, contexts.bus, is_server=True))

    async def connect() -> TlsSocket:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept)
            return await secure(theirs, contexts.client)

    client = trio.run(connect)
    client.send(b"PING")
    assert receive(accepted[0], 4) == b"PING"


@pytest.mark.ci
def test_an_unresponsive_peer_has_limited_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tls_context, "HANDSHAKE_SECONDS", 0.01)
    ours, theirs = socket.socketpair()
    with pytest.raises(TimeoutError):
        trio.run(lambda: secure(ours, TlsContexts(settings()).client))
    theirs.setblocking(False)
    while theirs.recv(1 << 16):  # The client's first message, then the end.
        pass
