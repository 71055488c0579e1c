"""Sorted set commands (t_zset.c), except for ranges, unions and the like, and blocking commands.

ZMPOP is replicated as the ZPOPMIN or ZPOPMAX that has the same effect.
"""

from __future__ import annotations

import math
from functools import partial
from itertools import starmap
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.listpack_entries import compact_score_text
from cluster.base.resp.doubles import short_double
from cluster.base.resp.encode import EMPTY_ARRAY, array, bulk, bulk_array, format_double, integer
from cluster.base.resp.long_replies import BATCH, merged
from cluster.store.keyspace.access.sorted_sets import SortedSet, Window
from cluster.store.keyspace.members import drawn_batches, sample_positions
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.sessions.arguments import parse_double, parse_integer, parse_pop
from cluster.store.sessions.blocking import Pop, pop_first
from cluster.store.sessions.registry import command
from cluster.store.sessions.scanning import (
    EMPTY_SCAN,
    check_repeated_draws,
    draws_pairs,
    parse_cursor,
    parse_draw_count,
    parse_scan_options,
    scan_members,
)
from cluster.store.sessions.session import Session

_NX: Final = 1
_XX: Final = 2
_GT: Final = 4
_LT: Final = 8
_CH: Final = 16
_INCR: Final = 32
_OPTIONS: Final = {b"NX": _NX, b"XX": _XX, b"GT": _GT, b"LT": _LT, b"CH": _CH, b"INCR": _INCR}
_FIRST_LETTER: Final = 65
_NAN: Final = b"ERR resulting score is not a number (NaN)"


def scored_reply(client: Session, members: list[bytes], scores: list[float]) -> bytes:
    """Encode members with their scores: as pairs in RESP3, as a flat array in RESP2."""
    if client.encoder.version == 3:
        return _pairs(client, members, scores)
    double_text = client.encoder.double_text
    texts = members * 2
    for index, score in enumerate(scores):
        texts[2 * index] = members[index]
        texts[2 * index + 1] = double_text(score)
    return bulk_array(texts)


def window_reply(client: Session, with_scores: bool, window: Window) -> bytes:
    """Encode members, with their scores if those are wanted."""
    return scored_reply(client, window[0], window[1]) if with_scores else bulk_array(window[0])


def span_reply(client: Session, source: SortedSet, start: int, stop: int, descending: bool, with_scores: bool) -> bytes:
    """Encode a span of ranks of any length."""
    if stop - start <= BATCH:
        return window_reply(client, with_scores, source.directed(start, stop, descending))
    return merged(map(partial(window_reply, client, with_scores), source.windows(start, stop, descending)))


def _pairs(client: Session, members: list[bytes], scores: list[float]) -> bytes:
    return array([_pair(client, member, scores[index]) for index, member in enumerate(members)])


def _pair(client: Session, member: bytes, score: float) -> bytes:
    return b"*2\r\n" + bulk(member) + client.encoder.double(score)


# Adding and removing --------------------------------------------------------------------------------------------


def _parse_options(argv: list[bytes], flags: int) -> tuple[int, int]:
    """Parse the options of ZADD; return the flags and the index of the first score. Raises CommandError."""
    start = 2
    while start < len(argv) and len(word := argv[start]) > 0 and word[0] >= _FIRST_LETTER:
        flag = _OPTIONS.get(word.upper())
        if flag is None:
            break
        flags |= flag
        start += 1
    count = len(argv) - start
    if count % 2 or not count:
        raise CommandError(errors.SYNTAX)
    if flags & _NX and flags & _XX:
        raise CommandError(b"ERR XX and NX options at the same time are not compatible")
    if (flags & _NX and flags & (_GT | _LT)) or (flags & _GT and flags & _LT):
        raise CommandError(b"ERR GT, LT, and/or NX options at the same time are not compatible")
    if flags & _INCR and count > 2:
        raise CommandError(b"ERR INCR option supports a single increment-element pair")
    return flags, start


