"""Finds the uses of a command or key in an archive, each with the last restore point before it.

The bytes between two neighbouring points begin with a command. Most of these ranges do not contain the word at all,
which is found much faster than they could be parsed.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from typing import Final, NamedTuple

from cluster.admin.continuous.archive import Archive
from cluster.admin.continuous.catalog import Catalog, Piece, Position, Segment
from cluster.admin.continuous.points import Point
from cluster.admin.errors import Refused
from cluster.base.compat.table import IN_ALL
from cluster.store.replication.stream import StreamError, StreamParser
from cluster.store.sessions.records import own_records

_FILTERED_BYTES_MAX: Final = 16 << 20


class Use(NamedTuple):
    """The first use on one master after a restore point, and the number of uses until the next point."""

    point_ms: int
    address: str
    command: list[bytes]
    total: int


def find_uses(archive: Archive, catalog: Catalog, points: Iterable[Point], words: Sequence[bytes]) -> Iterator[Use]:
    """Yield the uses after the first of the usable ``points``, also those after the last. Raises Refused."""
    reader, previous = _Reader(archive), None
    for point in itertools.chain(points, [None]):
        if previous is not None:
            ends = _last_positions(point) if point else _ends_of_streams(catalog, previous)
            for position, address in ends.items():
                pieces = catalog.pieces_since(position, _last_positions(previous))
                if (found := _search(reader.read(pieces), words)) is not None:
                    yield Use(previous.ended_ms, address, *found)
        previous = point


def _last_positions(point: Point) -> dict[Position, str]:
    """Return the position and address of each master. Of the two positions of a target, the first one counts."""
    first: dict[str, tuple[Position, str]] = {}
    for shard, position in zip(point.shards, point.positions, strict=True):
        first.setdefault(shard.replid, (position, shard.address))
    return dict(first.values())


def _ends_of_streams(catalog: Catalog, last: Point) -> dict[Position, str]:
    return {Position(one.replid, catalog.end_of(one.replid) or 0): at for one, at in _last_positions(last).items()}


def _search(chunks: Iterator[bytes], words: Sequence[bytes]) -> tuple[list[bytes], int] | None:
    """Return the first use in a range of whole commands, and the number of uses."""
    head = bytearray()
    for chunk in chunks:
        head += chunk
        if len(head) > _FILTERED_BYTES_MAX:
            break
    else:
        lowered = head.lower()
        if not any(b"\n%b\r" % word.lower() in lowered for word in words):
            return None
    parser, first, count, names = StreamParser(), None, 0, {word.lower() for word in words}
    for chunk in itertools.chain([bytes(head)], chunks):
        parser.feed(chunk)
        try:
            while (command := parser.take()) is not None:
                if command[0].lower() in names or any(word in command and word in keys_of(command) for word in words):
                    first, count = first or command, count + 1
        except StreamError as error:
            raise Refused(f"[ERR] The backup has data that cannot be read as commands: {error}") from None
        parser.release()
    return (first, count) if first else None


def keys_of(command: list[bytes]) -> list[bytes]:
    """Return the keys of a command. If their places depend on its options or are unknown, return all arguments."""
    first, last, step = _key_ranges().get(command[0].lower(), (1, -1, 1))
    return command[first : last + 1 or None : step] if first else []


@cache
def _key_ranges() -> dict[bytes, tuple[int, int, int]]:
    records = (record for compat_mode in IN_ALL for record in own_records(compat_mode))
    return {one[0].encode(): tuple(one[3:6]) for one in records if "movablekeys" not in one[2] and not one[9]}


class _Reader:
    """Reads pieces. It goes on where the last piece of the same segment has ended, to decompress each byte once."""

    def __init__(self, archive: Archive) -> None:
        self._archive = archive
        self._cursors: dict[str, tuple[Segment, int, memoryview, Iterator[bytes]]] = {}

    def read(self, pieces: Iterable[Piece]) -> Iterator[bytes]:
        for segment, start, end in pieces:
            cursor = self._cursors.pop(segment.replid, None)
            if cursor is None or cursor[:2] != (segment, start):
                cursor = segment, start, memoryview(b""), self._archive.read_piece(Piece(segment, start, segment.end))
            _, offset, rest, chunks = cursor
            while offset < end:
                rest = rest or memoryview(next(chunks))
                data, rest = rest[: end - offset], rest[end - offset :]
                offset += len(data)
                yield bytes(data)
            if offset < segment.end:
                self._cursors[segment.replid] = segment, offset, rest, chunks
