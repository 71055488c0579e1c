"""Restore points: their records in a file, the choice of one for a time, and the periods that they cover.

A point is *usable* if the archive reaches all its positions. Times are Unix milliseconds of the follower's clock.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Annotated, Final, NamedTuple, TypeAlias

import attrs
import msgspec

from cluster.admin.continuous.catalog import Catalog, Position
from cluster.slots.hashing import SLOT_COUNT

GAP_MS: Final = 5000
"""A time cannot be restored if the last usable point is more than this before it."""

_Slot: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=SLOT_COUNT)]


@attrs.frozen
class Shard:
    """A master at a restore point. The slots have the meaning that they have in a manifest."""

    replid: str
    node_id: str
    address: str
    version: str
    compat_mode: str
    slots: tuple[tuple[_Slot, _Slot], ...]
    migrating: tuple[_Slot, ...] = ()
    importing: tuple[_Slot, ...] = ()


@attrs.frozen
class Users:
    """The rules of each user, and the reason for each one that could not be saved."""

    rules: Mapping[str, str] = attrs.field(factory=dict)
    left_out: Mapping[str, str] = attrs.field(factory=dict)


@attrs.frozen
class Indexes:
    """The search indexes of a Hashslot cluster, which travel on its bus and are therefore not in the stream."""

    commands: tuple[tuple[str, ...], ...] = ()
    left_out: str = ""  # Why they could not be read.


class Point(NamedTuple):
    """The data of all writes that were acknowledged before ``began_ms``, and of none sent after ``ended_ms``."""

    began_ms: int
    ended_ms: int
    shards: tuple[Shard, ...]
    offsets: tuple[int, ...]
    users: Users = Users()
    indexes: Indexes | None = None  # None: the stream has them.

    @property
    def positions(self) -> list[Position]:
        return [Position(shard.replid, offset) for shard, offset in zip(self.shards, self.offsets, strict=True)]

    def is_usable(self, catalog: Catalog) -> bool:
        return all(catalog.reaches(shard.replid, at) for shard, at in zip(self.shards, self.offsets, strict=True))


@attrs.frozen
class Note:
    """An event that can explain a gap. One that ``is_warning`` also concerns the points after it."""

    unix_ms: int
    text: str
    is_warning: bool = False


Record: TypeAlias = Point | Note


def time_of(record: Record) -> int:
    return record.unix_ms if isinstance(record, Note) else record.ended_ms


def encode(record: Record, previous: Point | None) -> bytes:
    """Return the lines of a record. All that is as in the file's ``previous`` point is left out."""
    if isinstance(record, Note):
        return _line({"note": attrs.asdict(record)})
    lines = []
    if previous is None or previous.shards != record.shards:
        lines.append(_line({"shards": [attrs.asdict(shard) for shard in record.shards]}))
    if previous is None or previous.users != record.users:
        lines.append(_line({"users": attrs.asdict(record.users)}))
    if (previous and previous.indexes) != record.indexes:
        lines.append(_line({"indexes": record.indexes and attrs.asdict(record.indexes)}))
    return b"".join([*lines, _line([record.began_ms, record.ended_ms, *record.offsets])])


def _line(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode() + b"\n"


def decode(text: bytes) -> Iterator[Record]:
    """Yield the records of a file. Raises ValueError."""
    shards: tuple[Shard, ...] = ()
    users = Users()
    indexes: Indexes | None = None
    for line in text.splitlines():
        if line.startswith(b"["):
            numbers = msgspec.json.decode(line, type=tuple[int, ...])
            if not shards or len(numbers) != 2 + len(shards):
                raise ValueError("a restore point does not match its shards")
            yield Point(numbers[0], numbers[1], shards, numbers[2:], users, indexes)
            continue
        match json.loads(line):
            case {"shards": fields}:
                shards = msgspec.convert(fields, tuple[Shard, ...])
            case {"users": fields}:
                users = msgspec.convert(fields, Users)
            case {"indexes": fields}:
                indexes = fields and msgspec.convert(fields, Indexes)
            case {"note": fields}:
                yield msgspec.convert(fields, Note)


class Choice(NamedTuple):
    """The usable points on both sides of a time, and the notes between them."""

    at_ms: int
    before: Point | None
    after: Point | None
    notes: list[Note]

    @property
    def point(self) -> Point | None:
        """The point to restore, or None if the time is in a gap."""
        return self.before if self.before and self.at_ms - self.before.ended_ms <= GAP_MS else None


def choose(backwards: Iterable[Record], forwards: Iterable[Record], catalog: Catalog, at_ms: int) -> Choice:
    """Find the last usable point that has ended by ``at_ms``. Both sequences may begin on the wrong side of it."""
    before, earlier = _first_usable((one for one in backwards if time_of(one) <= at_ms), catalog)
    if (choice := Choice(at_ms, before, None, [])).point:
        return choice
    after, later = _first_usable((one for one in forwards if time_of(one) > at_ms), catalog)
    return Choice(at_ms, before, after, earlier[::-1] + later)


def _first_usable(records: Iterable[Record], catalog: Catalog) -> tuple[Point | None, list[Note]]:
    notes = []
    for record in records:
        if isinstance(record, Note):
            notes.append(record)
        elif record.is_usable(catalog):
            return record, notes
    return None, notes


class Period(NamedTuple):
    """The times from one usable point to another, all of which can be restored."""

    first_ms: int
    last_ms: int
    warnings: list[Note]
    causes: list[Note]  # Of the gap that follows.


def periods(records: Iterable[Record], catalog: Catalog) -> list[Period]:
    found: list[Period] = []
    for record in records:
        if isinstance(record, Note):
            if found:
                (found[-1].warnings if record.is_warning else found[-1].causes).append(record)
        elif record.is_usable(catalog):
            if found and 0 <= record.ended_ms - found[-1].last_ms <= GAP_MS:
                found[-1] = Period(found[-1].first_ms, record.ended_ms, found[-1].warnings, [])
            else:
                found.append(Period(record.ended_ms, record.ended_ms, [], []))
    return found
