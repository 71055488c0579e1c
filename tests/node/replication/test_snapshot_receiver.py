"""Tests of the receivers of a snapshot: unreadable snapshots, and commands between two of their steps."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from cluster.node.replication import snapshot_receiver
from cluster.store.persistence.aof_adapter import AofState
from tests.support.sessions import ServerHarness
from tests.support.wire import encode

EMPTY_SNAPSHOT = b"REDIS0010\xff" + bytes(8)


@pytest.fixture
def bench_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, int]:
    monkeypatch.chdir(tmp_path)
    return {"rdb_key_save_delay": 200_000}


@pytest.mark.ci
@pytest.mark.parametrize("command", ["CONFIG SET appendonly yes", "BGSAVE"])
def test_a_file_of_the_old_data_that_begins_while_the_snapshot_is_synced_is_given_up(
    bench: ServerHarness, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    """Otherwise the next start would load the old data, and take it for the new."""
    server, client = bench.server, bench.connect()
    client.ask("SET", "old", 1)

    async def sync(_file: object) -> None:
        assert client.ask(*command.split()).startswith(b"+")
        assert server.saving.child_is_active()

    async def receive() -> None:
        async with trio.open_nursery() as nursery:
            monkeypatch.setattr(server, "nursery", nursery, raising=False)
            receiver = snapshot_receiver.FileReceiver(server, lambda: None)
            await receiver.begin(None)
            await receiver.write(EMPTY_SNAPSHOT)
            await receiver.finish()

    monkeypatch.setattr(snapshot_receiver.TemporaryFile, "sync", sync)
    trio.run(receive)

    assert server.aof.state is AofState.OFF
    assert b"old" not in Path("dump.rdb").read_bytes()


@pytest.mark.parametrize("is_durable", [False, True])
def test_only_a_durable_member_keeps_its_empty_data_set_through_an_interrupted_load(
    bench: ServerHarness, is_durable: bool
) -> None:
    """Its position belongs to that data set. Without one, it could not be elected."""
    server, state = bench.server, bench.server.replication.state
    server.settings.repl_diskless_load = "on-empty-db"
    state.required_replid = "a" * 40 if is_durable else None
    before = state.data_set_number
    receiver = snapshot_receiver.new_receiver(server, lambda: None, directly=True, replid="a" * 40)

    trio.run(receiver.begin, 100)
    receiver.abandon()

    assert (state.data_set_number == before) is is_durable


UNREADABLE = {
    "newer-type": b"REDIS0040\x00\x01k\x01v\x70\x01k\xff" + bytes(8),
    "type": b"REDIS0010\x00\x01k\x01v\x70\x01k\xff" + bytes(8),
    "database": b"REDIS0010\xfe\x14\x00\x01k\x01v\xff" + bytes(8),
    "library": b"REDIS0010\xf5\x0c#!js name=a\n\xff" + bytes(8),
    "module": b"REDIS0010\x00\x01a\x01v\x07\x01k\x81unknown!\x00\xff" + bytes(8),
    "checksum": EMPTY_SNAPSHOT[:-1] + b"x",
    "truncated": EMPTY_SNAPSHOT[:-1],
}


@pytest.mark.parametrize("size", [1, 100])
@pytest.mark.parametrize("snapshot", UNREADABLE.values(), ids=list(UNREADABLE))
def test_an_unreadable_snapshot_replaces_neither_data_nor_file(
    bench: ServerHarness, snapshot: bytes, size: int
) -> None:
    client = bench.connect()
    bench.server.settings.rdb_key_save_delay = 0
    client.pipeline(("SET", "old", 1), ("SAVE",))
    files = {path: path.read_bytes() for path in Path().iterdir()}
    receiver = snapshot_receiver.FileReceiver(bench.server, lambda: None)

    async def receive() -> None:
        await receiver.begin(None)
        for start in range(0, len(snapshot), size):
            await receiver.write(snapshot[start : start + size])
        await receiver.finish()

    with pytest.raises(snapshot_receiver.ReceiveError):
        trio.run(receive)
    receiver.abandon()

    assert client.ask("KEYS", "*") == b"*1\r\n$3\r\nold\r\n"
    assert {path: path.read_bytes() for path in Path().iterdir()} == files


def test_a_duplicate_key_does_not_empty_the_replica(bench: ServerHarness) -> None:
    keys = b"".join(b"\x00\x01%c\x01%c" % (key, value) for key, value in (b"a1", b"b2", b"a3", b"c4"))
    receiver = snapshot_receiver.FileReceiver(bench.server, lambda: None)
    trio.run(receiver.begin, None)
    trio.run(receiver.write, EMPTY_SNAPSHOT[:9] + keys + EMPTY_SNAPSHOT[9:])

    trio.run(receiver.finish)

    assert bench.connect().ask("MGET", "a", "b", "c") == encode(3, 2, 4)
    assert bench.server.keyspace.dirty and not Path("dump.rdb").exists()


def test_a_load_that_fails_late_leaves_incomplete_data_and_no_file(bench: ServerHarness) -> None:
    """Incomplete data keeps the emptied replica from being elected."""
    state = bench.server.replication.state
    state.has_complete_data = True
    receiver = snapshot_receiver.FileReceiver(bench.server, lambda: None)
    trio.run(receiver.begin, None)
    trio.run(receiver.write, EMPTY_SNAPSHOT[:9] + b"\x10\x01k\x03bad" + EMPTY_SNAPSHOT[9:])

    with pytest.raises(snapshot_receiver.ReceiveError):
        trio.run(receiver.finish)
    receiver.abandon()

    assert not state.has_complete_data and not Path("dump.rdb").exists()
