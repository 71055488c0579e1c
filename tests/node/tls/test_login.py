"""Login by client certificate, and INFO tls. Valkey must pass the same tests."""

from __future__ import annotations

import functools
import subprocess
from collections.abc import Iterator

import attrs
import pytest

from tests.support.certificates import Certificates, shared_certificates, tls_server
from tests.support.plain_shard import PlainShard
from tests.support.sentinels import OurSentinel
from tests.support.servers import Server
from tests.support.wire import RawConnection

pytestmark = pytest.mark.slow

ONE, TWO = "spiffe://test/one", "spiffe://test/two"


@functools.cache
def app() -> Certificates:
    """Return a certificate with the common name ``app`` and two URIs."""
    made = shared_certificates().sign("app")
    (made.directory / "uris.cnf").write_text(f"subjectAltName = DNS:app,URI:{ONE},URI:{TWO}\n")
    command = "openssl x509 -req -in app.csr -CA ca.crt -CAkey ca.key -set_serial 2748 -extfile uris.cnf -out uris.crt"
    subprocess.run(command.split(), cwd=made.directory, check=True, capture_output=True)
    return attrs.evolve(made, certificate=made.directory / "uris.crt")


def whoami(port: int) -> str:
    with RawConnection(port, tls=app().client_context()) as client:
        reply = client.ask("ACL", "WHOAMI")
    return reply.decode() if isinstance(reply, bytes) else str(reply)


@pytest.fixture(scope="module", params=["ours", pytest.param("valkey-9.1", marks=pytest.mark.newer_servers)])
def running(request: pytest.FixtureRequest) -> Iterator[tuple[Server, int]]:
    with tls_server(request.param, **({"compatible_with": "valkey-9.1"} if request.param == "ours" else {})) as started:
        yield started


@pytest.mark.parametrize(
    ("settings", "users", "expected", "denied"),
    [
        (("off", "yes"), {"app": "on"}, "default", None),
        (("cn", "yes"), {"app": "on"}, "app", None),
        (("CN", "optional"), {"app": "on"}, "app", None),
        (("CN", "no"), {"app": "on"}, "default", None),
        (("CN", "yes"), {"app": "off"}, "default", "app"),
        (("CN", "yes"), {ONE: "on"}, "default", "app"),
        (("URI", "yes"), {ONE: "on", TWO: "on"}, ONE, None),
        (("URI", "yes"), {ONE: "off", TWO: "on"}, TWO, None),
        (("URI", "yes"), {"app": "on"}, "default", TWO),
    ],
)
def test_the_certificate_names_the_user(running, settings, users, expected, denied) -> None:
    server, port = running
    server.call("ACL", "DELUSER", "app", ONE, TWO)
    server.call("ACL", "LOG", "RESET")
    server.call("CONFIG", "SET", "tls-auth-clients-user", settings[0], "tls-auth-clients", settings[1])
    for name, state in users.items():
        server.call("ACL", "SETUSER", name, state, "+acl")
    before = int(server.info("stats")["acl_access_denied_tls_cert"])

    assert whoami(port) == expected
    entries = [[1, b"tls-cert", b"toplevel", b"", denied.encode()]] if denied else []
    assert [entry[1:10:2] for entry in server.call("ACL", "LOG")] == entries
    assert int(server.info("stats")["acl_access_denied_tls_cert"]) - before == len(entries)


def test_the_users_rules_apply_until_reset(running) -> None:
    server, port = running
    server.call("CONFIG", "SET", "tls-auth-clients-user", "cn", "tls-auth-clients", "yes")
    assert server.call("CONFIG", "GET", "tls-auth-clients-user")[1] == b"CN"
    server.call("ACL", "SETUSER", "app", "reset", "on", "+get", "~app:*")
    with RawConnection(port, tls=app().client_context()) as client:
        assert str(client.ask("GET", "other")).startswith("NOPERM")
        assert client.call("GET", "app:1") is None
        client.call("RESET")
        assert client.call("ACL", "WHOAMI") == b"default"


def test_info_describes_the_certificates(running) -> None:
    server, _ = running
    assert list(server.info("tls").values())[2:4] == ["none", "0"]
    server.call("CONFIG", "SET", "tls-client-cert-file", str(app().certificate), "tls-client-key-file", str(app().key))
    fields = server.info("all")
    assert fields["tls_client_cert_serial"] == "0ABC"
    days = [round(int(fields[f"tls_{role}_cert_expires_in_seconds"]) / 86400) for role in ("server", "client", "ca")]
    assert days == [3650, 30, 3650]
    assert "tls_ca_cert_serial" not in server.info()


def test_a_sentinel_logs_clients_in() -> None:
    with OurSentinel(tls=shared_certificates(), tls_auth_clients_user="CN") as sentinel:
        sentinel.call("ACL", "SETUSER", "app", "on", "+acl")
        assert whoami(sentinel.port) == "app"


def test_a_replica_passes_a_login_on_only_if_it_may_change_users() -> None:
    with PlainShard(1, tls=shared_certificates(), tls_auth_clients_user="URI") as shard:
        master, replica = shard.nodes
        direct, proxied = shard.plain_ports[master], shard.plain_ports[replica]
        master.call("ACL", "SETUSER", "replica", "on", ">secret", "+psync", "+replconf", "+ping")
        replica.call("CONFIG", "SET", "masteruser", "replica", "masterauth", "secret")
        assert whoami(proxied) == "default"

        master.call("ACL", "SETUSER", TWO, "on", "+acl")
        assert whoami(direct) == TWO
        with RawConnection(proxied, tls=app().client_context()) as refused:
            assert refused.recv_until_closed().startswith(b"-NOPERM To proxy a certificate login")
        master.call("ACL", "SETUSER", "replica", "+acl|setuser")
        assert whoami(proxied) == TWO
        for field in ("CN", "off"):
            master.call("CONFIG", "SET", "tls-auth-clients-user", field)
            assert whoami(proxied) == "default"


def test_with_shared_users_a_replica_passes_a_login_on() -> None:
    with PlainShard(1, tls=shared_certificates(), tls_auth_clients_user="CN", cluster_share_users="yes") as shard:
        master, replica = shard.nodes
        master.call("ACL", "SETUSER", "app", "on", "+acl")
        master.call("ACL", "SETUSER", "default", "off", "-acl")
        assert whoami(shard.plain_ports[replica]) == "app"


def test_a_proxied_client_does_not_inherit_the_login_of_the_replicas_certificate() -> None:
    with PlainShard(1, tls=shared_certificates(), tls_auth_clients_user="CN") as shard:
        master, replica = shard.nodes
        master.call("ACL", "SETUSER", "redis", "on", "+@all")  # The common name of the nodes.
        master.call("ACL", "SETUSER", "default", "off")
        assert whoami(shard.plain_ports[replica]).startswith("NOAUTH")
        master.call("ACL", "SETUSER", "app", "on", "+acl")
        assert whoami(shard.plain_ports[replica]) == "app"
