"""Tests of snapshots and payloads whose RDB version is later than the last known one of their server."""

from __future__ import annotations

import io
import re

import pytest

from cluster.base.errors import RdbError
from cluster.store.persistence.crc64 import crc64
from cluster.store.persistence.dump_payload import FOOTER_BYTES, only_reader
from cluster.store.persistence.function_payload import dump_libraries
from cluster.store.persistence.rdb_entries import EntryParser
from cluster.store.persistence.rdb_reader import RdbParser, RdbSink, load_slices
from tests.support.sessions import ServerHarness

VALKEY_HASH = b"\x01\x01f\x01v" + (1 << 44).to_bytes(8, "little")
STRING = b"\x00\x01s\x05hello"


class Recorder(RdbSink):
    def __init__(self) -> None:
        self.names: list[bytes] = []
        self.lines: list[str] = []

    def key(self, database: int, key: bytes, *_rest: object) -> None:
        self.names.append(key)

    def log(self, level: str, text: str) -> None:
        self.lines.append(f"{level}: {text}")


def snapshot(header: bytes, entries: bytes) -> io.BytesIO:
    return io.BytesIO(header + b"\xfe\x00" + entries + b"\xff" + bytes(8))


def payload(body: bytes, version: int) -> bytes:
    body += version.to_bytes(2, "little")
    return body + crc64(body).to_bytes(8, "little")


@pytest.mark.parametrize(
    ("header", "entries", "keys"),
    [(b"VALKEY082", STRING + b"\x16\x01h" + VALKEY_HASH, [b"s", b"h"]), (b"REDIS0018", STRING, [b"s"])],
)
def test_a_snapshot_with_known_types_loads_with_a_warning(header: bytes, entries: bytes, keys: list[bytes]) -> None:
    sink = Recorder()
    list(load_slices(RdbParser(sink), snapshot(header, entries), 10))
    assert sink.names == keys
    assert sink.lines[0].startswith(f"warning: RDB version {int(header[-2:])} ")


@pytest.mark.parametrize(
    ("header", "code", "text"),
    [
        (b"VALKEY081", 23, "a path hash of Valkey 9 in the key 'new'"),
        *[(b"VALKEY082", code, f"the type {code} of RDB version 82 in the key 'new'") for code in (24, 26, 28, 29)],
        (b"VALKEY081", 242, "forkless full sync"),
        *[(b"REDIS0018", code, f"the type {code} of RDB version 18 in the key 'new'") for code in (22, 36)],
        (b"REDIS0017", 33, "a compressed bitmap of Redis 8.12 in the key 'new'"),
        *[(b"REDIS0017", code, "a set with expiring members of Redis 8.12 in the key 'new'") for code in (34, 35)],
        (b"REDIS0016", 28, "an array of Redis 8 in the key 'new'"),
        (b"REDIS0018", 240, "the opcode 240 of RDB version 18, "),
        (b"REDIS0015", 241, "Unknown RDB encoding type 241"),
        (b"VCS\1\1\0\1\4\x22", 0, "rdbcompression yes"),
    ],
)
def test_a_code_that_is_unknown_for_the_server_is_named(header: bytes, code: int, text: str) -> None:
    file = snapshot(header, STRING + b"%c\x03new" % code + VALKEY_HASH)
    for parser in (RdbParser(RdbSink()), EntryParser(len(file.getvalue()))):
        file.seek(0)
        with pytest.raises(RdbError, match=re.escape(text)):
            list(load_slices(parser, file, 10))


def test_restore_takes_a_newer_payload_and_warns_once() -> None:
    bench, lines = ServerHarness(), []
    bench.server.log.on_line = lambda _level, line: lines.append(line)
    client, newer = bench.connect(), payload(b"\x16" + VALKEY_HASH, 82)
    for key in ("a", "b"):
        assert client.ask("RESTORE", key, "0", newer) == b"+OK\r\n"
    assert client.ask("HPEXPIRETIME", "a", "FIELDS", "1", "f") == b"*1\r\n:%d\r\n" % (1 << 44)
    assert len([line for line in lines if "RDB version 82" in line]) == 1
    assert only_reader(newer) is not None  # Such a payload is converted for the replicas.


def test_function_restore_takes_a_newer_payload_and_warns() -> None:
    bench, lines = ServerHarness(), []
    bench.server.log.on_line = lambda _level, line: lines.append(line)
    client, source = bench.connect(), b"#!lua name=l\nredis.register_function('f', function() return 7 end)"
    newer = payload(dump_libraries([source])[:-FOOTER_BYTES], 82)
    assert client.ask("FUNCTION", "RESTORE", newer) == b"+OK\r\n"
    assert client.ask("FCALL", "f", "0") == b":7\r\n"
    assert any("RDB version 82" in line for line in lines)


def test_restore_names_the_key_and_the_unknown_type() -> None:
    reply = ServerHarness().connect().ask("RESTORE", "new\r\n", "0", payload(b"\x18" + VALKEY_HASH, 82))
    assert reply.endswith(b'the type 24 of RDB version 82, which the key "new\\r\\n" has\r\n')


def test_keys_that_bless_protects_load_with_their_ttl_and_one_warning() -> None:
    entries = b"\xfc" + (1 << 44).to_bytes(8, "little") + b"\xf1" + STRING + b"\xf1\x00\x01t\x01v"
    sink = Recorder()
    list(load_slices(RdbParser(sink), snapshot(b"REDIS0017", entries), 10))
    assert sink.names == [b"s", b"t"]
    assert len([line for line in sink.lines if "BLESS" in line]) == 1
    file = snapshot(b"REDIS0017", entries)
    found = [entry for portion in EntryParser(len(file.getvalue())).portions(file) for entry in portion]
    assert [(entry.key, entry.expire_ms) for entry in found] == [(b"s", 1 << 44), (b"t", None)]


@pytest.mark.parametrize(("version", "is_accepted"), [(10, False), (14, False), (15, True), (17, True), (80, False)])
def test_restore_takes_a_checksum_of_zero_for_none_from_redis_8_10_on(version: int, is_accepted: bool) -> None:
    client, body = ServerHarness().connect(), b"\x00\x01v" + version.to_bytes(2, "little")
    assert (client.ask("RESTORE", "a", "0", body + bytes(8)) == b"+OK\r\n") == is_accepted
    assert b"checksum are wrong" in client.ask("RESTORE", "b", "0", body + b"\x01" + bytes(7))
