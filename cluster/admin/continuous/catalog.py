"""The bases, segments and branches of an archive, and the positions that they reach.

All files are named by replication id and offset, and none by shard, so failovers and reshards need no bookkeeping. If B
replaces master A at offset 100, the *branch* of B's new id names A's id and 100. The first 100 bytes are then the same
under both ids, and are stored under A's. Bytes of A beyond 100 stay, because earlier restore points refer to them.
"""

from __future__ import annotations

import itertools
import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, TypeAlias

_ID: Final = "([0-9a-f]{40})"
_AT: Final = rf"{_ID}-(\d{{1,19}})"
_BASE: Final = re.compile(rf"{_AT}-(\d{{1,15}})-(\d{{1,19}})-([0-9a-f]{{8}})\.rdb")
_SEGMENT: Final = re.compile(rf"{_AT}(?:-(\d{{1,19}})\.zst|\.open)")
_BRANCH: Final = re.compile(rf"{_AT}-{_ID}\.branch")


class Position(NamedTuple):
    """The data set after ``offset`` bytes of a replication stream."""

    replid: str
    offset: int


class Base(NamedTuple):
    replid: str
    offset: int
    unix_ms: int
    size: int
    crc32: int

    @property
    def name(self) -> str:
        return f"{self.replid}-{self.offset}-{self.unix_ms}-{self.size}-{self.crc32:08x}.rdb"


class Segment(NamedTuple):
    """The bytes that lead from the offset ``start`` to ``end``."""

    replid: str
    start: int
    end: int
    is_open: bool = False

    @property
    def name(self) -> str:
        return f"{self.replid}-{self.start}{'.open' if self.is_open else f'-{self.end}.zst'}"


class Branch(NamedTuple):
    """The fact that ``replid`` has the same stream as ``parent`` up to ``offset``."""

    replid: str
    offset: int
    parent: str

    @property
    def name(self) -> str:
        return f"{self.replid}-{self.offset}-{self.parent}.branch"


Part: TypeAlias = Base | Segment | Branch


class Piece(NamedTuple):
    """The bytes of a segment from the offset ``start`` to ``end``."""

    segment: Segment
    start: int
    end: int


class Route(NamedTuple):
    """All that a replay of one position reads, in order."""

    base: Base
    pieces: list[Piece]


def is_replid(text: str) -> bool:
    """Return whether a server's text may become a part of a file name."""
    return re.fullmatch(_ID, text) is not None


def parse_name(name: str) -> Part | None:
    """Return the part that a file name describes. The name of an open segment has no end, so it seems empty."""
    if found := _BASE.fullmatch(name):
        return Base(found[1], int(found[2]), int(found[3]), int(found[4]), int(found[5], 16))
    if found := _SEGMENT.fullmatch(name):
        return Segment(found[1], int(found[2]), int(found[3] or found[2]), is_open=not found[3])
    if found := _BRANCH.fullmatch(name):
        return Branch(found[1], int(found[2]), found[3])
    return None


