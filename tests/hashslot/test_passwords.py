"""Tests of the passwords that the record hides."""

from __future__ import annotations

import pytest

from hashslot.passwords import without_passwords


@pytest.mark.parametrize(
    "text",
    [
        "AUTH SECRET",
        "HELLO 3 auth app SECRET SETNAME shop",
        "MIGRATE host 1 key 0 10 AUTH SECRET",
        "MIGRATE host 1 key 0 10 AUTH2 app SECRET REPLACE",
        "ACL SETUSER app on >SECRET <SECRET #SECRET !SECRET ~* +@all",
        "ACL DRYRUN app CONFIG SET requirepass SECRET",
        "CONFIG SET timeout 1 RequirePass SECRET masterauth SECRET primaryauth SECRET tls-key-file-pass SECRET",
        "SENTINEL SET mymaster quorum 2 auth-pass SECRET",
        "SENTINEL CONFIG SET sentinel-pass SECRET",
        "CONFIG GET requirepass timeout",
        "SET auth >17",
    ],
)
def test_only_passwords_are_hidden(text: str) -> None:
    words = text.encode().split()
    assert without_passwords(words) == [b"(redacted)" if b"SECRET" in word else word for word in words]
