"""Sorted set commands (t_zset.c), except for ranges, unions and the like, and blocking commands.

ZMPOP is replicated as the ZPOPMIN or ZPOPMAX that has the same effect.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final

from cluster import errors
from cluster.errors import CommandError
from cluster.keyspace.database import Database
from cluster.keyspace.sorted_sets import SortedSetValue, compact_score_text
from cluster.keyspace.strings import INT64_MAX
from cluster.native.table import SORTED_SET
from cluster.resp.doubles import short_double
from cluster.resp.encode import EMPTY_ARRAY, ONE, ZERO, array, bulk, bulk_array, format_double, integer
from cluster.sessions.arguments import parse_double, parse_integer, parse_pop, read_double
from cluster.sessions.registry import command
from cluster.sessions.scanning import (
    EMPTY_SCAN,
    check_repeated_draws,
    matching,
    parse_cursor,
    parse_draw_count,
    parse_scan_options,
    scan_reply,
    scan_step,
)
from cluster.sessions.session import Session

_NX, _XX, _GT, _LT, _CH, _INCR = (1 << bit for bit in range(6))
_OPTIONS: Final = {b"NX": _NX, b"XX": _XX, b"GT": _GT, b"LT": _LT, b"CH": _CH, b"INCR": _INCR}
_NAN: Final = b"ERR resulting score is not a number (NaN)"


def checked_sorted_set(value: object) -> SortedSetValue | None:
    """Return the value if it is a sorted set or missing. Raises CommandError (WRONGTYPE)."""
    if value is None or type(value) is SortedSetValue:
        return value
    raise CommandError(errors.WRONGTYPE)


def read_sorted_set(client: Session, key: bytes) -> SortedSetValue | None:
    """Return the sorted set at the request's first key for a reading command. Raises CommandError (WRONGTYPE)."""
    value = client.db.lookup_for_read(key)
    if value is None or type(value) is SortedSetValue:
        return value
    raise CommandError(errors.WRONGTYPE)


def found_sorted_set(client: Session, key: bytes, found: object) -> SortedSetValue | None:
    """Return the sorted set that a method of the table has returned instead of a result, or look it up."""
    if type(found) is SortedSetValue:
        client.db.keyspace.hits += 1
        return found
    return read_sorted_set(client, key)


def _lookup_for_write(client: Session, key: bytes) -> SortedSetValue | None:
    value = client.db.lookup_for_write(key)
    if value is None or type(value) is SortedSetValue:
        return value
    raise CommandError(errors.WRONGTYPE)


def after_removal(db: Database, key: bytes, value: SortedSetValue, removed: int, event: bytes) -> None:
    """Count the removed members, publish the keyspace event, and delete the key if the sorted set is empty."""
    if not value.scores:
        db.remove(key)
    db.members_removed(key, removed, "z", event)


def scored_reply(client: Session, members: Sequence[bytes], scores: Iterable[float]) -> bytes:
    """Encode members with their scores: as pairs in RESP3, as a flat array in RESP2."""
    pairs = zip(members, map(client.encoder.double_text, scores), strict=True)
    if client.encoder.version == 3:
        return array([b"*2\r\n$%d\r\n%b\r\n,%b\r\n" % (len(member), member, score) for member, score in pairs])
    return bulk_array([text for pair in pairs for text in pair])


# Adding and removing --------------------------------------------------------------------------------------------


def _parse_options(argv: list[bytes], flags: int) -> tuple[int, int]:
    """Parse the options of ZADD; return the flags and the index of the first score. Raises CommandError."""
    start = 2
    for word in argv[2:]:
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
    if bool(flags & _NX) + bool(flags & _GT) + bool(flags & _LT) > 1:
        raise CommandError(b"ERR GT, LT, and/or NX options at the same time are not compatible")
    if flags & _INCR and count > 2:
        raise CommandError(b"ERR INCR option supports a single increment-element pair")
    return flags, start


