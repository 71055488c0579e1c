"""Tests of the end of a certificate, beside the openssl command."""

from __future__ import annotations

import ssl
import subprocess
from pathlib import Path

import pytest

from cluster.node.tls.files import leaf_certificate
from tests.support.certificates import shared_certificates, tls_server


def end_by_openssl(path: str | Path) -> int:
    text = subprocess.check_output(["openssl", "x509", "-noout", "-enddate", "-in", path], text=True)
    return ssl.cert_time_to_seconds(text.strip().removeprefix("notAfter="))


@pytest.mark.slow
@pytest.mark.parametrize("days", [1, 20_000], ids=["two digits for the year", "four digits"])
def test_the_end_is_that_of_the_first_certificate(days: int, tmp_path: Path) -> None:
    shared, path = shared_certificates().directives(), tmp_path / "both.pem"
    command = ["openssl", "req", "-x509", "-subj", "/CN=x", "-key", shared["tls_key_file"], "-days", str(days)]
    chain = subprocess.check_output(command) + Path(shared["tls_ca_cert_file"]).read_bytes()
    path.write_bytes((Path(shared["tls_key_file"]).read_bytes() + chain).replace(b"\n", b"\r\n"))
    assert leaf_certificate(str(path)).end_unix_s == end_by_openssl(path)


@pytest.mark.parametrize("text", ["", "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n"])
def test_a_damaged_file_has_no_end(text: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_text(text)
    assert leaf_certificate(str(tmp_path / "file")) is None


@pytest.mark.slow
def test_info_names_the_end() -> None:
    with tls_server("ours") as (node, _):
        expected = end_by_openssl(shared_certificates().directives()["tls_cert_file"])
        assert node.info("server")["hashslot_certificate_end"] == str(expected)
