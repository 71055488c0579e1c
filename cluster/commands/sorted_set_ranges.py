"""Ranges of sorted sets by rank, score or member bytes: read, counted, stored or removed (t_zset.c).

Every range is first converted to a span of ranks. One case needs more care: a range by bytes (BYLEX) over members with
different scores has no defined result. Redis then returns members from the first one inside the range up to the next
one outside. For compact sorted sets this module does exactly the same.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.members import RANKED_TABLE, RankedTable
from cluster.base.resp.encode import integer
from cluster.commands.sorted_sets import span_reply
from cluster.store.keyspace.access.sorted_sets import SortedSet
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.sessions.arguments import parse_integer, strtod
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

Span = tuple[int, int]
"""A half-open range of ranks; empty if its end is not greater than its start."""
Scores = dict[bytes, float] | RankedTable

_OPEN: Final = 0
_BY_RANK: Final = 1
_BY_SCORE: Final = 2
_BY_BYTES: Final = 3
"""The kinds of bounds. With ``_OPEN``, the options of the command choose the kind."""
_PARENTHESIS: Final = 40
_DICT_MEMBERS_MAX: Final = 4096


class Range(ABC):
    """The two bounds of a range. Each constructor parses them, and raises CommandError."""

    @abstractmethod
    def span(self, members: SortedSet, descending: bool, offset: int) -> Span:
        """Return the ranks between the bounds, without the first ``offset`` members in the given direction."""


class RankRange(Range):
    """A range between two inclusive indexes in the given direction; negative ones count from the end."""

    def __init__(self, start: bytes, end: bytes) -> None:
        self._start = parse_integer(start)
        self._end = parse_integer(end)

    def span(self, members: SortedSet, descending: bool, offset: int) -> Span:
        size, start, end = members.size(), self._start, self._end
        first, last = max(start + size if start < 0 else start, 0), min(end + size if end < 0 else end, size - 1)
        if first > last:
            return 0, 0
        return (size - 1 - last, size - first) if descending else (first, last + 1)


class ScoreRange(Range):
    """A range between two scores, each of which may be excluded."""

    def __init__(self, low: bytes, high: bytes) -> None:
        self._low, self._excludes_low = _parse_score_bound(low)
        self._high, self._excludes_high = _parse_score_bound(high)

    def span(self, members: SortedSet, descending: bool, offset: int) -> Span:
        start = members.below_score(self._low, self._excludes_low)
        is_endless = self._high == math.inf and not self._excludes_high
        stop = members.size() if is_endless else members.below_score(self._high, not self._excludes_high)
        return (start, stop - offset) if descending else (start + offset, stop)


def _parse_score_bound(text: bytes) -> tuple[float, bool]:
    """Parse a score bound; return the score and whether it is excluded. Raises CommandError."""
    is_exclusive = len(text) > 0 and text[0] == _PARENTHESIS
    if is_exclusive:
        text = text[1:]
    score = strtod(text)
    if score is None:
        text = text.partition(b"\0")[0]  # Redis reads the text as a C string.
        score = strtod(text) if text else 0.0
    if score is None:
        raise CommandError(b"ERR min or max is not a float")
    return score, is_exclusive


class ByteBound:
    """A bound of BYLEX: ``[text``, ``(text``, ``-`` or ``+``."""

    def __init__(self, word: bytes) -> None:
        kind = word[:1]
        self.text = word[1:]
        self.is_exclusive = kind == b"("
        self.infinite = 1 if kind == b"+" else -1 if kind == b"-" else 0
        if not (self.text[:1] in (b"", b"\0") if self.infinite else kind in (b"(", b"[")):
            raise CommandError(b"ERR min or max not valid string range item")

    def admits(self, member: bytes, is_low: bool) -> bool:
        """Return whether a member is inside a range that begins (``is_low``) or ends with this bound."""
        if self.infinite:
            return is_low == (self.infinite < 0)
        return not self.is_exclusive if member == self.text else is_low == (self.text < member)


class ByteRange(Range):
    """A range between two bounds of the members' bytes."""

    def __init__(self, low: bytes, high: bytes) -> None:
        self._low = ByteBound(low)
        self._high = ByteBound(high)

    def span(self, members: SortedSet, descending: bool, offset: int) -> Span:
        low, high, size = self._low, self._high, members.size()
        if not size or self._is_empty():
            return 0, 0
        first, lowest = members.window(0, 1)
        last, highest = members.window(size - 1, size)
        if not (low.admits(last[0], True) and high.admits(first[0], False)):
            return 0, 0
        if members.is_compact() and lowest[0] != highest[0]:
            return self._walk(members.window(0, size)[0], descending, offset)
        start = 0 if low.infinite else members.below_member(low.text, low.is_exclusive)
        stop = size if high.infinite else members.below_member(high.text, not high.is_exclusive)
        return (start, stop - offset) if descending else (start + offset, stop)

    def _is_empty(self) -> bool:
        low, high = self._low, self._high
        return not (low.infinite or high.infinite or (low.admits(high.text, True) and high.admits(low.text, False)))

    def _walk(self, members: list[bytes], descending: bool, offset: int) -> Span:
        """Return the span from the first member inside the range up to the next one outside.

        The first ``offset`` members are skipped without being checked, as in Redis.
        """
        near, far, size = self._low, self._high, len(members)
        if descending:
            members.reverse()
            near, far = far, near
        start = 0
        while start < size and not near.admits(members[start], not descending):
            start += 1
        if start == size or not far.admits(members[start], descending):
            return 0, 0
        start = stop = min(start + offset, size)
        while stop < size and far.admits(members[stop], descending):
            stop += 1
        return (size - stop, size - start) if descending else (start, stop)


# Selecting ------------------------------------------------------------------------------------------------------


class Selection:
    """The arguments of ZRANGE and similar commands."""

    def __init__(self, argv: list[bytes], first: int, kind: int, descending: bool, storing: bool) -> None:
        """Parse the words from ``first`` on. Raises CommandError.

        The words are ``low high [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]``. BYSCORE, BYLEX and REV are
        errors unless ``kind`` is ``_OPEN``.
        """
        self.with_scores = False
        self._offset = 0
        self._limit = -1
        may_reverse = kind == _OPEN
        index = first + 2
        while index < len(argv):
            option = argv[index].upper()
            index += 1
            if option == b"WITHSCORES" and not storing:
                self.with_scores = True
            elif option == b"LIMIT" and index + 2 <= len(argv):
                self._offset, self._limit = parse_integer(argv[index]), parse_integer(argv[index + 1])
                index += 2
            elif option == b"REV" and may_reverse and not descending:
                descending = True
            elif option in (b"BYSCORE", b"BYLEX") and kind == _OPEN:
                kind = _BY_SCORE if option == b"BYSCORE" else _BY_BYTES
            else:
                raise CommandError(errors.SYNTAX)
        self.descending = descending
        self.range = self._parse_range(kind, argv[first], argv[first + 1])

    def _parse_range(self, kind: int, low: bytes, high: bytes) -> Range:
        if kind in (_OPEN, _BY_RANK):
            if self._limit != -1:
                raise CommandError(
                    b"ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
                )
            self._offset = 0  # Redis ignores it.
            return RankRange(low, high)
        if self.with_scores and kind == _BY_BYTES:
            raise CommandError(b"ERR syntax error, WITHSCORES not supported in combination with BYLEX")
        if self.descending:
            low, high = high, low
        return ScoreRange(low, high) if kind == _BY_SCORE else ByteRange(low, high)

    def select(self, source: SortedSet) -> Span:
        """Return the selected ranks."""
        if self._offset < 0:
            return 0, 0  # With a negative offset Redis skips all members.
        start, stop = self.range.span(source, self.descending, self._offset)
        if self._limit < 0:
            return start, stop
        return (max(start, stop - self._limit), stop) if self.descending else (start, min(stop, start + self._limit))


def _range(client: Session, argv: list[bytes], kind: int, *, descending: bool) -> bytes:
    selection = Selection(argv, 2, kind, descending, storing=False)
    source = client.db.sorted_set_to_read(argv[1])
    start, stop = selection.select(source)
    return span_reply(client, source, start, stop, selection.descending, selection.with_scores)


@command("zrange")
def zrange(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, _OPEN, descending=False)


@command("zrevrange")
def zrevrange(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, _BY_RANK, descending=True)


@command("zrangebyscore")
def zrangebyscore(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, _BY_SCORE, descending=False)


@command("zrevrangebyscore")
def zrevrangebyscore(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, _BY_SCORE, descending=True)


@command("zrangebylex")
def zrangebylex(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, _BY_BYTES, descending=False)


@command("zrevrangebylex")
def zrevrangebylex(client: Session, argv: list[bytes]) -> bytes:
    return _range(client, argv, _BY_BYTES, descending=True)


def new_scores(most: int) -> Scores:
    """Return an empty result for up to ``most`` members. A dict is faster, and a native table is smaller."""
    return RANKED_TABLE() if most > _DICT_MEMBERS_MAX else {}


def put_score(scores: Scores, member: bytes, score: float) -> None:
    """Add a member to a result, or replace its score."""
    if isinstance(scores, dict):
        scores[member] = score
        return
    if not score:
        scores.discard(member)  # The table would not replace -0 by 0.
    scores.set(member, score)


def store_result(client: Session, key: bytes, scores: Scores, event: bytes, changes: int = 1) -> bytes:
    """Store the result of a ...STORE command at ``key``; an empty result deletes the key.

    ``changes`` is the number of changes to count for snapshots.
    """
    db = client.db
    if scores:
        db.store(key, SortedSetValue.of(scores, client.server.settings))
        db.changed(key, changes)
        db.notify("z", event, key)
    elif db.delete(key):  # An expired key counts too: no lookup has deleted it yet.
        db.notify("g", b"del", key)
    return integer(len(scores))


def _depends_on_encoding(wanted: Range, members: SortedSet) -> bool:
    """Return whether a replica, whose set may have another encoding, must get the ranks instead of the range.

    That is so for BYLEX if the scores differ, because the members are then not in the order of their bytes.
    """
    if not isinstance(wanted, ByteRange):
        return False
    size = members.size()
    return size > 1 and members.window(0, 1)[1] != members.window(size - 1, size)[1]


@command("zrangestore")
def zrangestore(client: Session, argv: list[bytes]) -> bytes:
    selection = Selection(argv, 3, _OPEN, descending=False, storing=True)
    source = client.db.sorted_set_to_read(argv[2])
    start, stop = selection.select(source)
    if client.db.keyspace.collects_effects and _depends_on_encoding(selection.range, source):
        ranks = (start, stop - 1) if start < stop else (1, 0)
        client.propagated_commands = [[b"ZRANGESTORE", argv[1], argv[2], b"%d" % ranks[0], b"%d" % ranks[1]]]
    result = new_scores(stop - start)
    for members, scores in source.windows(start, stop, False):
        for at, member in enumerate(members):
            put_score(result, member, scores[at])
    return store_result(client, argv[1], result, b"zrangestore")


# Counting and removing ------------------------------------------------------------------------------------------


def _count(client: Session, key: bytes, wanted: Range) -> bytes:
    start, stop = wanted.span(client.db.sorted_set_to_read(key), False, 0)
    return integer(max(stop - start, 0))


@command("zcount")
def zcount(client: Session, argv: list[bytes]) -> bytes:
    return _count(client, argv[1], ScoreRange(argv[2], argv[3]))


@command("zlexcount")
def zlexcount(client: Session, argv: list[bytes]) -> bytes:
    return _count(client, argv[1], ByteRange(argv[2], argv[3]))


def _remove(client: Session, key: bytes, wanted: Range, event: bytes) -> bytes:
    members = client.db.sorted_set_to_change(key)
    start, stop = wanted.span(members, False, 0)
    if start < stop and client.db.keyspace.collects_effects and _depends_on_encoding(wanted, members):
        client.propagated_commands = [[b"ZREMRANGEBYRANK", key, b"%d" % start, b"%d" % (stop - 1)]]
    return integer(members.remove_span(start, stop, event))


@command("zremrangebyrank")
def zremrangebyrank(client: Session, argv: list[bytes]) -> bytes:
    return _remove(client, argv[1], RankRange(argv[2], argv[3]), b"zremrangebyrank")


@command("zremrangebyscore")
def zremrangebyscore(client: Session, argv: list[bytes]) -> bytes:
    return _remove(client, argv[1], ScoreRange(argv[2], argv[3]), b"zremrangebyscore")


@command("zremrangebylex")
def zremrangebylex(client: Session, argv: list[bytes]) -> bytes:
    return _remove(client, argv[1], ByteRange(argv[2], argv[3]), b"zremrangebylex")
