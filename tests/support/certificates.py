"""Certificates for tests: their paths as directives, options and arguments. hashslot.certificates makes them.

certificates = shared_certificates()
with OurNode(port=0, tls_port=…, **certificates.directives()):
    redis.Redis(ssl=True, **certificates.for_redis_py())
with OurNode(tls=certificates) as node:  # The same, with TLS for replication and the cluster bus too.
    node.client()
"""

from __future__ import annotations

import contextlib
import functools
import shutil
import ssl
import tempfile
import weakref
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import attrs
import pytest

from hashslot.certificates import make_authority, sign
from tests.support.ports import lease_port
from tests.support.processes import require_marker
from tests.support.servers import Kind, Server, make_server


@attrs.frozen
class Certificates:
    """An authority in a directory, and a certificate with its private key."""

    directory: Path
    ca: Path
    certificate: Path
    key: Path

    def sign(self, name: str) -> Certificates:
        """Return another certificate of the same authority."""
        sign(self.directory, name, name)
        return attrs.evolve(self, certificate=self.directory / f"{name}.crt", key=self.directory / f"{name}.key")

    def directives(self) -> dict[str, str]:
        """Return the directives of a server, as keyword arguments."""
        return {
            "tls_cert_file": str(self.certificate),
            "tls_key_file": str(self.key),
            "tls_ca_cert_file": str(self.ca),
        }

    def options(self) -> list[str]:
        """Return the options of redis-cli, redis-benchmark and redis-cluster-cli."""
        return ["--tls", "--cacert", str(self.ca), "--cert", str(self.certificate), "--key", str(self.key)]

    def client_context(self) -> ssl.SSLContext:
        """Return a context for connections of the test itself."""
        context = ssl.create_default_context(cafile=str(self.ca))
        context.load_cert_chain(self.certificate, self.key)
        return context

    def for_redis_py(self) -> dict[str, str | bool]:
        """Return the arguments of a redis-py client."""
        return {
            "ssl": True,
            "ssl_ca_certs": str(self.ca),
            "ssl_certfile": str(self.certificate),
            "ssl_keyfile": str(self.key),
        }


def shared_certificates() -> Certificates:
    """Return the certificates that all tests of this process share. Their authority keeps its key, to sign others."""
    require_marker()  # Also if an earlier test has run openssl.
    return _shared_certificates()


@functools.cache
def _shared_certificates() -> Certificates:
    if shutil.which("openssl") is None:
        pytest.skip("the openssl command is not installed")
    directory = Path(tempfile.mkdtemp(prefix="hashslot-certificates-"))
    make_authority(directory, "localhost")
    ca = directory / "ca.crt"
    certificates = Certificates(directory, ca, ca, ca).sign("redis")
    weakref.finalize(certificates, shutil.rmtree, directory, ignore_errors=True)
    return certificates


@contextlib.contextmanager
def tls_server(kind: Kind, **directives: Any) -> Iterator[tuple[Server, int]]:
    """Start a server that has a port with TLS too. Return it with that port."""
    lease = lease_port()
    try:
        directives |= {"tls_port": lease.port, **shared_certificates().directives()}
        with make_server(kind, **directives) as server:
            yield server, lease.port
    finally:
        lease.release()
