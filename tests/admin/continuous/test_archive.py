"""The files of an archive after crashes and damage, and the search in them."""

from __future__ import annotations

import contextlib
import io
import json
import zlib
from collections.abc import Iterator
from pathlib import Path

import pytest
import zstandard

from cluster.admin.continuous.archive import Archive, Damaged, PointLog, WritableArchive
from cluster.admin.continuous.catalog import Piece, Segment
from cluster.admin.continuous.frames import frame, intact_frames, read_frames
from cluster.admin.continuous.pruning import Pruner
from cluster.admin.continuous.rebuild import find_point
from cluster.admin.continuous.search import find_uses
from cluster.admin.continuous.unknown_commands import NameScanner
from cluster.admin.errors import Refused
from cluster.base.native.kernel import bulk_array
from tests.admin.continuous.tables import part, point, position, replid, written

A, B = replid("A"), replid("B")


@pytest.fixture
def archive(tmp_path: Path) -> Iterator[WritableArchive]:
    with contextlib.ExitStack() as stack:
        yield WritableArchive(str(tmp_path), stack)


def put(archive: Archive, segment: Segment, *frames: bytes) -> Path:
    path = Path(archive.path_of(segment))
    path.write_bytes(b"".join(map(frame, frames)))
    return path


def stream(*commands: str) -> bytes:
    return b"".join(bulk_array(command.encode().split(b" ")) for command in commands)


def test_format_1_opens_as_the_manual_specifies_it(tmp_path: Path) -> None:
    """Later releases must pass this test unchanged."""
    compress = zstandard.ZstdCompressor(write_checksum=True).compress
    shard = {"replid": B, "node_id": "", "address": "h:1", "version": "7.0.15", "compat_mode": "redis-7.0"}
    lines = [
        {"shards": [shard | {"slots": [[0, 16383]], "migrating": [], "importing": []}]},
        {"users": {"rules": {"default": "on"}, "left_out": {}}},
        {"note": {"unix_ms": 990, "text": "text", "is_warning": False}},
        [995, 1000, 16],
    ]
    files = {
        "archive.json": b'{"format_version": 1}',
        f"streams/{A}-10-900-3-{zlib.crc32(b'rdb'):08x}.rdb": b"rdb",
        f"streams/{A}-10-15.zst": compress(b"ab") + compress(b"cXX"),
        f"streams/{B}-13-{A}.branch": b"",
        f"streams/{B}-13.open": compress(b"defg") + b"\x28\xb5\x2f\xfd torn",
        "points/990-1000.zst": compress("".join(json.dumps(line) + "\n" for line in lines).encode()),
    }
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(content)

    archive = Archive(str(tmp_path))
    found = find_point(archive, archive.read_catalog(), 1000)
    base, pieces = archive.read_catalog().route(found.positions[0])

    assert (found.began_ms, found.users.rules) == (995, {"default": "on"})
    assert b"".join(archive.read_base(base)) == b"rdb"
    assert b"".join(data for piece in pieces for data in archive.read_piece(piece)) == b"abcdef"


def test_later_format_and_other_directories_are_refused(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="was not written by backup --follow"):
        Archive(str(tmp_path))
    (tmp_path / "archive.json").write_text('{"format_version": 2}')
    with pytest.raises(Refused, match="has format 2"), contextlib.ExitStack() as stack:
        WritableArchive(str(tmp_path), stack)


def test_second_follower_of_a_directory_is_refused(archive: WritableArchive) -> None:
    with pytest.raises(Refused, match="already writing"), contextlib.ExitStack() as stack:
        WritableArchive(archive.path, stack)


def test_every_truncation_and_flipped_bit_of_a_segment_leaves_only_true_bytes() -> None:
    whole = frame(b"first" * 9) + frame(b"second" * 9)
    variants = [whole[:size] for size in range(len(whole))]
    variants += [whole[:at] + bytes([whole[at] ^ 4]) + whole[at + 1 :] for at in range(len(whole))]

    found = {b"".join(data for data, _ in intact_frames(io.BytesIO(variant))) for variant in variants}

    assert found - {b"first" * 9 + b"second" * 9} == {b"", b"first" * 9}
    assert [size for _, size in read_frames(io.BytesIO(whole))] == [len(frame(b"first" * 9)), len(whole)]