def add_members(client: Session, argv: list[bytes], flags: int = 0) -> tuple[bytes, bool]:
    """Run ZADD; return the reply and whether the sorted set has changed."""
    flags, index = _parse_options(argv, flags)
    scores = [parse_double(argv[place]) for place in range(index, len(argv), 2)]
    members = client.db.sorted_set_to_change(argv[1])
    added = changes = 0
    reply = client.encoder.null
    for score in scores:
        member = argv[index + 1]
        index += 2
        current = members.score(member) if flags else None  # Only options need the current score.
        if flags & (_XX if current is None else _NX):
            continue
        if current is not None:
            if flags & _INCR:
                score += current
                if math.isnan(score):
                    raise CommandError(_NAN)
            if (flags & _LT and score >= current) or (flags & _GT and score <= current):
                continue
        before = members.put(member, score)
        added += before is None
        changes += before is None or before != score
        if flags & _INCR:
            reply = client.encoder.double(score)
    if changes:
        members.changed(b"zincr" if flags & _INCR else b"zadd", changes)
    return reply if flags & _INCR else integer(changes if flags & _CH else added), changes > 0


@command("zadd")
def zadd(client: Session, argv: list[bytes]) -> bytes:
    return add_members(client, argv)[0]


@command("zincrby")
def zincrby(client: Session, argv: list[bytes]) -> bytes:
    return add_members(client, argv, _INCR)[0]


@command("zrem")
def zrem(client: Session, argv: list[bytes]) -> bytes:
    return integer(client.db.sorted_set_to_change(argv[1]).remove(argv[2:]))


# Reading --------------------------------------------------------------------------------------------------------


@command("zcard")
def zcard(client: Session, argv: list[bytes]) -> bytes:
    return integer(client.db.sorted_set_to_read(argv[1]).size())


def _score_reply(client: Session, score: float | None) -> bytes:
    return client.encoder.null if score is None else client.encoder.double(score)


@command("zscore")
def zscore(client: Session, argv: list[bytes]) -> bytes:
    return _score_reply(client, client.db.sorted_set_to_read(argv[1]).score(argv[2]))


@command("zmscore")
def zmscore(client: Session, argv: list[bytes]) -> bytes:
    members = client.db.sorted_set_to_read(argv[1])
    return array([_score_reply(client, members.score(member)) for member in argv[2:]])


@command("zrank")
def zrank(client: Session, argv: list[bytes]) -> bytes:
    return _rank(client, argv, backwards=False)


@command("zrevrank")
def zrevrank(client: Session, argv: list[bytes]) -> bytes:
    return _rank(client, argv, backwards=True)


def _rank(client: Session, argv: list[bytes], *, backwards: bool) -> bytes:
    with_score = len(argv) > 3
    if with_score and (len(argv) > 4 or argv[3].upper() != b"WITHSCORE"):
        if len(argv) == 4 and client.server.settings.compat_mode.zrank_has_options:
            raise CommandError(errors.SYNTAX)
        raise errors.wrong_arity(b"zrevrank" if backwards else b"zrank")
    members = client.db.sorted_set_to_read(argv[1])
    rank = members.rank(argv[2])
    if rank is None:
        return client.encoder.null_array if with_score else client.encoder.null
    reply = integer(members.size() - 1 - rank if backwards else rank)
    return array([reply, _score_reply(client, members.score(argv[2]))]) if with_score else reply


@command("zscan")
def zscan(client: Session, argv: list[bytes]) -> bytes:
    cursor = parse_cursor(client, argv[2])
    members = client.db.sorted_set_to_read(argv[1])
    if not members.exists():
        return EMPTY_SCAN
    options = parse_scan_options(client, b"ZSCAN", argv[3:])
    # As in Redis, the text depends on how scores are stored: as text in a listpack, else as a double.
    in_listpack = short_double if client.server.settings.compat_mode.has_short_doubles else _listpack_score
    options.score_text = in_listpack if members.is_compact() else format_double
    return scan_members(members, cursor, options, has_values=True)


def _listpack_score(score: float) -> bytes:
    """Format a score as a listpack has it. Only integers of more than 17 digits differ from other doubles."""
    return format_double(score) if abs(score) < 1e17 else compact_score_text(score)


