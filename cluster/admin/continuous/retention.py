"""Selects the files of an archive that no retained restore point needs. Times are Unix milliseconds."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from cluster.admin.continuous.catalog import Base, Catalog, Part, Position, Segment
from cluster.admin.continuous.points import Point, Record


class Summary(NamedTuple):
    """What retention needs to know about a file of points."""

    name: str
    last_ms: int
    oldest: list[Position]  # The lowest offset of each replication id.
    has_usable_point: bool


def summarise(name: str, last_ms: int, records: Iterable[Record], catalog: Catalog) -> Summary:
    oldest: dict[str, int] = {}
    has_usable_point = False
    for record in records:
        if isinstance(record, Point):
            has_usable_point = has_usable_point or record.is_usable(catalog)
            for shard, offset in zip(record.shards, record.offsets, strict=True):
                oldest[shard.replid] = min(offset, oldest.get(shard.replid, offset))
    return Summary(name, last_ms, [Position(*pair) for pair in oldest.items()], has_usable_point)


def expired_files(files: Sequence[Summary], cutoff_ms: int) -> list[Summary]:
    """Return the files of points to delete.

    The last usable file before the cutoff stays, because the first retained time needs a point before it. A follower
    that returns after weeks, perhaps to an emptied cluster, thus keeps the end of its earlier run for the full time.
    """
    old = [file for file in files if file.last_ms < cutoff_ms]
    last_usable = max((file for file in old if file.has_usable_point), key=lambda file: file.last_ms, default=None)
    return [file for file in old if file is not last_usable]


def unneeded_parts(catalog: Catalog, oldest: Iterable[Position]) -> list[Part]:
    """Return the parts that neither these positions nor any later ones of the same ids need."""
    floors: dict[str, int] = {}
    for replid, offset in oldest:
        while True:
            base, branch = catalog.latest_base(Position(replid, offset)), catalog.branch_of(replid)
            floor = base.offset if base else 0
            floors[replid] = min(floor, floors.get(replid, floor))
            if base or not branch:
                break
            replid, offset = branch.parent, min(offset, branch.offset)
    return [part for part in catalog if part.replid not in floors or _is_before(part, floors[part.replid])]


def _is_before(part: Part, floor: int) -> bool:
    if isinstance(part, Segment):
        return part.end <= floor and not part.is_open
    return isinstance(part, Base) and part.offset < floor
