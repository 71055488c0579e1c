"""Ranges of sorted sets by rank, score or member bytes: read, counted, stored or removed (t_zset.c).

Every range is first converted to a span of ranks. One case needs more care: a range by bytes (BYLEX) over members with
different scores has no defined result. Redis then returns members from the first one inside the range up to the next
one outside. For compact sorted sets this module does exactly the same.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from itertools import islice
from typing import Final

import attrs

from cluster import errors
from cluster.commands.sorted_sets import (
    after_removal,
    checked_sorted_set,
    found_sorted_set,
    read_sorted_set,
    scored_reply,
)
from cluster.errors import CommandError
from cluster.keyspace.sorted_sets import SortedSetValue
from cluster.native.members import RankedTable
from cluster.native.table import SORTED_SET, Table
from cluster.resp.encode import EMPTY_ARRAY, ZERO, bulk_array, integer
from cluster.sessions.arguments import parse_integer, strtod
from cluster.sessions.registry import command
from cluster.sessions.session import Session

Span = tuple[int, int]
"""A half-open range of ranks; empty if the second is not greater than the first."""

_NOTHING: Final[Span] = (0, 0)
_PLAIN_WORDS: Final = 4
"""The length of ``ZRANGE key start end``, which needs no object for its options."""


class Order(enum.Enum):
    """The kind of bounds that a range has."""

    RANK = enum.auto()
    SCORE = enum.auto()
    BYTES = enum.auto()


@attrs.frozen
class RankRange:
    """A range between two inclusive indexes; negative ones count from the end."""

    start: int
    end: int

    def span(self, value: SortedSetValue | PackedMembers, *, descending: bool, offset: int = 0) -> Span:
        """Return the span of ranks, counted from the lowest score.

        With ``descending`` the indexes count from the highest score. ``offset`` does not apply to ranges by rank.
        """
        size = len(value)
        first, last = _ranks(size, self.start, self.end)
        if first > last:
            return _NOTHING
        return (size - 1 - last, size - first) if descending else (first, last + 1)


def _ranks(size: int, start: int, end: int) -> tuple[int, int]:
    """Return the first and the last rank between two indexes. The first is greater if there is none."""
    return max(start + size if start < 0 else start, 0), min(end + size if end < 0 else end, size - 1)


@attrs.frozen
class ScoreRange:
    """A range between two scores, each of which may be excluded."""

    low: float
    high: float
    excludes_low: bool = False
    excludes_high: bool = False

    def span(self, value: SortedSetValue | PackedMembers, *, descending: bool, offset: int = 0) -> Span:
        """Return the ranks of members with these scores, without the first ``offset`` members."""
        below = value.ranking.below_score
        start, stop = below(self.low, self.excludes_low), below(self.high, not self.excludes_high)
        return (start, stop - offset) if descending else (start + offset, stop)


@attrs.frozen
class ByteBound:
    """A bound of BYLEX: ``[text``, ``(text``, ``-`` or ``+``."""

    text: bytes
    is_exclusive: bool = True
    infinite: int = 0
    """-1 for ``-`` and 1 for ``+``, else 0."""

    def is_below(self, member: bytes) -> bool:
        """Return whether a member is inside a range that begins with this bound."""
        if self.infinite:
            return self.infinite < 0
        return self.text < member if self.is_exclusive else self.text <= member

    def is_above(self, member: bytes) -> bool:
        """Return whether a member is inside a range that ends with this bound."""
        if self.infinite:
            return self.infinite > 0
        return member < self.text if self.is_exclusive else member <= self.text


@attrs.frozen
class ByteRange:
    """A range between two bounds of the members' bytes."""

    low: ByteBound
    high: ByteBound

    def span(self, value: SortedSetValue | PackedMembers, *, descending: bool, offset: int = 0) -> Span:
        """Return the ranks of members between the bounds, without the first ``offset`` members."""
        assert isinstance(value, SortedSetValue)  # See _members.
        low, high = self.low, self.high
        ranking = value.ranking
        if low.infinite > 0 or high.infinite < 0 or self._is_empty():
            return _NOTHING
        size = len(value)
        (first,), (lowest,) = ranking.window(0, 1)
        (last,), (highest,) = ranking.window(size - 1, size)
        if not (low.is_below(last) and high.is_above(first)):
            return _NOTHING
        if value.is_compact and lowest != highest:
            return self._walk(ranking, size, descending=descending, offset=offset)
        start = 0 if low.infinite else ranking.below_member(low.text, low.is_exclusive)
        stop = size if high.infinite else ranking.below_member(high.text, not high.is_exclusive)
        return (start, stop - offset) if descending else (start + offset, stop)

    def _is_empty(self) -> bool:
        low, high = self.low, self.high
        if low.infinite or high.infinite:
            return False
        return low.text > high.text or (low.text == high.text and (low.is_exclusive or high.is_exclusive))

    def _walk(self, ranking: RankedTable, size: int, *, descending: bool, offset: int) -> Span:
        """Return the span from the first member inside the range up to the next one outside.

        The first ``offset`` members are skipped without being checked, as in Redis.
        """
        members = ranking.window(0, size)[0]
        enters, leaves = self.low.is_below, self.high.is_above
        if descending:
            members.reverse()
            enters, leaves = leaves, enters
        start = next((place for place, member in enumerate(members) if enters(member)), size)
        if start == size or not leaves(members[start]):
            return _NOTHING
        start = min(start + offset, size)
        stop = next((place for place in range(start, size) if not leaves(members[place])), size)
        return (size - stop, size - start) if descending else (start, stop)


Range = RankRange | ScoreRange | ByteRange


class PackedMembers:
    """A small sorted set that stays packed in the table of keys. It has what ranges by rank and by score need."""

    def __init__(self, table: Table, key: bytes, size: int) -> None:
        self._table = table
        self._key = key
        self._size = size

    def __len__(self) -> int:
        return self._size

    @property
    def ranking(self) -> PackedMembers:
        """This object has the methods of a :class:`Ranking` as well."""
        return self

    def below_score(self, score: float, or_equal: bool) -> int:
        """Return how many members have a lower score, or an equal one if ``or_equal``."""
        below: int = self._table.below(self._key, SORTED_SET, score, or_equal)
        return below

    def window(self, start: int, stop: int) -> tuple[list[bytes], list[float]]:
        """Return members and scores of the ranks from ``start`` up to ``stop``, exclusive."""
        found = self._table.entries(self._key, SORTED_SET, start, stop - 1) if start < stop else []
        return found[::2], found[1::2]

    def remove_span(self, start: int, stop: int) -> int:
        """Remove the ranks from ``start`` up to ``stop``, exclusive; return the number of members."""
        return len(self._table.pop(self._key, SORTED_SET, start, stop - 1)) // 2 if start < stop else 0


def _parse_score_bound(text: bytes) -> tuple[float, bool]:
    """Parse a score bound; return the score and whether it is excluded. Raises CommandError."""
    text = text.split(b"\0", 1)[0]  # Redis reads the text as a C string.
    is_exclusive = text.startswith(b"(")
    if is_exclusive:
        text = text[1:]
    score = strtod(text) if text else 0.0
    if score is None:
        raise CommandError(b"ERR min or max is not a float")
    return score, is_exclusive


def _parse_byte_bound(text: bytes) -> ByteBound:
    kind = text[:1]
    if kind in (b"(", b"["):
        return ByteBound(text[1:], is_exclusive=kind == b"(")
    if kind in (b"+", b"-") and text[1:2] in (b"", b"\0"):
        return ByteBound(b"", infinite=1 if kind == b"+" else -1)
    raise CommandError(b"ERR min or max not valid string range item")


def _members(client: Session, key: bytes, order: Order | None) -> SortedSetValue | PackedMembers | None:
    """Return the sorted set at ``key`` for a command that reads a range of it. Raises CommandError (WRONGTYPE)."""
    if order is Order.BYTES:
        return read_sorted_set(client, key)
    found = client.db.table.size(key, SORTED_SET)
    if type(found) is not int:
        return found_sorted_set(client, key, found)
    client.db.keyspace.hits += 1
    return PackedMembers(client.db.table, key, found)


def parse_range(order: Order, low: bytes, high: bytes) -> Range:
    """Parse the two bounds of a range. Raises CommandError."""
    if order is Order.RANK:
        return RankRange(parse_integer(low), parse_integer(high))
    if order is Order.SCORE:
        low_score, excludes_low = _parse_score_bound(low)
        high_score, excludes_high = _parse_score_bound(high)
        return ScoreRange(low_score, high_score, excludes_low, excludes_high)
    return ByteRange(_parse_byte_bound(low), _parse_byte_bound(high))


# Selecting ------------------------------------------------------------------------------------------------------


@attrs.define
class Selection:
    """The arguments of ZRANGE and similar commands."""

    order: Order | None = None
    descending: bool | None = None
    with_scores: bool = False
    offset: int = 0
    limit: int = -1
    range: Range = RankRange(0, -1)

    def parse(self, words: list[bytes], *, storing: bool = False) -> None:
        """Parse the range and the options. Raises CommandError.

        The words are ``low high [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]``. BYSCORE, BYLEX and REV are
        errors if the command already determines them.
        """
        options = iter(words[2:])
        for word in options:
            option = word.upper()
            if option == b"WITHSCORES" and not storing:
                self.with_scores = True
            elif option == b"LIMIT" and len(pair := list(islice(options, 2))) == 2:
                self.offset, self.limit = parse_integer(pair[0]), parse_integer(pair[1])
            elif option == b"REV" and self.descending is None:
                self.descending = True
            elif option == b"BYLEX" and self.order is None:
                self.order = Order.BYTES
            elif option == b"BYSCORE" and self.order is None:
                self.order = Order.SCORE
            else:
                raise CommandError(errors.SYNTAX)
        self.order = self.order or Order.RANK
        if self.limit != -1 and self.order is Order.RANK:
            raise CommandError(b"ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
        if self.with_scores and self.order is Order.BYTES:
            raise CommandError(b"ERR syntax error, WITHSCORES not supported in combination with BYLEX")
        low, high = words[:2]
        if self.descending and self.order is not Order.RANK:
            low, high = high, low
        self.range = parse_range(self.order, low, high)

    def select(self, value: SortedSetValue | PackedMembers) -> tuple[list[bytes], Sequence[float]]:
        """Return the selected members and their scores, in the requested order."""
        descending = bool(self.descending)
        if self.offset < 0 and self.order is not Order.RANK:
            return [], ()  # With a negative offset Redis skips all members.
        start, stop = self.range.span(value, descending=descending, offset=self.offset)
        if self.limit >= 0 and descending:
            start = max(start, stop - self.limit)
        elif self.limit >= 0:
            stop = min(stop, start + self.limit)
        members, scores = value.ranking.window(start, stop)
        if descending:
            members.reverse()
            scores.reverse()
        return members, scores


def _range(client: Session, argv: list[bytes], selection: Selection) -> bytes:
    selection.parse(argv[2:])
    value = _members(client, argv[1], selection.order)
    if value is None:
        return EMPTY_ARRAY
    members, scores = selection.select(value)
    if not members:
        return EMPTY_ARRAY
    return scored_reply(client, members, scores) if selection.with_scores else bulk_array(members)


@command("zrange")
def zrange(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > _PLAIN_WORDS:
        return _range(client, argv, Selection())
    start, end = parse_integer(argv[2]), parse_integer(argv[3])
    found = client.db.table.entries(argv[1], SORTED_SET, start, end)
    if type(found) is list:
        client.db.keyspace.hits += 1
        return bulk_array(found[::2]) if found else EMPTY_ARRAY
    value = found_sorted_set(client, argv[1], found)
    if value is None:
        return EMPTY_ARRAY
    first, last = _ranks(len(value), start, end)
    return bulk_array(value.ranking.window(first, last + 1)[0]) if first <= last else EMPTY_ARRAY


@command("zrevrange")
def zrevrange(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, Selection(Order.RANK, descending=True))


@command("zrangebyscore")
def zrangebyscore(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, Selection(Order.SCORE, descending=False))


@command("zrevrangebyscore")
def zrevrangebyscore(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, Selection(Order.SCORE, descending=True))


@command("zrangebylex")
def zrangebylex(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, Selection(Order.BYTES, descending=False))


@command("zrevrangebylex")
def zrevrangebylex(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, Selection(Order.BYTES, descending=True))


def store_result(client: Session, key: bytes, scores: dict[bytes, float], event: bytes, changes: int = 1) -> bytes:
    """Store the result of a ...STORE command at ``key``; an empty result deletes the key.

    ``changes`` is the number of changes to count for snapshots.
    """
    db = client.db
    if scores:
        db.put(key, SortedSetValue.of(scores, client.server.settings))
        db.keyspace.dirty += changes - 1
        db.notify("z", event, key)
    elif db.delete(key):  # An expired key counts too: no lookup has deleted it yet.
        db.notify("g", b"del", key)
    return integer(len(scores))


@command("zrangestore")
def zrangestore(client: Session, argv: list[bytes]) -> bytes:
    selection = Selection()
    selection.parse(argv[3:], storing=True)
    value = checked_sorted_set(client.db.lookup_for_read(argv[2]))
    found = {} if value is None else dict(zip(*selection.select(value), strict=True))
    return store_result(client, argv[1], found, b"zrangestore")


# Counting and removing ------------------------------------------------------------------------------------------


def _count(client: Session, argv: list[bytes], order: Order) -> bytes:
    wanted = parse_range(order, argv[2], argv[3])
    value = _members(client, argv[1], order)
    if value is None:
        return ZERO
    start, stop = wanted.span(value, descending=False)
    return integer(max(stop - start, 0))


@command("zcount")
def zcount(client: Session, argv: list[bytes]) -> bytes:
    return _count(client, argv, Order.SCORE)


@command("zlexcount")
def zlexcount(client: Session, argv: list[bytes]) -> bytes:
    return _count(client, argv, Order.BYTES)


def _remove(client: Session, argv: list[bytes], order: Order, event: bytes) -> bytes:
    db, key = client.db, argv[1]
    wanted = parse_range(order, argv[2], argv[3])
    size = NotImplemented if order is Order.BYTES else db.table.size(key, SORTED_SET)
    if type(size) is int:
        members = PackedMembers(db.table, key, size)
        removed = members.remove_span(*wanted.span(members, descending=False))
        if removed:
            db.members_removed(key, removed, "z", event)
        return integer(removed)
    value = size if type(size) is SortedSetValue else checked_sorted_set(db.lookup_for_write(key))
    if value is None:
        return ZERO
    removed = value.remove_span(*wanted.span(value, descending=False))
    if removed:
        after_removal(db, key, value, removed, event)
    return integer(removed)


@command("zremrangebyrank")
def zremrangebyrank(client: Session, argv: list[bytes]) -> bytes:
    return _remove(client, argv, Order.RANK, b"zremrangebyrank")


@command("zremrangebyscore")
def zremrangebyscore(client: Session, argv: list[bytes]) -> bytes:
    return _remove(client, argv, Order.SCORE, b"zremrangebyscore")


@command("zremrangebylex")
def zremrangebylex(client: Session, argv: list[bytes]) -> bytes:
    return _remove(client, argv, Order.BYTES, b"zremrangebylex")
