"""Certificates for ``tls=True``: an authority, and a certificate for servers and clients. ``openssl`` makes them."""

from __future__ import annotations

import ipaddress
import secrets
import subprocess
from pathlib import Path
from typing import Final, NamedTuple

from hashslot import directories
from hashslot.errors import StartError

_EXTENSIONS: Final = """
[req]
distinguished_name = name
[name]
[authority]
basicConstraints = critical,CA:TRUE
keyUsage = critical,keyCertSign,cRLSign
subjectKeyIdentifier = hash
[server]
basicConstraints = CA:FALSE
extendedKeyUsage = serverAuth,clientAuth
subjectAltName = DNS:localhost,IP:127.0.0.1,IP:::1,{host}
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
"""
_NEW_KEY: Final = (
    "req -config openssl.cnf -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    " -pkeyopt ec_param_enc:named_curve"  # Otherwise the LibreSSL of macOS writes keys that TLS libraries refuse.
)


class Certificates(NamedTuple):
    """The paths of the authority's certificate, and of the servers' certificate and key."""

    ca: str
    certificate: str
    key: str


def certificates_in(directory: Path, host: str) -> Certificates:
    """Return the certificates of a directory. Make them if they are missing."""
    paths = [directory / name for name in ("ca.crt", "redis.crt", "redis.key")]
    if not all(path.exists() for path in paths):
        directories.make_empty(directory, 0o700)
        make_authority(directory, host)
        sign(directory, "redis", "hashslot")
        (directory / "ca.key").unlink()  # Clients trust the authority, so it must sign nothing else.
    return Certificates(*map(str, paths))


def make_authority(directory: Path, host: str) -> None:
    """Make ca.crt and ca.key in a directory. The authority signs certificates for ``host`` and for localhost."""
    (directory / "openssl.cnf").write_text(_EXTENSIONS.format(host=_alternative_name(host)))
    subject = "-subj /CN=hashslot-authority"
    _openssl(directory, f"{_NEW_KEY} -x509 -extensions authority -days 3650 {subject} -keyout ca.key -out ca.crt")


def sign(directory: Path, stem: str, common_name: str) -> None:
    """Make ``stem``.key and ``stem``.crt with the authority of a directory."""
    _openssl(directory, f"{_NEW_KEY} -subj /CN={common_name} -keyout {stem}.key -out {stem}.csr")
    _openssl(
        directory,
        f"x509 -req -in {stem}.csr -CA ca.crt -CAkey ca.key -set_serial {secrets.randbits(63) + 1} -days 3650"
        f" -extfile openssl.cnf -extensions server -out {stem}.crt",
    )


def _openssl(directory: Path, arguments: str) -> None:
    try:
        subprocess.run(["openssl", *arguments.split()], cwd=directory, check=True, capture_output=True, text=True)
    except FileNotFoundError:
        raise StartError("TLS needs the program openssl, which is not installed") from None
    except subprocess.CalledProcessError as failure:
        raise StartError(f"openssl made no certificate: {failure.stderr}") from None


def _alternative_name(host: str) -> str:
    try:
        return f"IP:{ipaddress.ip_address(host)}"
    except ValueError:
        return f"DNS:{host}"