def _add(client: Session, argv: list[bytes], flags: int, value: SortedSetValue | None = None) -> bytes:
    """Add members or change their scores. ``value`` is the sorted set if the caller knows it."""
    flags, start = _parse_options(argv, flags)
    scores = [parse_double(text) for text in argv[start::2]]
    pairs = list(zip(scores, argv[start + 1 :: 2], strict=True))
    db, key, settings = client.db, argv[1], client.server.settings
    added = updated = 0
    result: float | None = None
    if not flags and not db.has_write_hooks:
        while pairs:
            before = db.table.set_score(key, pairs[0][1], pairs[0][0], settings)
            if before is not None and type(before) is not float:
                value = before if type(before) is SortedSetValue else None
                break
            added += before is None
            updated += before is not None and before != pairs[0][0]
            del pairs[0]
    if pairs and value is None:
        value = _lookup_for_write(client, key)
    is_new = bool(pairs) and value is None
    if is_new:
        if flags & _XX:
            return client.encoder.null if flags & _INCR else ZERO
        value = SortedSetValue()
    for score, member in pairs:
        assert value is not None
        current = value.score(member)
        if current is None:
            if not flags & _XX:
                value.insert(member, score, settings)
                added += 1
                result = score
            continue
        if flags & _NX:
            continue
        if flags & _INCR:
            score += current
            if math.isnan(score):
                raise CommandError(_NAN)
        if (flags & _LT and score >= current) or (flags & _GT and score <= current):
            continue
        if score != current:
            value.update(member, score)
            updated += 1
        result = score
    if added or updated:
        if is_new:
            db.put(key, value)
            db.keyspace.dirty -= 1  # It is counted below.
        db.changed(key, added + updated)
        if db.keyspace.notifier is not None:
            db.notify("z", b"zincr" if flags & _INCR else b"zadd", key)
    if flags & _INCR:
        return client.encoder.null if result is None else client.encoder.double(result)
    return integer(added + updated if flags & _CH else added)


@command("zadd")
def zadd(client: Session, argv: list[bytes]) -> bytes:
    score = read_double(argv[2]) if len(argv) == 4 else None
    return _add(client, argv, 0) if score is None else _add_one(client, argv, score)


def _add_one(client: Session, argv: list[bytes], score: float) -> bytes:
    """Add one member or change its score. This is the usual case of ZADD."""
    db, key, member, settings = client.db, argv[1], argv[3], client.server.settings
    current = NotImplemented if db.has_write_hooks else db.table.set_score(key, member, score, settings)
    if current is not None and type(current) is not float:
        value = current if type(current) is SortedSetValue else _lookup_for_write(client, key)
        if value is None:
            value = SortedSetValue()
            db.put(key, value)
            db.keyspace.dirty -= 1  # It is counted below.
        current = value.score(member)
        if current is None:
            value.insert(member, score, settings)
        elif current != score:
            value.update(member, score)
    if current == score:
        return ZERO
    db.changed(key)
    if db.keyspace.notifier is not None:
        db.notify("z", b"zadd", key)
    return ONE if current is None else ZERO


@command("zincrby")
def zincrby(client: Session, argv: list[bytes]) -> bytes:
    db, key, member = client.db, argv[1], argv[3]
    score = read_double(argv[2])
    before = NotImplemented if score is None else db.table.item(key, SORTED_SET, member)
    if score is None or (before is not None and type(before) is not float):
        return _add(client, argv, _INCR, before if type(before) is SortedSetValue else None)
    if before is not None:
        score += before
        if math.isnan(score):
            raise CommandError(_NAN)
    if db.table.set_score(key, member, score, client.server.settings) is NotImplemented:
        return _add(client, argv, _INCR)  # The set needs the other encoding.
    if before != score:
        db.changed(key)
        db.notify("z", b"zincr", key)
    return client.encoder.double(score)


