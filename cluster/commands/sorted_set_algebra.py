"""Unions, intersections and differences of sorted sets (t_zset.c). Sets are allowed too; their members score 1.

The sum of doubles depends on the order. As in Redis, the inputs of a union or intersection are therefore added by size,
smallest first.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from functools import partial
from itertools import repeat, starmap
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import bulk_array, integer
from cluster.base.resp.long_replies import merged
from cluster.commands.sorted_set_ranges import Scores, new_scores, put_score, store_result
from cluster.commands.sorted_sets import scored_reply, window_reply
from cluster.store.keyspace.access.collection import split_span
from cluster.store.keyspace.access.sets import Set
from cluster.store.keyspace.access.sorted_sets import SortedSet
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.strings import INT64_MAX
from cluster.store.sessions.arguments import parse_bounded, parse_double, parse_integer
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_SUM: Final = 0
_MIN: Final = 1
_MAX: Final = 2
_AGGREGATES: Final = {b"SUM": _SUM, b"MIN": _MIN, b"MAX": _MAX}
_MEMBERS_PER_ZADD: Final = 512


class Source:
    """One input, and the weight of its scores."""

    def __init__(self, db: Database, key: bytes) -> None:
        """Look the key up. Raises CommandError (WRONGTYPE)."""
        members: Set | SortedSet = db.set_to_read(key) if db.class_at(key) is SetValue else db.sorted_set_to_read(key)
        self._members = members
        self.size = members.size()
        self.weight = 1.0

    def items(self) -> Iterable[tuple[bytes, float]]:
        """Return the members and their scores without the weight."""
        members = self._members
        return members.items() if isinstance(members, SortedSet) else zip(members.iterate(), repeat(1.0))

    def score(self, member: bytes) -> float | None:
        """Return the score of a member without the weight, or None."""
        members = self._members
        if isinstance(members, SortedSet):
            return members.score(member)
        return 1.0 if members.has(member) else None


def _size(source: Source) -> int:
    return source.size


def _or_zero(score: float) -> float:
    """Return 0 for the sum of inf and -inf, and for the product of inf and 0."""
    return 0.0 if math.isnan(score) else score


class Request:
    """The arguments of one command: numkeys, keys and options."""

    def __init__(self, client: Session, name: bytes, words: list[bytes], options: list[bytes]) -> None:
        """Parse the words and look the keys up. Raises CommandError, in the order in which Redis checks."""
        count = parse_integer(words[0])
        if count < 1:
            raise CommandError(b"ERR at least 1 input key is needed for '%b' command" % name)
        if count > len(words) - 1:
            raise CommandError(errors.SYNTAX)
        self._sources = [Source(client.db, key) for key in words[1 : count + 1]]
        self._aggregate = _SUM
        self._may_count = client.may_use_redis_8_8()
        self.counts = False
        """True for AGGREGATE COUNT of Redis 8.8: a sum in which all scores are 1."""
        self.differs_in_redis = False
        """True if inf times 0 has counted as 0 in an intersection, as in Valkey 9.2. In Redis it resets the sum."""
        self._is_replicated = client.is_master_link
        """True for a command of a master or an AOF, which must give the result that it had in Redis or Hashslot 0.9."""
        self._limit = 0
        self.with_scores = False
        index = count + 1
        while index < len(words):
            option = words[index].upper()
            if option not in options:
                raise CommandError(errors.SYNTAX)
            index += 1 + self._parse_option(option, words[index + 1 : index + 1 + count])

    def _parse_option(self, option: bytes, words: list[bytes]) -> int:
        """Parse an option, and return how many of the words belong to it."""
        if option == b"WITHSCORES":
            self.with_scores = True
            return 0
        if option == b"WEIGHTS" and len(words) == len(self._sources):
            for index, source in enumerate(self._sources):
                source.weight = parse_double(words[index], b"ERR weight value is not a float")
            return len(words)
        if option == b"AGGREGATE" and words and words[0].upper() in _AGGREGATES:
            self._aggregate, self.counts = _AGGREGATES[words[0].upper()], False
        elif option == b"AGGREGATE" and words and words[0].upper() == b"COUNT" and self._may_count:
            self._aggregate, self.counts = _SUM, True
        elif option == b"LIMIT" and words:
            self._limit = parse_bounded(words[0], 0, INT64_MAX, b"ERR LIMIT can't be negative")
        else:
            raise CommandError(errors.SYNTAX)
        return 1

    def _combined(self, total: float, score: float) -> float:
        if self._aggregate == _SUM:
            return _or_zero(total + score)
        return score if (score < total if self._aggregate == _MIN else score > total) else total

    def union(self) -> Scores:
        result = new_scores(sum(map(_size, self._sources)))
        for source in sorted(self._sources, key=_size):
            for member, score in source.items():
                weighted = source.weight if self.counts else _or_zero(score * source.weight)
                total = result.get(member)
                put_score(result, member, weighted if total is None else self._combined(total, weighted))
        return result

    def intersection(self) -> Scores:
        """Return the common members, or as many as LIMIT allows."""
        others = sorted(self._sources, key=_size)
        smallest = others.pop(0)
        result = new_scores(smallest.size)
        for member, score in smallest.items():
            total = smallest.weight if self.counts else _or_zero(score * smallest.weight)
            for other in others:
                found = other.score(member)
                if found is None:
                    break
                weighted = other.weight if self.counts else found * other.weight
                if math.isnan(weighted) and not self._is_replicated:
                    weighted, self.differs_in_redis = 0.0, True
                total = self._combined(total, weighted)
            else:
                put_score(result, member, total)
                if len(result) == self._limit:
                    break
        return result

    def difference(self) -> Scores:
        """Look each member of the first input up in the larger ones, then remove the members of the smaller ones."""
        first, others = self._sources[0], self._sources[1:]
        larger = [other for other in others if other.size >= first.size]
        result = new_scores(first.size)
        for member, score in first.items():
            if all(other.score(member) is None for other in larger):
                put_score(result, member, score)
        for other in others:
            if other.size < first.size and len(result):
                for member, _score in other.items():
                    if isinstance(result, dict):
                        result.pop(member, None)
                    else:
                        result.discard(member)
        return result


def _reply(client: Session, request: Request, result: Scores) -> bytes:
    if not isinstance(result, dict):
        windows = starmap(result.window, split_span(0, len(result), False))
        return merged(map(partial(window_reply, client, request.with_scores), windows))
    members = sorted(result)
    members.sort(key=result.__getitem__)
    if not request.with_scores:
        return bulk_array(members)
    return scored_reply(client, members, [result[member] for member in members])


def _store(client: Session, key: bytes, request: Request, result: Scores, event: bytes) -> bytes:
    """Store a union or an intersection. Replicas get the result if older servers would not compute it."""
    if request.counts or request.differs_in_redis:
        client.server.replication.note_command_of_redis_8_8(client)
        if client.db.keyspace.collects_effects:
            words = [word for member, score in result.items() for word in (repr(score).encode(), member)]
            step = 2 * _MEMBERS_PER_ZADD
            additions = [[b"ZADD", key, *words[start : start + step]] for start in range(0, len(words), step)]
            client.propagated_commands = [[b"DEL", key], *additions]
    return store_result(client, key, result, event)


@command("zunion")
def zunion(client: Session, argv: list[bytes]) -> bytes:
    request = Request(client, b"zunion", argv[1:], [b"WEIGHTS", b"AGGREGATE", b"WITHSCORES"])
    return _reply(client, request, request.union())


@command("zunionstore")
def zunionstore(client: Session, argv: list[bytes]) -> bytes:
    request = Request(client, b"zunionstore", argv[2:], [b"WEIGHTS", b"AGGREGATE"])
    return _store(client, argv[1], request, request.union(), b"zunionstore")


@command("zinter")
def zinter(client: Session, argv: list[bytes]) -> bytes:
    request = Request(client, b"zinter", argv[1:], [b"WEIGHTS", b"AGGREGATE", b"WITHSCORES"])
    return _reply(client, request, request.intersection())


@command("zinterstore")
def zinterstore(client: Session, argv: list[bytes]) -> bytes:
    request = Request(client, b"zinterstore", argv[2:], [b"WEIGHTS", b"AGGREGATE"])
    return _store(client, argv[1], request, request.intersection(), b"zinterstore")


@command("zdiff")
def zdiff(client: Session, argv: list[bytes]) -> bytes:
    request = Request(client, b"zdiff", argv[1:], [b"WITHSCORES"])
    return _reply(client, request, request.difference())


@command("zdiffstore")
def zdiffstore(client: Session, argv: list[bytes]) -> bytes:
    request = Request(client, b"zdiffstore", argv[2:], [])
    return store_result(client, argv[1], request.difference(), b"zdiffstore")


@command("zintercard")
def zintercard(client: Session, argv: list[bytes]) -> bytes:
    return integer(len(Request(client, b"zintercard", argv[1:], [b"LIMIT"]).intersection()))