@command("zrandmember")
def zrandmember(client: Session, argv: list[bytes]) -> bytes:
    count = 1 if len(argv) == 2 else parse_draw_count(argv[2])
    with_scores = draws_pairs(argv, count, b"withscores")
    members = client.db.sorted_set_to_read(argv[1])
    size, rng = members.size(), client.server.rng
    if not size or not count:
        return client.encoder.null if len(argv) == 2 else EMPTY_ARRAY
    check_repeated_draws(client, count)
    if len(argv) == 2:
        return bulk(members.at_positions(sample_positions(size, count, rng))[0][0])
    if count >= size:
        return span_reply(client, members, 0, size, True, with_scores)  # In the same order as Redis.
    if abs(count) <= BATCH:
        return _drawn_reply(client, members, with_scores, sample_positions(size, count, rng))
    return merged(map(partial(_drawn_reply, client, members, with_scores), drawn_batches(size, count, rng)))


def _drawn_reply(client: Session, members: SortedSet, with_scores: bool, positions: list[int]) -> bytes:
    return window_reply(client, with_scores, members.at_positions(positions))


# Popping --------------------------------------------------------------------------------------------------------


def _pop(client: Session, argv: list[bytes], *, greatest: bool) -> bytes:
    if len(argv) > 3:
        raise CommandError(errors.SYNTAX)
    count = 1 if len(argv) == 2 else parse_integer(argv[2], errors.OUT_OF_RANGE_POSITIVE)
    if count < 0:
        raise CommandError(errors.OUT_OF_RANGE_POSITIVE)
    source = client.db.sorted_set_to_change(argv[1])
    if not source.exists():
        return EMPTY_ARRAY
    if len(argv) == 3:
        return _pop_many(client, source, count, greatest, is_paired=False)
    members, scores = source.pop(1, greatest)
    return _pair(client, members[0], scores[0])


def _pop_many(client: Session, source: SortedSet, count: int, greatest: bool, is_paired: bool) -> bytes:
    """Pop and encode up to ``count`` members. ``is_paired``: as pairs even in RESP2."""
    encode = _pairs if is_paired else scored_reply
    if count <= BATCH:
        members, scores = source.pop(count, greatest)
        return encode(client, members, scores)
    size = source.size()
    start, stop = (max(size - count, 0), size) if greatest else (0, min(count, size))
    reply = merged(starmap(partial(encode, client), source.windows(start, stop, greatest)))
    source.remove_span(start, stop, b"zpopmax" if greatest else b"zpopmin")
    return reply


@command("zpopmin")
def zpopmin(client: Session, argv: list[bytes]) -> bytes:
    return _pop(client, argv, greatest=False)


@command("zpopmax")
def zpopmax(client: Session, argv: list[bytes]) -> bytes:
    return _pop(client, argv, greatest=True)


class SortedSetPop(Pop):
    """A pop from the first of several keys. ``count`` is None for BZPOPMIN and BZPOPMAX."""

    def __init__(self, keys: list[bytes], greatest: bool, count: int | None) -> None:
        super().__init__("zset", SortedSetValue, keys)
        self._greatest = greatest
        self._count = count

    def take(self, client: Session, key: bytes) -> tuple[bytes, list[bytes]] | None:
        source = client.db.sorted_set_to_change(key)
        if not source.exists():
            return None
        effect = [b"ZPOPMAX" if self._greatest else b"ZPOPMIN", key]
        if self._count is None:
            members, scores = source.pop(1, self._greatest)
            return array([bulk(key), bulk(members[0]), client.encoder.double(scores[0])]), effect
        effect.append(b"%d" % min(self._count, source.size()))
        return array([bulk(key), _pop_many(client, source, self._count, self._greatest, is_paired=True)]), effect


def parse_multiple_pop(words: list[bytes]) -> SortedSetPop:
    """Parse ``numkeys key … MIN|MAX [COUNT count]``. Raises CommandError."""
    keys, greatest, count = parse_pop(words, b"MAX", b"MIN")
    return SortedSetPop(keys, greatest, count)


@command("zmpop")
def zmpop(client: Session, argv: list[bytes]) -> bytes:
    return pop_first(client, parse_multiple_pop(argv[1:])) or client.encoder.null_array
