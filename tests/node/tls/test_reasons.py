"""Tests of what the log says about a certificate or key that cannot be loaded."""

from __future__ import annotations

import base64
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from cluster.base.errors import ConfigError
from cluster.base.settings import Settings
from cluster.node.tls.context import TlsContexts
from tests.support.certificates import shared_certificates


def to_der(pem: bytes) -> bytes:
    return base64.b64decode(b"".join(pem.splitlines()[1:-1]))


BINARY = "no start line: the file is in a binary format (DER or PKCS #12), not in PEM format"
DAMAGES: dict[str, tuple[Callable[[bytes], bytes], str]] = {
    "binary": (to_der, BINARY),
    "encoded twice": (base64.encodebytes, "no start line: the file is encoded with base64 twice"),
    "empty": (lambda _pem: b"\n", "no start line: the file is empty"),
    "one line": (lambda pem: pem.replace(b"\n", b" "), "no start line: the file lacks its line breaks"),
    "other text": (lambda _pem: b"see the other file\n", "no start line: the file is not in PEM format"),
    "cut": (lambda pem: pem[: len(pem) // 2], "bad end line: the {} is incomplete"),
    "damaged": (lambda pem: pem.replace(b"-----\nM", b"-----\n!", 1), "the {} is damaged"),
}


def refusal(**changes: str) -> str:
    with pytest.raises(ConfigError) as problem:
        TlsContexts(Settings(tls_port=6379, **{**shared_certificates().directives(), **changes}))
    return str(problem.value)


@pytest.mark.ci
@pytest.mark.parametrize("damage", DAMAGES)
def test_an_unreadable_file(damage: str, tmp_path: Path) -> None:
    change, reason = DAMAGES[damage]
    ours = shared_certificates()
    file = tmp_path / "file"
    file.write_bytes(change(ours.certificate.read_bytes()))
    assert refusal(tls_cert_file=str(file)) == f"Failed to load certificate: {file}: {reason.format('certificate')}"
    assert refusal(tls_ca_cert_file=str(file)) == (
        f"Failed to configure CA certificate(s) file/directory: {file}: {reason.format('certificate')}"
    )
    file.write_bytes(change(ours.key.read_bytes()))
    assert refusal(tls_key_file=str(file)) == f"Failed to load private key: {file}: {reason.format('private key')}"


@pytest.mark.ci
def test_the_wrong_file() -> None:
    certificate, key = str(shared_certificates().certificate), str(shared_certificates().key)
    assert refusal(tls_cert_file=key).endswith(
        f"{key}: no start line: the file contains a private key, not a certificate"
    )
    assert refusal(tls_key_file=certificate).endswith(
        f"{certificate}: no start line: the file contains a certificate, not a private key"
    )
    other = str(shared_certificates().sign("other").key)
    assert refusal(tls_key_file=other) == f"Failed to load private key: {other}: key values mismatch"


@pytest.mark.slow
def test_a_key_of_another_algorithm_is_blamed_on_the_key(tmp_path: Path) -> None:
    key = tmp_path / "rsa.key"
    subprocess.run(["openssl", "genrsa", "-out", key, "2048"], check=True, capture_output=True)
    assert refusal(tls_key_file=str(key)) == f"Failed to load private key: {key}: key type mismatch"


@pytest.mark.slow
@pytest.mark.parametrize("conversion", [["pkcs8", "-topk8"], ["ec", "-aes128"]])
def test_an_encrypted_key(conversion: list[str], tmp_path: Path) -> None:
    file = tmp_path / "key"
    command = ["openssl", *conversion, "-in", shared_certificates().key, "-passout", "pass:1234", "-out", file]
    subprocess.run(command, check=True, capture_output=True)
    assert refusal(tls_key_file=str(file)).endswith("key: the key is encrypted, and no passphrase is configured")
    assert "bad decrypt: the configured passphrase is wrong" in refusal(
        tls_key_file=str(file), tls_key_file_pass="4321"
    )


@pytest.mark.slow
def test_a_certificate_that_openssl_considers_too_weak_is_at_fault_itself(tmp_path: Path) -> None:
    certificate, key = tmp_path / "certificate", tmp_path / "key"
    command = ["openssl", "req", "-x509", "-newkey", "rsa:512", "-nodes", "-subj", "/CN=x"]
    subprocess.run([*command, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    assert refusal(tls_cert_file=str(certificate), tls_key_file=str(key)) == (
        f"Failed to load certificate: {certificate}: ee key too small"
    )
