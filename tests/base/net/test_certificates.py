"""The end of a certificate, compared with what openssl prints."""

from __future__ import annotations

import ssl
import subprocess
from pathlib import Path

import pytest

from cluster.base.net.certificates import end_unix_s
from tests.support.certificates import shared_certificates


@pytest.mark.slow
@pytest.mark.parametrize("days", [1, 20_000])  # From 2050 on, a certificate writes the year with four digits.
def test_the_end_is_that_of_openssl_and_a_part_has_none(days: int, tmp_path: Path) -> None:
    def openssl(*words: object) -> str:
        return subprocess.run(["openssl", *map(str, words)], capture_output=True, text=True, check=True).stdout

    path = tmp_path / "new.crt"
    openssl("req", "-x509", "-key", shared_certificates().key, "-subj", "/CN=a", "-days", days, "-out", path)
    end = ssl.cert_time_to_seconds(openssl("x509", "-in", path, "-noout", "-enddate").strip().partition("=")[2])
    der = ssl.PEM_cert_to_DER_cert(path.read_text())

    assert end_unix_s(der) == end
    assert {end_unix_s(der[:size]) for size in range(len(der))} == {None, end}
