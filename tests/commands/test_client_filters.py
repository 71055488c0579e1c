"""The filters of CLIENT LIST and CLIENT KILL."""

from __future__ import annotations

import re

import pytest

from tests.support.sessions import HarnessClient, ServerHarness


@pytest.mark.parametrize(
    "words",
    [
        "ID 7 2", "IP ::1", "ADDR [::1]:5", "NAME worker", "LIB-NAME lib", "LIB-VER 1.0", "DB 3", "FLAGS Te", "CAPA r",
    ],
)  # fmt: skip
def test_a_filter_and_its_opposite_divide_the_clients(words: str) -> None:
    with ServerHarness(compatible_with="valkey-9.1") as bench:
        client, other = bench.connect(), bench.connect("[::1]:5")
        other.send(b"SELECT 3\nCLIENT SETNAME worker\nCLIENT SETINFO LIB-NAME lib\nCLIENT SETINFO LIB-VER 1.0\n")
        other.send(b"CLIENT NO-TOUCH ON\nCLIENT NO-EVICT ON\nCLIENT CAPA redirect\n")
        client.ask("CLIENT", "NO-EVICT", "ON")
        for filters, ids in ((words, [b"2"]), (f"NOT-{words}", [b"1"]), (f"{words} DB 5", [])):
            assert re.findall(rb"\bid=(\d+)", client.ask("CLIENT", "LIST", *filters.split())) == ids
        assert client.ask("CLIENT", "KILL", *f"NOT-{words}".split()) == b":0\r\n"
        assert client.ask("CLIENT", "KILL", *words.split()) == b":1\r\n"
        assert other.session.closed


def test_maxage_kills_old_connections_by_default_too(bench: ServerHarness, client: HarnessClient) -> None:
    old, young = bench.connect(), bench.connect()
    old.session.created_ms -= 1_000_000
    assert client.ask("CLIENT", "KILL", "MAXAGE", 1000) == b":1\r\n"
    assert old.session.closed
    assert not young.session.closed