def test_follower_closes_the_segments_of_a_crash_at_their_last_intact_frame(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        archive = WritableArchive(str(tmp_path), stack)
        path = put(archive, Segment(A, 10, 10, True), b"12345", b"678")
        path.write_bytes(path.read_bytes()[:-6] + bytes(100))
        put(archive, Segment(B, 0, 0, True))
        (tmp_path / "streams" / "1234.partial").touch()

    with contextlib.ExitStack() as stack:
        WritableArchive(str(tmp_path), stack)

    assert {path.name: zstandard.decompress(path.read_bytes()) for path in (tmp_path / "streams").iterdir()} == {
        f"{A}-10-15.zst": b"12345"
    }


def test_restore_reads_a_segment_that_the_follower_has_closed_meanwhile(archive: WritableArchive) -> None:
    put(archive, Segment(A, 10, 10, True), b"12345")
    (segment,) = archive.read_catalog()
    archive.close_segment(segment)

    assert list(archive.read_piece(Piece(segment, 11, 14))) == [b"234"]


def test_segment_without_its_last_frame_and_a_changed_base_are_damaged(archive: WritableArchive) -> None:
    put(archive, part("A:0-8"), b"12345")
    base = archive.write_base(position("A@0"), [b"rdb"])
    Path(archive.path_of(base)).write_bytes(b"RDB")

    with pytest.raises(Damaged, match="truncated"):
        archive.verify(part("A:0-8"))
    with pytest.raises(Damaged, match="checksum"):
        archive.verify(base)


def test_retention_deletes_old_files_but_none_during_a_restore(archive: WritableArchive) -> None:
    log = PointLog(archive, 1000)
    for second in range(4):
        archive.write_base(position(f"A@{10 * second}"), [b"rdb"])
        put(archive, Segment(A, 10 * second, 10 * second + 10), bytes(10))
        log.append(point(1000 * second, f"A@{10 * second + 5}"))
    pruner = Pruner(archive, archive.read_catalog(), keep_ms=1500)

    with archive.kept_from_retention():
        assert pruner.prune(3000, []) == 0
    assert pruner.prune(3000, []) == 3
    log.close()

    assert sorted(map(written, archive.read_catalog()))[0::3] == ["A:10-20", "A@10"]
    assert find_point(archive, archive.read_catalog(), 1500).ended_ms == 1000


SECONDS = [
    stream("SET a flushall"),
    stream("MULTI", "SET b 1", "FLUSHALL", "EXEC"),
    stream("MSET x b y 2", "SET note *1\r\n$8\r\nFLUSHALL\r\n"),
    stream("DEL x b", "flushall ASYNC", "DEL b"),
]


@pytest.mark.parametrize(
    ("word", "uses"),
    [
        (b"FlushAll", [(1000, b"FLUSHALL", 1), (3000, b"flushall", 1)]),
        (b"b", [(1000, b"SET", 1), (3000, b"DEL", 2)]),
        (b"B", []),
    ],
)
def test_find_gives_the_last_point_before_each_use_and_ignores_values(archive, word: bytes, uses: list) -> None:
    whole = b"".join(SECONDS)
    archive.write_base(position("A@0"), [b"rdb"])
    put(archive, Segment(A, 0, 50), whole[:7], whole[7:50])
    put(archive, Segment(A, 50, len(whole)), whole[50:])
    points = [point(1000 * second, f"A@{sum(map(len, SECONDS[:second]))}") for second in range(4)]

    found = find_uses(archive, archive.read_catalog(), points, [word])

    assert [(use.point_ms, use.command[0], use.total) for use in found] == uses


def test_name_scanner_reports_each_command_once_wherever_the_stream_is_cut() -> None:
    whole = stream("SET a 1", "PING", "BF.ADD f x", "SET b 2", "BF.ADD f y")
    for cut in range(len(whole)):
        scanner = NameScanner()

        assert scanner.new_names(whole[:cut]) + scanner.new_names(whole[cut:]) == [b"SET", b"BF.ADD"]
