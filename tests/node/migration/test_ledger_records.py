"""Tests of the records about atomic slot migrations in append-only files and snapshots, also in those of Valkey."""

from __future__ import annotations

import io

import pytest

from cluster.base.errors import RdbError
from cluster.slots.ledger import ENTRY_PREFIX
from cluster.store.persistence.rdb_reader import RdbParser, RdbSink, load_slices
from tests.support.clusters import key_slot
from tests.support.servers import OurNode
from tests.support.waiting import eventually
from tests.support.wire import encode

NAME = b"a" * 40


def snapshot_of_valkey(record: bytes) -> bytes:
    return b"VALKEY080\xf3" + record + b"\xfe\x00\x00\x04{b}1\x01v\xff" + bytes(8)


def parse(snapshot: bytes) -> RdbParser:
    parser = RdbParser(RdbSink())
    list(load_slices(parser, io.BytesIO(snapshot), 10))
    return parser


def test_a_snapshot_of_valkey_lists_its_imports() -> None:
    parser = parse(snapshot_of_valkey(b"\x28" + NAME + b"\x02\x00\x01\x04\x04"))
    assert (parser.slot_imports, parser.counts.keys_loaded) == ([(NAME.decode(), 0b10011)], 1)


@pytest.mark.parametrize("record", [b"\x01a\x01\x00\x01", b"\x28" + NAME + b"\x01\x02\x01", b"\x28" + NAME + b"\x00"])
def test_a_damaged_import_of_valkey_is_an_error(record: bytes) -> None:
    with pytest.raises(RdbError, match="Invalid record of a slot import"):
        parse(snapshot_of_valkey(record))


@pytest.mark.slow
def test_a_node_keeps_only_the_finished_imports_of_valkeys_file_and_skips_a_damaged_entry() -> None:
    syncslots, slot, other = ("CLUSTER", "SYNCSLOTS"), key_slot(b"b"), key_slot(b"c")
    commands = [
        (*syncslots, "ESTABLISH", "SOURCE", b"f" * 40, "NAME", b"c" * 40, "SLOTSRANGE", other, other),
        ("SET", "{c}1", "v"),
        (*syncslots, "SNAPSHOT-EOF"),
        (*syncslots, "FINISH", "STATE", "SUCCESS", "NAME", b"c" * 40, "MESSAGE", ""),
        (*syncslots, "ESTABLISH", "NAME", b"d" * 40, "SLOTSRANGE", key_slot(b"d"), key_slot(b"d")),
        ("SET", "{d}1", "v"),
        ("PING", ENTRY_PREFIX + b"\xff nonsense"),
    ]
    base = snapshot_of_valkey(b"\x28" + NAME + b"\x01" + (0x4000 | slot).to_bytes(2) * 2)
    node = OurNode(cluster=True, appendonly="yes")
    (node.directory / "appendonly.aof").write_bytes(base + b"".join(encode(*command) for command in commands))
    with node:
        eventually(lambda: [job[1] for job in node.call("CLUSTER", "GETSLOTMIGRATIONS") if b"failed" in job][1:])
        assert node.call("KEYS", "*") == [b"{c}1"]
        assert [row[:2] for row in node.call("CLUSTER", "SLOTS")] == [[other, other]]
        assert "Skipping a damaged record of a slot migration" in node.log_text()
        assert "CRITICAL" not in node.log_text()


@pytest.mark.ci
def test_an_open_import_of_valkey_keeps_its_keys_if_the_shard_has_the_slots() -> None:
    slot = key_slot(b"b")
    with OurNode(cluster=True) as node:
        node.call("CLUSTER", "ADDSLOTS", slot)
        node.kill9()
        snapshot = snapshot_of_valkey(b"\x28" + NAME + b"\x01" + (0x4000 | slot).to_bytes(2) * 2)
        (node.directory / "dump.rdb").write_bytes(snapshot)
        node.start()
        eventually(lambda: b"success" in node.call("CLUSTER", "GETSLOTMIGRATIONS")[0])
        assert node.call("KEYS", "*") == [b"{b}1"]