class Catalog:
    def __init__(self, parts: Iterable[Part] = ()) -> None:
        self._parts: dict[str, dict[str, Part]] = defaultdict(dict)
        self._branches: dict[str, Branch] = {}
        self._spans: dict[str, list[tuple[int, int]]] = {}
        self._sorted: dict[str, list[Segment]] = {}
        for part in parts:
            self.add(part)

    def __iter__(self) -> Iterator[Part]:
        return (part for parts in self._parts.values() for part in parts.values())

    def add(self, part: Part) -> None:
        """Add a part, or update an open segment. A closed segment replaces the open one."""
        if isinstance(part, Segment) and not part.is_open:
            self.remove(part._replace(is_open=True))
        if isinstance(part, Branch) and part.replid not in self.lineage(part.parent):
            self._branches[part.replid] = part
        self._parts[part.replid][part.name] = part
        self._sorted.pop(part.replid, None)
        self._spans.clear()

    def remove(self, part: Part) -> None:
        self._parts[part.replid].pop(part.name, None)
        if not self._parts[part.replid]:
            del self._parts[part.replid]
        if self._branches.get(part.replid) == part:
            del self._branches[part.replid]
        self._sorted.pop(part.replid, None)
        self._spans.clear()

    def knows(self, replid: str) -> bool:
        return replid in self._parts

    def branch_of(self, replid: str) -> Branch | None:
        return self._branches.get(replid)

    def lineage(self, replid: str) -> list[str]:
        """Return an id and its ancestors, the nearest first."""
        ids = [replid]
        while branch := self._branches.get(ids[-1]):
            ids.append(branch.parent)
        return ids

    def latest_base(self, position: Position) -> Base | None:
        """Return the last base of the position's own id that is not behind it."""
        bases = (part for part in self._own(position.replid) if isinstance(part, Base))
        return max((base for base in bases if base.offset <= position.offset), default=None)

    def _own(self, replid: str) -> Iterable[Part]:
        return self._parts[replid].values() if replid in self._parts else ()

    def _segments(self, replid: str) -> list[Segment]:
        """Return the segments of an id in order, without those that lie within another."""
        if replid not in self._sorted:
            segments = self._sorted[replid] = []
            for segment in sorted(part for part in self._own(replid) if isinstance(part, Segment)):
                if not segments or segment.end > segments[-1].end:
                    segments.append(segment)
        return self._sorted[replid]

    def spans(self, replid: str) -> list[tuple[int, int]]:
        """Return the inclusive ranges of offsets that a replay can reach under an id, in ascending order."""
        if replid not in self._spans:
            for ancestor in reversed(self.lineage(replid)):
                if ancestor not in self._spans:
                    self._spans[ancestor] = self._find_spans(ancestor)
        return self._spans[replid]

    def _find_spans(self, replid: str) -> list[tuple[int, int]]:
        """Begin a span at each base and each inherited span, and extend it by the segments that touch it."""
        starts = [(part.offset, part.offset) for part in self._own(replid) if isinstance(part, Base)]
        if branch := self._branches.get(replid):
            inherited = self._spans[branch.parent]
            starts += [(first, min(last, branch.offset)) for first, last in inherited if first <= branch.offset]
        spans: list[tuple[int, int]] = []
        segments = self._segments(replid)[::-1]
        for first, last in sorted(starts):
            while segments and segments[-1].start <= last:
                last = max(last, segments.pop().end)
            if spans and first <= spans[-1][1]:
                spans[-1] = spans[-1][0], max(last, spans[-1][1])
            else:
                spans.append((first, last))
        return spans

    def reaches(self, replid: str, offset: int) -> bool:
        spans = self.spans(replid)
        index = bisect_right(spans, offset, key=lambda span: span[0])
        return index > 0 and offset <= spans[index - 1][1]

    def end_of(self, replid: str) -> int | None:
        """Return the highest offset that a replay can reach under an id."""
        spans = self.spans(replid)
        return spans[-1][1] if spans else None

    def route(self, position: Position) -> Route | None:
        """Return the shortest way to a position, or None if a file is missing."""
        replid, offset = position
        later: list[Piece] = []
        while True:
            base = self.latest_base(Position(replid, offset))
            if base and (own := self.pieces(replid, base.offset, offset)) is not None:
                return Route(base, own + later)
            branch = self._branches.get(replid)
            if branch is None or (own := self.pieces(replid, min(branch.offset, offset), offset)) is None:
                return None
            replid, offset, later = branch.parent, min(branch.offset, offset), own + later

    def pieces_since(self, position: Position, earlier: Iterable[Position]) -> list[Piece]:
        """Return the bytes that lead to a position from the history of earlier ones, or else from its base."""
        ends = {one.replid: one.offset for one in earlier}
        replid, offset = position
        later: list[Piece] = []
        while True:
            branch = self._branches.get(replid)
            first = min(branch.offset, offset) if branch else 0
            start = min(ends[replid], offset) if replid in ends else first
            own = self.pieces(replid, max(start, first), offset)
            if own is None:
                base = self.latest_base(Position(replid, offset))
                return ((base and self.pieces(replid, base.offset, offset)) or []) + later
            if branch is None or (replid in ends and start >= first):
                return own + later
            if replid in ends:
                ends[branch.parent] = start
            replid, offset, later = branch.parent, first, own + later

    def pieces(self, replid: str, start: int, end: int) -> list[Piece] | None:
        """Return the bytes between two offsets from the id's own segments, or None if some are missing."""
        pieces, segments = [], self._segments(replid)
        first = bisect_right(segments, start, key=lambda segment: segment.end)
        for segment in itertools.islice(segments, first, None):
            if start == end:
                break
            if segment.start <= start < min(segment.end, end):
                pieces.append(Piece(segment, start, min(segment.end, end)))
                start = pieces[-1].end
        return pieces if start == end else None
