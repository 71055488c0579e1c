"""The commands that an atomic slot migration sends for the keys of its slots."""

from __future__ import annotations

import re

import pytest

from cluster.slots.hashing import key_slot
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.persistence import slot_parts
from cluster.store.persistence.slot_snapshot import SlotSnapshotRequest, write_slots
from tests.support.sessions import ServerHarness
from tests.support.wire import encode

SLOT_OF_A = 1 << key_slot(b"a")


def written(keyspace: Keyspace, order: SlotSnapshotRequest) -> tuple[int, bytes]:
    pieces: list[bytes] = []
    return sum(write_slots(keyspace, order, pieces.append)), b"".join(pieces)


def test_the_snapshot_has_the_keys_of_the_slots_in_all_databases() -> None:
    keyspace = Keyspace(4, has_slots=True)
    for index, key, at_ms in ((0, b"a", 5), (0, b"{a}2", None), (0, b"b", 7), (1, b"b", None), (3, b"a", None)):
        keyspace.databases[index].load(key, b"x", at_ms)
    commands = "SELECT 3; SET a x; SELECT 0; SET {a}2 x; SET a x; PEXPIREAT a 5"
    expected = b"".join(encode(*command.split()) for command in commands.split(";"))
    assert written(keyspace, SlotSnapshotRequest(SLOT_OF_A)) == (3, expected)


def test_the_commands_end_in_database_0() -> None:
    keyspace = Keyspace(2, has_slots=True)
    keyspace.databases[1].load(b"a", b"x", None)
    assert written(keyspace, SlotSnapshotRequest(SLOT_OF_A))[1].endswith(encode("SELECT", 0))


@pytest.mark.slow
def test_each_key_of_small_and_large_slots_is_written_once_and_without_select(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slot_parts, "WHOLE_SLOT_KEYS_MAX", 600)
    keyspace = Keyspace(1, has_slots=True)
    keys = [b"%b%d" % (tag, number) for number in range(1100) for tag in (b"{a}", b"")]
    expected = [encode("SET", key, "x") for key in keys] + [encode("PEXPIREAT", key, 9) for key in keys[::3]]
    for number, key in enumerate(keys):
        keyspace.databases[0].load(key, b"x", None if number % 3 else 9)
    count, commands = written(keyspace, SlotSnapshotRequest((1 << 16384) - 1))
    assert (count, sorted(commands.split(b"*"))) == (len(keys), sorted(b"".join(expected).split(b"*")))


@pytest.mark.parametrize("deletion", ["XTRIM a MAXLEN 2", "XTRIM a MAXLEN 0", "XDEL a 1-1 3-1 5-1", "XLEN a"])
def test_pending_entries_stay_pending_although_they_are_deleted(deletion: str) -> None:
    with ServerHarness() as source, ServerHarness() as target:
        first, second = source.connect(), target.connect()
        first.pipeline(*(("XADD", "a", f"{number}-1", "field", number) for number in range(1, 6)))
        first.ask("XGROUP", "CREATE", "a", "group", 0)
        first.ask("XREADGROUP", "GROUP", "group", "reader", "STREAMS", "a", ">")
        first.ask(*deletion.split())
        keyspace = Keyspace(1, has_slots=True)
        keyspace.databases[0].load(b"a", source.server.keyspace.databases[0].table.peek(b"a"), 1 << 50)
        keys, commands = written(keyspace, SlotSnapshotRequest(SLOT_OF_A))
        assert keys == 1
        assert b"-ERR" not in second.send(commands)
        original, copy = (
            re.sub(rb"(seen-time|radix-tree-\w+)\r\n:\d+", b"", client.ask("XINFO", "STREAM", "a", "FULL"))
            for client in (first, second)
        )
        assert copy == original
        assert second.ask("PEXPIRETIME", "a") == b":%d\r\n" % (1 << 50)
