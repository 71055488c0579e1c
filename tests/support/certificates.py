"""Certificates for tests: an authority, and certificates that it signs. The openssl command makes them at test time.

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
import subprocess
import tempfile
import weakref
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import attrs
import pytest

from tests.support.ports import lease_port
from tests.support.real_servers import in_ci
from tests.support.servers import Kind, Server, make_server

_KEY: Final = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
"""A kind of key that takes milliseconds to make, unlike RSA."""
_EXTENSIONS: Final = """
[req]
distinguished_name = name
[name]
[authority]
basicConstraints = critical,CA:TRUE
keyUsage = keyCertSign,cRLSign
subjectKeyIdentifier = hash
[node]
basicConstraints = CA:FALSE
subjectAltName = DNS:localhost,IP:127.0.0.1,IP:::1
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
"""


@attrs.frozen
class Certificates:
    """An authority in a folder, and a certificate with its private key."""

    folder: Path
    ca: Path
    certificate: Path
    key: Path

    def sign(self, name: str) -> Certificates:
        """Return another certificate of the same authority."""
        return attrs.evolve(
            self,
            certificate=_make(self.folder, name, "node", "-CA", "ca.crt", "-CAkey", "ca.key"),
            key=self.folder / f"{name}.key",
        )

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


def make_authority(folder: Path) -> Certificates:
    """Create an authority in an empty folder, and a first certificate."""
    if shutil.which("openssl") is None:
        reason = "the openssl command is not installed"
        if in_ci():
            pytest.fail(f"under CI=true this may not be skipped: {reason}")
        pytest.skip(reason)
    (folder / "openssl.cnf").write_text(_EXTENSIONS)
    ca = _make(folder, "ca", "authority")
    return Certificates(folder, ca, ca, ca).sign("redis")


def _make(folder: Path, name: str, section: str, *signer: str) -> Path:
    """Create a key and its certificate; return the path of the certificate."""
    command = ["openssl", "req", "-x509", "-config", "openssl.cnf", "-extensions", section, "-days", "3650", *_KEY]
    command += ["-subj", f"/O=Hashslot tests/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt", *signer]
    subprocess.run(command, cwd=folder, check=True, capture_output=True)
    return folder / f"{name}.crt"


@functools.cache
def shared_certificates() -> Certificates:
    """Return the certificates that all tests of this process share."""
    folder = tempfile.mkdtemp(prefix="hashslot-certificates-")
    certificates = make_authority(Path(folder))
    weakref.finalize(certificates, shutil.rmtree, folder, ignore_errors=True)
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