@command("zrem")
def zrem(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    found = db.table.remove_members(argv[1], argv[2:], SORTED_SET)
    if type(found) is int:
        removed = found
        if removed:
            db.members_removed(key, removed, "z", b"zrem")
        return integer(removed)
    value = found if type(found) is SortedSetValue else _lookup_for_write(client, key)
    if value is None:
        return ZERO
    removed = sum([value.remove(member) for member in argv[2:]])
    if removed:
        after_removal(db, key, value, removed, b"zrem")
    return integer(removed)


# Reading --------------------------------------------------------------------------------------------------------


@command("zcard")
def zcard(client: Session, argv: list[bytes]) -> bytes:
    found = client.db.table.size(argv[1], SORTED_SET)
    if type(found) is int:
        client.db.keyspace.hits += 1
        return integer(found)
    value = found_sorted_set(client, argv[1], found)
    return ZERO if value is None else integer(len(value))


@command("zscore")
def zscore(client: Session, argv: list[bytes]) -> bytes:
    score = client.db.table.item(argv[1], SORTED_SET, argv[2])
    if score is None or type(score) is float:
        client.db.keyspace.hits += 1
    else:
        value = found_sorted_set(client, argv[1], score)
        score = None if value is None else value.score(argv[2])
    return client.encoder.null if score is None else client.encoder.double(score)


@command("zmscore")
def zmscore(client: Session, argv: list[bytes]) -> bytes:
    value = read_sorted_set(client, argv[1])
    proto = client.encoder
    if value is None:
        return array([proto.null] * (len(argv) - 2))
    scores = map(value.scores.get, argv[2:])
    return array([proto.null if score is None else proto.double(score) for score in scores])


@command("zrank")
def zrank(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        return _rank_with_score(client, argv, backwards=False)
    rank = client.db.table.rank(argv[1], SORTED_SET, argv[2])
    if rank is None or type(rank) is int:
        client.db.keyspace.hits += 1
    else:
        value = found_sorted_set(client, argv[1], rank)
        rank = None if value is None else value.rank(argv[2])
    return client.encoder.null if rank is None else integer(rank)


@command("zrevrank")
def zrevrank(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        return _rank_with_score(client, argv, backwards=True)
    value = read_sorted_set(client, argv[1])
    rank = None if value is None else value.rank(argv[2])
    if value is None or rank is None:
        return client.encoder.null
    return integer(len(value) - 1 - rank)


def _rank_with_score(client: Session, argv: list[bytes], *, backwards: bool) -> bytes:
    if len(argv) > 4 or argv[3].upper() != b"WITHSCORE":
        if len(argv) == 4 and client.server.settings.dialect.zrank_has_options:
            raise CommandError(errors.SYNTAX)
        raise errors.wrong_arity(b"zrevrank" if backwards else b"zrank")
    value = read_sorted_set(client, argv[1])
    rank = None if value is None else value.rank(argv[2])
    score = None if value is None else value.scores.get(argv[2])
    if value is None or rank is None or score is None:
        return client.encoder.null_array
    return array([integer(len(value) - 1 - rank if backwards else rank), client.encoder.double(score)])


@command("zscan")
def zscan(client: Session, argv: list[bytes]) -> bytes:
    cursor = parse_cursor(client, argv[2])
    value = read_sorted_set(client, argv[1])
    if value is None:
        return EMPTY_SCAN
    options = parse_scan_options(client, b"ZSCAN", argv[3:])
    cursor, found = scan_step(value, cursor, options)
    if options.names_only:
        return scan_reply(cursor, (member for member, _score in matching(found, options)))
    # As in Redis, the text depends on how scores are stored: as text in a listpack, else as a double.
    to_text = (
        (short_double if client.server.settings.dialect.has_short_doubles else compact_score_text)
        if value.is_compact
        else format_double
    )
    return scan_reply(cursor, (text for member, score in matching(found, options) for text in (member, to_text(score))))


@command("zrandmember")
def zrandmember(client: Session, argv: list[bytes]) -> bytes:
    rng = client.server.rng
    if len(argv) == 2:
        value = read_sorted_set(client, argv[1])
        return client.encoder.null if value is None else bulk(value.random_member(rng))
    count = parse_draw_count(argv[2])
    with_scores = len(argv) == 4 and argv[3].lower() == b"withscores"
    if len(argv) > 3 and not with_scores:
        raise CommandError(errors.SYNTAX)
    if with_scores and not -(INT64_MAX // 2) <= count <= INT64_MAX // 2:
        raise CommandError(b"ERR value is out of range")
    value = read_sorted_set(client, argv[1])
    if value is None or count == 0:
        return EMPTY_ARRAY
    check_repeated_draws(client, count)
    if count < 0:
        members = value.random_members(-count, rng)
    elif 1 < count >= len(value):
        members = list(value)[::-1]  # In the same order as Redis.
    else:
        members = value.distinct_members(count, rng)
    if not with_scores:
        return bulk_array(members)
    return scored_reply(client, members, [value.scores[member] for member in members])


# Popping --------------------------------------------------------------------------------------------------------


def pop_members(
    db: Database, key: bytes, value: SortedSetValue, count: int, *, greatest: bool
) -> list[tuple[bytes, float]]:
    """Remove up to ``count`` members, at least one, from one end of the sorted set."""
    count = min(count, len(value))
    taken = value.pop(count, greatest=greatest)
    after_removal(db, key, value, count, b"zpopmax" if greatest else b"zpopmin")
    return taken


def _pop(client: Session, argv: list[bytes], *, greatest: bool) -> bytes:
    if len(argv) > 3:
        raise CommandError(errors.SYNTAX)
    count = 1
    if len(argv) == 3:
        count = parse_integer(argv[2], errors.OUT_OF_RANGE_POSITIVE)
        if count < 0:
            raise CommandError(errors.OUT_OF_RANGE_POSITIVE)
    if len(argv) == 2:
        return _pop_one(client, argv[1], greatest=greatest)
    value = _lookup_for_write(client, argv[1])
    if value is None or count == 0:
        return EMPTY_ARRAY
    taken = pop_members(client.db, argv[1], value, count, greatest=greatest)
    return scored_reply(client, [member for member, _score in taken], [score for _member, score in taken])


def _pop_one(client: Session, key: bytes, *, greatest: bool) -> bytes:
    db, place, event = client.db, -1 if greatest else 0, b"zpopmax" if greatest else b"zpopmin"
    found = db.table.pop(key, SORTED_SET, place, place)
    if type(found) is list:
        member, score = found
        db.members_removed(key, 1, "z", event)
    else:
        value = found if type(found) is SortedSetValue else _lookup_for_write(client, key)
        if value is None:
            return EMPTY_ARRAY
        [(member, score)] = value.pop(1, greatest=greatest)
        after_removal(db, key, value, 1, event)
    return b"*2\r\n" + bulk(member) + client.encoder.double(score)


@command("zpopmin")
def zpopmin(client: Session, argv: list[bytes]) -> bytes:
    return _pop(client, argv, greatest=False)


@command("zpopmax")
def zpopmax(client: Session, argv: list[bytes]) -> bytes:
    return _pop(client, argv, greatest=True)


class PopRequest:
    """The arguments of ZMPOP and BZMPOP: keys, end and count."""

    __slots__ = ("count", "greatest", "keys")

    def __init__(self, arguments: Sequence[bytes]) -> None:
        """Parse ``numkeys key … MIN|MAX [COUNT count]``. Raises CommandError."""
        self.keys, self.greatest, self.count = parse_pop(arguments, b"MAX", b"MIN")

    def take(self, client: Session, key: bytes, value: SortedSetValue) -> tuple[bytes, list[bytes]]:
        """Remove members from the sorted set at ``key``; return the reply and the command to replicate."""
        taken = pop_members(client.db, key, value, self.count, greatest=self.greatest)
        double = client.encoder.double
        pairs = array([array([bulk(member), double(score)]) for member, score in taken])
        return array([bulk(key), pairs]), [pop_word(greatest=self.greatest), key, b"%d" % len(taken)]


def pop_word(*, greatest: bool) -> bytes:
    """Return the name of the command that removes members from this end."""
    return b"ZPOPMAX" if greatest else b"ZPOPMIN"


@command("zmpop")
def zmpop(client: Session, argv: list[bytes]) -> bytes:
    request = PopRequest(argv[1:])
    for key in request.keys:
        value = checked_sorted_set(client.db.lookup_for_write(key))
        if value is not None:
            reply, effect = request.take(client, key, value)
            client.propagated_commands = [effect]
            return reply
    return client.encoder.null_array
