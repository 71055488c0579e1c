"""A short notation for the tables of this directory.

A letter stands for a replication id. ``A@10`` is a base or a position, ``A:10-20`` a segment, and ``B<A@20`` the branch
of B from A at offset 20.
"""

from __future__ import annotations

import re

from cluster.admin.continuous.catalog import Base, Branch, Catalog, Part, Position, Segment
from cluster.admin.continuous.points import Point, Shard


def replid(letter: str) -> str:
    return letter.lower() * 40


def position(text: str) -> Position:
    return Position(replid(text[0]), int(text[2:]))


def part(text: str) -> Part:
    numbers = list(map(int, re.findall(r"\d+", text)))
    if "<" in text:
        return Branch(replid(text[0]), numbers[0], replid(text[2]))
    return Segment(replid(text[0]), *numbers) if ":" in text else Base(replid(text[0]), numbers[0], 0, 100, 0)


def catalog(text: str) -> Catalog:
    return Catalog(map(part, text.split()))


def written(one: Part) -> str:
    letter = one.replid[0].upper()
    if isinstance(one, Branch):
        return f"{letter}<{one.parent[0].upper()}@{one.offset}"
    return f"{letter}:{one.start}-{one.end}" if isinstance(one, Segment) else f"{letter}@{one.offset}"


def point(ended_ms: int, text: str) -> Point:
    positions = list(map(position, text.split()))
    shards = tuple(Shard(one.replid, "", "host:1", "7.0.15", "redis-7.0", ((0, 16383),)) for one in positions)
    return Point(ended_ms - 3, ended_ms, shards, tuple(one.offset for one in positions))
