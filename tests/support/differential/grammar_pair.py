"""Two servers that get the requests of grammar.py."""

from __future__ import annotations

import re
from random import Random

from cluster.base.compat.table import REDIS_7_0
from tests.support.differential import grammar, normalise, streams
from tests.support.differential.pair import Pair
from tests.support.differential.vocabulary import Request

_USER = b"limited"
_RULES = b"on +@all -@dangerous -eval +sort +config|get %R~{t}s* %W~{t}l* ~{t}x* %RW~{t}z1 (+@read ~{t}h*)".split()
_CLAIM_AFTER_MILLISECONDS = re.compile(rb"(?i)x(auto)?claim( \S*){3} [1-9] ")
"""A damaged claim, with a short id in the place of the idle time. Its result depends on each server's clock."""


class GrammarPair(Pair):
    """Two servers whose clocks may differ a little."""

    def begin(self) -> None:
        super().begin()
        for side in self.sides:
            side.observer.pipeline(
                (b"SCRIPT", b"FLUSH"),
                (b"FUNCTION", b"FLUSH"),
                (b"ACL", b"SETUSER", _USER, b"reset", *_RULES),
                *grammar.BEGINNING,
                (b"CONFIG", b"RESETSTAT"),
            )
            self._end_of_stream(side)
        self.count_changes_from_here()

    def assert_same_reply(self, connection: int, request: Request, *, about: tuple[Request, ...] = ()) -> bytes:
        """Send one request to both servers. ``about`` are the requests that it contains."""
        for side in self.sides:
            side.connections[connection].send(request)
        ours, theirs = (side.connections[connection].reply() for side in self.sides)
        self.history.append(f"{connection}: {b' '.join(request)!r} -> {theirs!r:.200}")
        if ours != theirs:
            self.same("replies", *(_comparable((request, *about), raw) for raw in (ours, theirs)))
        return ours

    def may_ask(self, request: Request) -> bool:
        """Return False for SORT of a sorted set. In Redis, the order of a hash table decides between equal weights.

        Under the default, scans with COUNT are left out too: they page small collections.
        See docs/reference/differences.md.
        So is SADD of a text, after which the members of the set have a random order.
        """
        text = b" ".join(request)
        if re.search(rb"(?i)sadd \S* .*[^-\d ]", text) or _CLAIM_AFTER_MILLISECONDS.match(text):
            return False
        if (
            self.compat_mode == REDIS_7_0
            and request[0].lower().endswith(b"scan")
            and b"count" in map(bytes.lower, request)
        ):
            return False
        if request[0].lower() not in (b"sort", b"sort_ro") or len(request) < 2:
            return True
        types = [side.observer.ask(b"TYPE", request[1]) for side in self.sides]  # Both count a hit.
        return b"+zset\r\n" not in types

    def _end_of_stream(self, side: object) -> list[bytes]:
        return [streams.hide_times(command) for command in super()._end_of_stream(side)]  # type: ignore[arg-type]

    def questions_about(self, key: bytes) -> list[Request]:
        """Return the requests that show what a key holds."""
        return [(b"TYPE", key), (b"PEXPIRETIME", key), (b"OBJECT", b"ENCODING", key), (b"DEBUG", b"DIGEST-VALUE", key)]

    def _compare_database(self, index: int) -> None:
        observers = [side.observer for side in self.sides]
        for key in self.same_keys(index):
            for words in self.questions_about(key):
                replies = [normalise.reply(words, observer.ask(*words)) for observer in observers]
                self.same(f"{words!r} in database {index}", *replies)
            asked = (b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"0")
            if observers[0].ask(b"TYPE", key) == b"+stream\r\n":
                self.same(f"{key!r}", *(streams.comparable(asked, observer.ask(*asked)) for observer in observers))


def _comparable(requests: tuple[Request, ...], raw: bytes) -> bytes:
    """Return a reply without times: those of deliveries, and absolute times made from relative ones."""
    raw = normalise.hide_relative_times(raw)
    for request in requests:
        raw = normalise.reply(request, raw)
        raw = streams.comparable(request, raw) if request[0].upper() != b"EXEC" else raw
    return raw


def _script(request: Request, protocol: int, function: bytes) -> Request:
    body = b"redis.setresp(%d) return redis.%b(unpack(ARGV))" % (protocol, function)
    return (b"EVAL", body, b"0", *request)


def run_step(pair: GrammarPair, random: Random, connection: int, how: str) -> None:
    """Send a few random requests: plain, in a script or a transaction, or to ask for their keys or permission."""
    writer = grammar.Writer(random)
    requests = tuple(filter(pair.may_ask, (writer.request() for _ in range(random.randint(1, 3)))))
    if how == "plain":
        for request in requests:
            pair.assert_same_reply(connection, request)
    elif how == "script":
        request = (*requests, (b"PING",))[0]
        pair.assert_same_reply(
            connection, _script(request, random.choice((2, 3)), random.choice((b"call", b"pcall"))), about=(request,)
        )
    elif how == "transaction":
        for request in ((b"MULTI",), *requests):
            pair.assert_same_reply(connection, request)
        pair.assert_same_reply(connection, (b"EXEC",), about=requests)
    elif how == "keys":
        pair.assert_same_reply(
            connection, (b"COMMAND", random.choice((b"GETKEYS", b"GETKEYSANDFLAGS")), *writer.any_request())
        )
    else:
        request = writer.any_request()
        # For PFMERGE with one key, Redis finds no key, but our node does (docs/reference/differences.md).
        if request[0].lower() != b"pfmerge" or len(request) != 2:
            pair.assert_same_reply(connection, (b"ACL", b"DRYRUN", random.choice((_USER, b"default")), *request))
