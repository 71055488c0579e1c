"""The table with which all commands draw a cluster: a row for each member, with the replicas below their master.

    NODE              ID        ROLE     SLOTS  RANGES       KEYS  STATE
    127.0.0.1:7000    3f2a9c1b  master    5461  0-5460       1204  ok
      127.0.0.1:7003  91be02aa  replica                      1204  in sync

This module only lays text out. ``nodes/members.py`` reads the members for most commands, and ``watch`` has its own
model. A state is always a word, so the table needs no colour. A narrow table loses columns, but no cell is cut.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias

SHORT_ID_LENGTH: Final = 8
_RANGES_WIDTH_MAX: Final = 23
_GAP: Final = "  "
_LEFT_ALIGNED: Final = frozenset({"NODE", "ID", "ROLE", "RANGES", "ZONE", "VERSION", "MEMBER"})
_ORDER: Final = ("NODE", "ID", "ROLE", "SLOTS", "RANGES", "KEYS")
_BY_IMPORTANCE: Final = ("SLOTS", "ID", "KEYS", "ROLE", "RANGES")


class Tone(enum.Enum):
    """The meaning of a piece of text, from which a terminal or the live view chooses its colour."""

    PLAIN = enum.auto()
    FAINT = enum.auto()
    HEADING = enum.auto()
    GOOD = enum.auto()
    WARNING = enum.auto()
    BAD = enum.auto()


class Piece(NamedTuple):
    text: str
    tone: Tone = Tone.PLAIN


Line: TypeAlias = list[Piece]

# The states that both the commands and the live view show.
OK: Final = Piece("ok", Tone.GOOD)
IN_SYNC: Final = Piece("in sync", Tone.GOOD)
SYNCING: Final = Piece("syncing", Tone.WARNING)
NOT_IN_SYNC: Final = Piece("not in sync", Tone.BAD)
FAILED: Final = Piece("failed", Tone.BAD)
NO_ANSWER: Final = Piece("no answer", Tone.BAD)
LOGIN_REFUSED: Final = Piece("login refused", Tone.WARNING)


class Member(NamedTuple):
    """A node as the table shows it."""

    address: str
    node_id: str
    master_id: str | None  # None for a master.
    slot_ranges: Sequence[tuple[int, int]] = ()
    keys: int | None = None  # None: the node has not told them.
    state: Piece | None = None  # None in a plan.
    cells: Mapping[str, str] = {}  # Further columns by their heading, or other texts for the usual ones.

    @property
    def slot_count(self) -> int:
        return sum(last - first + 1 for first, last in self.slot_ranges)


class Row(NamedTuple):
    cells: Mapping[str, str]  # By heading.
    state: Line


def draw(members: Sequence[Member], width: int, further: Sequence[str] = ()) -> list[Line]:
    """Return the table of a cluster. The ``further`` columns matter more than the role and the ranges of slots."""
    rows = [Row(cells_of(member), [member.state] if member.state else []) for member in in_shards(members)]
    state_width = max((len(member.state.text) for member in members if member.state), default=0)
    return lay_out(rows, width - state_width, (*_BY_IMPORTANCE[:3], *further, *_BY_IMPORTANCE[3:]), further)


def in_shards(members: Iterable[Member]) -> list[Member]:
    """Sort the shards by their first slot, which a failover does not change, and put replicas below their master."""
    members = sorted(members, key=lambda member: _natural(member.address))
    masters = [member for member in members if member.master_id is None]
    masters.sort(key=lambda master: (not master.slot_ranges, list(master.slot_ranges[:1])))
    places = {master.node_id: place for place, master in enumerate(masters)}
    return sorted(
        members, key=lambda one: (places.get(one.master_id or one.node_id, len(places)), one.master_id is not None)
    )


def _natural(address: str) -> str:
    """Return a key by which 10.0.0.9 comes before 10.0.0.10."""
    return re.sub(r"\d+", lambda number: number[0].zfill(5), address)


def cells_of(member: Member) -> dict[str, str]:
    is_master = member.master_id is None
    cells = {
        "NODE": member.address if is_master else f"  {member.address}",
        "ID": member.node_id[:SHORT_ID_LENGTH],
        "ROLE": "master" if is_master else "replica",
        "SLOTS": str(member.slot_count) if is_master else "",
        "RANGES": ranges_text(member.slot_ranges, _RANGES_WIDTH_MAX),
        "KEYS": "" if member.keys is None else str(member.keys),
    }
    return cells | dict(member.cells)


def ranges_text(ranges: Sequence[tuple[int, int]], width: int = 40) -> str:
    """Return a text such as ``0-99,120``, or the number of ranges if that is longer than ``width``."""
    text = ",".join(str(first) if first == last else f"{first}-{last}" for first, last in ranges[:width])
    return text if len(text) <= width else f"{len(ranges)} ranges"


def lay_out(
    rows: Sequence[Row], width: int, by_importance: Sequence[str], further: Sequence[str], last_heading: str = "STATE"
) -> list[Line]:
    """Return the headings and the rows. The columns before the state take ``width``, and empty ones are left out."""
    widths: dict[str, int] = {}
    for heading in ("NODE", *by_importance):
        longest = max((len(row.cells.get(heading, "")) for row in rows), default=0)
        needed = max(longest, len(heading))
        if not widths or (longest and sum(widths.values()) + needed + len(_GAP) * (len(widths) + 1) <= width):
            widths[heading] = needed
    headings = [heading for heading in (*_ORDER, *further) if heading in widths]

    def line(row: Row, tone: Tone) -> Line:
        pieces = []
        for heading in headings:
            text = f"{row.cells.get(heading, ''):{'<' if heading in _LEFT_ALIGNED else '>'}{widths[heading]}}{_GAP}"
            pieces.append(Piece(text, Tone.FAINT if heading == "ID" and tone is Tone.PLAIN else tone))
        if row.state:
            return pieces + row.state
        while len(pieces) > 1 and not pieces[-1].text.strip():
            pieces.pop()
        return [*pieces[:-1], pieces[-1]._replace(text=pieces[-1].text.rstrip())]

    state = [Piece(last_heading, Tone.HEADING)] if any(row.state for row in rows) else []
    top = Row({heading: heading for heading in headings}, state)
    return [line(top, Tone.HEADING), *(line(row, Tone.PLAIN) for row in rows)]
