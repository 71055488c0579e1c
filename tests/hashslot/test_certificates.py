"""Tests of the certificates for ``tls=True``."""

from __future__ import annotations

from pathlib import Path

from hashslot.certificates import certificates_in


def test_only_the_key_of_the_servers_stays(tmp_path: Path) -> None:
    """Clients trust the authority, so its key must not remain on disk."""
    made = certificates_in(tmp_path / "tls", "127.0.0.1")

    assert [str(file) for file in tmp_path.rglob("*.*") if "PRIVATE KEY" in file.read_text()] == [made.key]
