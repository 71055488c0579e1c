"""The CLI on a cluster of both kinds of nodes that speaks only TLS, and its errors compared with those of redis-cli."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.admin.address import Address
from cluster.admin.connection import Credentials
from cluster.admin.tls import TlsOptions
from cluster.admin.watch.live_poller import Poller
from tests.support import processes
from tests.support.certificates import Certificates, shared_certificates
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.live_view import printed_url
from tests.support.ports import lease_port
from tests.support.servers import REPOSITORY, RealRedis
from tests.support.waiting import PATIENCE, eventually
from tools import redis_cluster_cli as cli

pytestmark = pytest.mark.real_redis


@pytest.fixture(scope="module")
def certificates() -> Certificates:
    return shared_certificates()


@pytest.fixture(scope="module")
def server(certificates: Certificates) -> Iterator[RealRedis]:
    """A redis-server that accepts only TLS, and asks clients for a certificate."""
    with RealRedis(cluster=True, tls=certificates) as running:
        running.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        yield running


def test_it_fails_with_the_words_of_redis_cli(
    server: RealRedis, certificates: Certificates, capfd: pytest.CaptureFixture[str]
) -> None:
    authority, cert, key = str(certificates.ca), str(certificates.certificate), str(certificates.key)
    for options in (
        [],
        ["--cacert", "/nowhere"],
        ["--cacert", authority, "--cert", "/nowhere", "--key", key],
        ["--cacert", authority, "--cert", cert, "--key", "/nowhere"],
        ["--cacert", authority, "--cert", authority, "--key", key],
        ["--cacert", authority, "--tls-ciphers", "none"],
        ["--cacert", authority, "--tls-ciphersuites", "none"],
    ):
        words = ["--tls", *options, "--cluster", "check", server.address]
        theirs = subprocess.run(["redis-cli", *words], capture_output=True, text=True, check=False)
        status = cli.main(words)
        assert (status, capfd.readouterr().err.splitlines()[0]) == (1, theirs.stderr.splitlines()[0]), options


def test_a_missing_client_certificate_is_named(server: RealRedis, capfd: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--tls", "--insecure", "check", server.address]) == 1
    reason = "tlsv13 alert certificate required"
    error, advice = capfd.readouterr().err.splitlines()
    assert error == f"Lost the connection to Redis at {server.address}: {reason}"
    assert "--cert and --key" in advice


def test_the_live_view_in_a_browser(server: RealRedis, certificates: Certificates, tmp_path: Path) -> None:
    pytest.importorskip("textual_serve")
    import aiohttp

    lease = lease_port()
    program = [sys.executable, str(REPOSITORY / "tools" / "redis_cluster_cli.py"), *certificates.options()]

    async def read_page() -> None:
        """Read what the page draws until it has the number of slots, which only the node can tell."""
        url = f"{printed_url(tmp_path / 'log')}ws?width=100&height=30"
        drawn = b""
        async with aiohttp.ClientSession() as session, session.ws_connect(url) as page:
            while b"16384" not in drawn:
                drawn += await page.receive_bytes(timeout=PATIENCE)

    def page_is_served() -> bool:
        socket.create_connection(("127.0.0.1", lease.port)).close()
        return True

    words = [*program, "watch", server.address, "--web", "--port", str(lease.port)]
    process = processes.spawn(words, cwd=tmp_path, log=tmp_path / "log")
    try:
        eventually(page_is_served, ignore=(OSError,), message="the page to be served")
        asyncio.run(read_page())
    finally:
        processes.end(process)
        lease.release()


def test_commands_on_a_cluster_that_speaks_only_tls(
    certificates: Certificates, capfd: pytest.CaptureFixture[str]
) -> None:
    with ClusterFixture(masters=3, kind=["real", "ours", "real"], create="none", tls=certificates) as cluster:
        one, two, three = cluster.nodes

        def run(*words: str) -> str:
            status = cli.main([*certificates.options(), *words])
            out, err = capfd.readouterr()
            assert (status, err) == (0, ""), (words, out, err)
            return out

        assert "[OK] All 16384 slots covered." in run("create", "--yes", *(node.address for node in cluster.nodes))
        cluster.prevent_failovers().wait_ok()
        key = next(key for key in (b"%d" % number for number in range(10**6)) if key_slot(key) == 0)
        one.call("SET", key, "bar")
        assert "[OK] 1 keys in 3 masters." in run("info", one.address)
        run("reshard", three.address, "--from", one.address, "--to", two.address, "--slots", "1", "--yes")
        assert two.call("GET", key) == b"bar"
        assert run("call", one.address, "PING").count("PONG") == 3
        run("doctor", two.address)
        assert cli.main([*certificates.options(), "doctor", two.address, "--certificate-days", "3651"]) == 1
        assert capfd.readouterr().out.count("[ERR] a certificate of") == 3

        options = TlsOptions(cacert=str(certificates.ca), cert=str(certificates.certificate), key=str(certificates.key))
        poller = Poller(Credentials(tls=options))
        addresses = [Address("127.0.0.1", node.port) for node in cluster.nodes]

        async def ask() -> int:
            try:
                return len(await poller.ask(addresses, PATIENCE))
            finally:
                poller.close()

        assert asyncio.run(ask()) == 3


def test_variables_supply_the_address_and_the_tls_files(
    server: RealRedis, certificates: Certificates, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    closed = lease_port()
    monkeypatch.setenv("HASHSLOT_CLI_ADDRESS", f"127.0.0.1:{closed.port},{server.address}")
    try:
        monkeypatch.setenv("HASHSLOT_CLI_CACERT", "/nowhere")
        assert cli.main(["info"]) == 1
        assert "HASHSLOT_CLI_CACERT" in capfd.readouterr().err
        monkeypatch.setenv("HASHSLOT_CLI_CACERT", str(certificates.ca))
        assert cli.main(["info"]) == 1
        assert "Nothing listens" not in capfd.readouterr().err
        monkeypatch.setenv("HASHSLOT_CLI_CERT", str(certificates.certificate))
        monkeypatch.setenv("HASHSLOT_CLI_KEY", str(certificates.key))
        assert cli.main(["info"]) == 0
    finally:
        closed.release()
