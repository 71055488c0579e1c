"""The position that an append-only file names, also after a cut at any byte and after another program's commands."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from random import Random

import pytest

from cluster.base.machine import MACHINE
from cluster.store.persistence import aof_marks, aof_position
from cluster.store.persistence.aof_marks import Position, encode_ping
from cluster.store.persistence.aof_position import base_fingerprint, end_of_commands, read_aof_head, read_position
from cluster.store.replication.feed import PING
from cluster.store.replication.history import ReplicationHistory, Span, with_ancestor
from tests.store.persistence.aof_harness import SELECT_0, opened
from tests.support.wire import encode


class Master:
    """An append-only file and a stream that get the same writes."""

    def __init__(self, directory: Path, **settings: object) -> None:
        self.bench = opened(directory, **settings)
        self.aof, self.stream, self.state = self.bench.aof, self.bench.stream, self.bench.stream.state
        self.bench.host.history = self.history
        self.stream.create_backlog()
        self.aof.write_heading()
        self.path = Path(self.paths[-1])

    @property
    def paths(self) -> list[str]:
        return [self.aof.directory.path(file.name) for file in self.aof.directory.manifest.files]

    @property
    def end(self) -> Span:
        return Span.exactly(self.state.replid, self.state.master_repl_offset)

    def history(self) -> ReplicationHistory:
        return ReplicationHistory(self.end, with_ancestor(self.end, self.state.ancestors))

    def run(self, *values: bytes, database: int = 0) -> None:
        """Run a SET, or a transaction of several."""
        effects = [(database, [b"SET", b"key", value]) for value in values]
        encoded = None if len(values) > 1 else encode(*effects[0][1])
        self.aof.feed(effects, encoded)
        self.stream.feed(effects, encoded)

    def write(self, value: bytes = b"x") -> None:
        self.run(value)
        self.aof.flush(force=True)

    def position(self, *further_paths: str) -> Position:
        return read_position([*self.paths, *further_paths], base_fingerprint(self.aof.directory))

    def read(self) -> Span | None:
        return self.position().history.position


def test_marks_are_left_out_while_file_and_stream_advance_alike(tmp_path: Path) -> None:
    master = Master(tmp_path)
    master.write()
    before = master.path.read_bytes()

    for _ in range(100):
        master.write()

    assert master.path.read_bytes() == before + 100 * encode("SET", "key", "x")
    assert master.read() == master.end


def test_ping_in_the_stream_gives_only_the_next_write_a_mark(tmp_path: Path) -> None:
    master = Master(tmp_path)
    master.write()
    pings = master.path.read_bytes().count(b"PING")

    master.stream.feed_without_database(PING)
    master.write()
    master.write()

    assert master.path.read_bytes().count(b"PING") == pings + 1
    assert master.read() == master.end


def test_aof_of_a_server_that_has_never_replicated_has_no_marks(tmp_path: Path) -> None:
    bench = opened(tmp_path)
    bench.feed(("SET", "key", "x"))
    bench.aof.seal()

    assert bench.text() == SELECT_0 + encode("SET", "key", "x")


def _random_history(master: Master, rng: Random) -> list[tuple[Span, Span]]:
    """Return for each unit where it ends in the stream, and where the write that contains it does."""
    ends = []
    for _ in range(8):
        units = []
        for _ in range(rng.randint(1, 3)):
            if rng.random() < 0.3:
                master.stream.feed_without_database(PING)
            master.run(*[b"x"] * rng.choice((0, 0, 1)), b"unit", database=rng.choice((0, 0, 0, 1)))
            units.append(master.end)
        master.aof.flush(force=True)
        ends += [(unit, master.end) for unit in units]
        if rng.random() < 0.15:
            master.state.note_ancestor()
            master.state.change_replication_id()
    return ends


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(4))
def test_aof_cut_at_any_byte_is_bounded_by_the_torn_write(
    tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(aof_marks, "HEADING_INTERVAL_BYTES", 500)
    monkeypatch.setattr(aof_position, "_WINDOW_BYTES", 300)
    master = Master(tmp_path, aof_timestamp_enabled=bool(seed % 2))
    first = master.end
    ends = [(first, first), *_random_history(master, Random(seed))]
    data = master.path.read_bytes()

    for size in range(len(data), data.index(b"\r\n*") - 1, -1):
        os.truncate(master.path, size)
        kept = data[:size]
        count = kept.count(b"unit\r\n") - (kept.count(b"MULTI") > kept.count(b"EXEC\r\n") and _ends_unit(kept))
        (unit, write), found = ends[count], master.read()
        if found is None and not count:
            continue  # The first heading is torn.
        assert found is not None and found.replid == unit.replid and found.offset <= unit.offset <= found.reach
        assert found == unit if unit == write else found.reach < write.offset


def _ends_unit(data: bytes) -> bool:
    return b"unit\r\n" in data.rpartition(b"MULTI")[2]


def test_torn_burst_without_a_mark_has_an_exact_end(tmp_path: Path) -> None:
    master = Master(tmp_path)
    master.write()
    master.run(b"1")
    kept = master.end
    master.write(b"2")
    os.truncate(master.path, master.path.stat().st_size - 3)

    assert master.read() == kept


def test_ping_with_a_ledger_entry_counts_as_a_write(tmp_path: Path) -> None:
    master, effects = Master(tmp_path), [(0, [b"PING", b"hashslot-move entry"])]
    master.write()

    master.aof.feed(effects)
    master.stream.feed(effects)
    master.aof.flush(force=True)

    assert master.read() == master.end


def test_zeros_at_the_end_of_the_aof_do_not_count(tmp_path: Path) -> None:
    master = Master(tmp_path)
    master.write()
    os.truncate(master.path, master.path.stat().st_size + 4096)

    assert master.read() == master.end


@pytest.mark.parametrize("lost_commands", [0, 1, 2])
def test_commands_of_another_program_leave_the_aof_without_a_position(tmp_path: Path, lost_commands: int) -> None:
    master, command = Master(tmp_path), encode("SET", "key", "x")
    master.write()
    master.stream.feed_without_database(PING)
    master.run(b"x")
    master.write()
    data = master.path.read_bytes()

    master.path.write_bytes(data[: len(data) - lost_commands * len(command)] + SELECT_0 + command)

    history = master.position().history
    assert history.position is None and history.span_of(master.state.replid)


@pytest.mark.parametrize("text", [b"@ 0 0 999999", b"hashslot 0 0 0 9 - - " + b" ".join([b"a" * 40 + b":9:9"] * 2)])
def test_value_that_looks_like_a_mark_is_ignored(tmp_path: Path, text: bytes) -> None:
    master = Master(tmp_path)
    master.write()
    master.write(encode_ping(text) + SELECT_0)

    assert master.read() == master.end


def test_position_is_read_from_the_end_of_a_long_aof(tmp_path: Path) -> None:
    master = Master(tmp_path)
    for _ in range(20):
        master.write(b"x" * 100_000)

    with master.path.open("r+b") as file:
        file.write(b"damaged" * 200_000)

    assert master.read() == master.end


def test_torn_write_of_any_size_keeps_the_position(tmp_path: Path) -> None:
    master = Master(tmp_path)
    master.write()
    kept = master.end
    master.write(b"x" * 2 * aof_position.SEARCH_BYTES)
    os.truncate(master.path, master.path.stat().st_size - 10)

    assert master.read() == kept


def test_new_incr_file_without_a_heading_continues_the_former_one(tmp_path: Path) -> None:
    master = Master(tmp_path)
    master.write()
    (tmp_path / "next").write_bytes(master.path.read_bytes()[:30])

    assert master.position(str(tmp_path / "next")).history.position == master.end


def test_headings_do_not_count_beside_a_replaced_base(tmp_path: Path) -> None:
    master = Master(tmp_path)
    master.write()

    with open(master.paths[0], "ab") as base:
        base.write(b"other")

    assert master.position() == Position()


def test_heading_with_a_new_history_is_fsynced_with_appendfsync_no(tmp_path: Path) -> None:
    master = Master(tmp_path, appendfsync="no")
    master.bench.host.syncs.pop()(0)
    master.write()
    assert not master.bench.host.syncs

    master.state.data_source = "10.0.0.1:6379"
    master.write()

    assert len(master.bench.host.syncs) == 1
    assert master.position().data_source == "10.0.0.1:6379"


def test_headings_do_not_count_as_content_of_the_aof(tmp_path: Path) -> None:
    master = Master(tmp_path)
    assert read_aof_head(str(master.path)).is_empty
    master.write()
    size = master.path.stat().st_size

    for _ in range(3):
        master.state.change_replication_id()
        master.aof.write_heading()

    assert end_of_commands(str(master.path)) == size < master.path.stat().st_size
    assert not read_aof_head(str(master.path)).is_empty


@pytest.mark.parametrize("can_truncate", [True, False])
@pytest.mark.parametrize("is_heading", [True, False])
def test_position_stays_exact_after_a_short_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, can_truncate: bool, is_heading: bool
) -> None:
    master, write, room = Master(tmp_path), MACHINE.files.write, [10]
    master.write()
    master.state.change_replication_id()

    def refuse(*_arguments: object) -> int:
        raise OSError(errno.ENOSPC, "full")

    with monkeypatch.context() as patch:
        patch.setattr(MACHINE.files, "write", lambda file, data: write(file, data[: room.pop()]) if room else refuse())
        if not can_truncate:
            patch.setattr(MACHINE.files, "ftruncate", refuse)
        master.aof.write_heading() if is_heading else master.write()
        assert master.aof.last_write_ok == (is_heading and can_truncate)
    master.stream.feed_without_database(PING)
    master.write()

    assert master.aof.last_write_ok and master.read() == master.end


@pytest.mark.ci
def test_damaged_marks_raise_nothing(tmp_path: Path) -> None:
    master, rng = Master(tmp_path), Random(0)
    _random_history(master, rng)
    data = master.path.read_bytes()

    for _ in range(300):
        at = rng.randrange(len(data))
        master.path.write_bytes(
            data[:at] + rng.choice((b"", b"9", b"-", b" ", b"\r\n")) + data[at + rng.randrange(3) :]
        )

        position = master.read()
        assert position is None or position.offset <= position.reach
