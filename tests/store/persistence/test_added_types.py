"""Vector sets and JSON documents in files and payloads."""

from __future__ import annotations

import struct

import pytest

from cluster.admin.loading.equality import value_mismatch
from cluster.admin.loading.payloads import Format, entry_of, sealed
from cluster.base.errors import RdbError
from cluster.store.persistence.aof_base_writer import commands_of
from cluster.store.persistence.dump_payload import dump, restore
from cluster.store.persistence.module_fields import encode_fields
from cluster.store.persistence.rdb_format import module_id
from cluster.store.persistence.rdb_reader import RdbParser, RdbSink
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode

TEXT = b'{"a":[1,2.5,null],"b":"\xc3\xa9"}'
OF_VALKEY_JSON = bytes.fromhex("078145e25238df912c0305077b2261223a317d00")
"""The value ``{"a":1}`` as valkey-json 1.0.2 dumps it, without the footer."""


def of_module(name: str, encoding: int, *fields: int | bytes) -> bytes:
    return b"\x81%b%b\0" % (module_id(name, encoding).to_bytes(8, "big"), encode_fields(*fields))


def document(encoding: int, data: bytes) -> bytes:
    return sealed(b"\x07" + of_module("ReJSON-RL", encoding, data), 14)


def test_a_payload_has_the_bytes_of_a_real_server() -> None:
    assert dump(restore(sealed(OF_VALKEY_JSON, 80))) == sealed(OF_VALKEY_JSON)


@pytest.mark.parametrize("creation", [("JSON.SET", "k", "$", TEXT), ("VADD", "k", "VALUES", 2, 1, 0, "a")])
def test_the_commands_for_all_keys_work(bench: ServerHarness, client: HarnessClient, creation: tuple[str, ...]) -> None:
    client.ask(*creation)
    client.ask("SET", "other", "x")
    client.ask("COPY", "k", "copied")
    client.ask("RESTORE", "restored", 0, decode(client.ask("DUMP", "k")))
    client.pipeline(*map(tuple, commands_of(b"rewritten", bench.server.keyspace.databases[0].peek(b"k"), None)))
    keys = [b"copied", b"k", b"restored", b"rewritten"]

    assert sorted(decode(client.ask("SCAN", 0, "COUNT", 99, "TYPE", decode(client.ask("TYPE", "k"))))[1]) == keys
    assert len({client.ask("DUMP", key) for key in keys}) == 1
    assert client.ask("OBJECT", "ENCODING", "k") == b"$3\r\nraw\r\n"
    assert decode(client.ask("MEMORY", "USAGE", "k")) > len(TEXT)


@pytest.mark.parametrize(
    ("tag", "data", "text"),
    [
        (72, b"\x01\xff", b"[1,-1]"),
        (65, b"\x01\x00", b"[256]"),
        (79, struct.pack("<q", -(2**63)), b"[-9223372036854775808]"),
        (84, struct.pack("<2e", 0.5, 2), b"[0.5,2.0]"),
        (86, struct.pack("<d", 0.1), b"[0.1]"),
        (0x10000, b"\xc0\x3f", b"[1.5]"),
    ],
)
def test_packed_arrays_of_redis_8_8_are_read(tag: int, data: bytes, text: bytes) -> None:
    tagged = struct.pack(">BIBB", 0xDA, tag, 0x58, len(data)) + data
    payload = document(4, b"\xa2\x61b\x81%b\x61a\xf6" % tagged)
    assert restore(payload).text == b'{"b":[%b],"a":null}' % text


@pytest.mark.parametrize(
    "payload",
    [
        *(document(3, text) for text in (b"", b"{", b'"\xff"', b"[" * 1000 + b"]" * 1000)),
        # A byte string, an integer key, NaN, a truncated packed array, and a set.
        *(document(4, bytes.fromhex(item)) for item in ("4178", "a10102", "f97e00", "d8564178", "d901028101")),
        *(document(4, data) for data in (b"", b"\x81" * 1000 + b"\0", b"\x82\xd8\x1c\x80\xd8\x1d\x00", b"\x61\xff")),
        sealed(b"\x07" + of_module("ReJSON-RL", 3, b"1", 2)),
    ],
    ids=range(14),
)
def test_a_damaged_document_is_refused(payload: bytes) -> None:
    with pytest.raises(RdbError, match="Bad data format"):
        restore(payload)


@pytest.mark.parametrize(("name", "version"), [("MBbloom--", 11), ("TSDB-TYPE", 12), ("bloomfltr", 80)])
def test_an_unknown_type_is_refused_by_name(name: str, version: int) -> None:
    with pytest.raises(RdbError, match=f"module type '{name}'"):
        restore(sealed(b"\x07" + of_module(name, 1, 1), version))


def test_the_cli_writes_the_encoding_that_all_servers_read() -> None:
    entry = entry_of(0, b"k", document(4, b"\xa1\x61a\x01"), None)
    payload = Format(frozenset({10, 14}), False, 1 << 20, 1 << 20).payload(entry)

    assert payload == sealed(OF_VALKEY_JSON)
    assert not value_mismatch(entry, entry_of(0, b"k", payload, None), 0)


def test_a_file_with_indexes_of_redis_loads_and_names_them() -> None:
    lines: list[str] = []

    class Sink(RdbSink):
        def log(self, level: str, text: str) -> None:
            lines.append(text)

    indexes = of_module("ft_index0", 24, 1, 2, b"books\0", 7, b"title\0", b"films\0", b"title\0")
    parser = RdbParser(Sink())
    parser.feed(b"REDIS0012\xf7%b\xf7%b" % (indexes, of_module("ReJSON-RL", 3, 1)))
    parser.feed(b"\x07\x01k%b\xff%b" % (OF_VALKEY_JSON[1:], bytes(8)))
    parser.parse()

    assert (parser.done, parser.counts.keys_loaded) == (True, 1)
    assert "index 'books' is missing" in lines[0] and lines[0].endswith("'title', 'films'")
