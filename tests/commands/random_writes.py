"""Random write commands with ordinary, extreme and mistaken arguments.

A request is generated from the arguments in the command's metadata, or by changing a valid example. The second way
also covers JSON, search and vector sets, whose metadata has no arguments.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from random import Random
from typing import Any, Final

from cluster.base.compat.table import COMPAT_MODES
from cluster.store.persistence.dump_payload import checksum
from cluster.store.sessions.documentation import docs_of
from cluster.store.sessions.registry import Command, CommandTable
from tests.write_failures.cases import DATA, WRITES
from tests.write_failures.nodes import requests_of

Request = list[bytes]
Argument = dict[str, Any]

NOT_DRAWN: Final = (b"migrate", b"cluster|")
"""They need another server or cluster mode, and propagate only deletions."""
PREPARATION: Final = "\n".join(DATA.values())

_KEYS: Final = {
    "string": b"str num hll", "bitmap": b"str num", "hash": b"hash fields oldfields item1", "list": b"list",
    "set": b"set set2", "sorted-set": b"zset zset2", "geo": b"geo", "hyperloglog": b"hll", "stream": b"stream",
    "generic": b"set list zset fields stream old", "module": b"doc opendoc vectors old",
}  # fmt: skip
_ALL_KEYS: Final = sorted(set(b" ".join(_KEYS.values()).split()))
_LIMITS: Final = [2**bits + step for bits in (31, 32, 46, 48, 53, 63, 64) for step in (-2, -1, 0)]
_INTEGERS: Final = [b"%d" % (sign * number) for number in _LIMITS for sign in (1, -1)] + [b"%d" % (2**63 - 1)] * 40
_DOUBLES: Final = b"inf -inf nan -0 1e308 -1e308 5e-324 1e4932 0.1 1e17 0x10 3.0".split()
_LAST: Final = 2**64 - 1
_IDS: Final = [b"%d-%d" % pair for pair in ((0, 0), (0, 1), (1, _LAST), (_LAST, 0), (_LAST, _LAST - 1), (_LAST, _LAST))]
_MISTAKES: Final = [b"", b" 1", b"\xff\0", b"a\r\nb", b"x" * 70, *b"+1 01 * $ - + ~ (1 #1".split()]
_JSON: Final = b'$ . $..* $.* $.a[*] $.a[-1] $.a[0:9] $..x .o $.o.z $.a[?(@>1)] null [] {} "s" {"x":null} 1.5'.split()
_EXTREMES: Final = [*_INTEGERS, *_DOUBLES, *_IDS, *_MISTAKES]
_LIBRARY: Final = b"#!lua name=%b\nredis.register_function('%b', function(k) return redis.call('incr', k[1]) end)"
_ORDINARY: Final = {
    "integer": b"0 1 1 2 3 -1 -2 10 100",
    "double": b"0 1 2 -1 0.5 13.1 52.1 100",
    "string": b"a a b b c x 1 2 num fields oldfields",
    "pattern": b"* * # nosort *->a",
    "id": b"1-1 1-1 2-1 2-1 3-1 4-1 5 0 $",
    "group": b"g g g g g g g g h hashslot:producers",
    "consumer": b"c c d hashslot:released",
    "threshold": b"0 1 2 3-1 9",
    "min-idle-time": b"0 0 0 5",
    "encoding": b"u8 i8 u1 i64 u63",
    "operation": b"AND OR XOR NOT",
    "subcommand": b"TODENSE GETREG DECODE ENCODING",
    "min": b"0 1 (1 -inf - [a",
    "max": b"2 9 (3 +inf + [b",
    "function": b"f g",
    "library-name": b"lib other",
}
_SPECIAL_IDS: Final = {b"xadd": b"* * * 4-*", b"xreadgroup": b">"}
_USES: Final = {
    "stream": "XADD stream * f 1; XREADGROUP GROUP g c STREAMS stream >; XAUTOCLAIM stream g d 0 0",
    "str": "APPEND str x",
    "num": "INCR num",
    "fields": "HINCRBY fields a 1",
    "list": "RPUSH list a",
    "set": "SADD set a",
    "zset": "ZINCRBY zset 1 a",
    "hll": "PFADD hll x y z",
    "doc": "JSON.NUMINCRBY doc $.n 1",
}
"""Ordinary work with a key, which shows the consequences of an earlier extreme argument."""
_SAME_AS: Final = {
    **dict.fromkeys(("last-id", "lastid", "max-deleted-id", "max_deleted_entry_id"), "id"),
    "groupname": "group",
    "consumername": "consumer",
    "lowerbound": "integer",
    "upperbound": "integer",
}
_COUNTS: Final = ("numkeys", "numfields", "numids")


def _syntaxes(row: Command) -> list[Argument]:
    """Return the documentation of a command in each mode, since a mode may accept the options of another."""
    docs = [row.declaration.docs or docs_of(mode).get(row.name.decode(), {}) for mode in COMPAT_MODES]
    return [doc for doc in docs if doc.get("arguments")]


def _examples() -> dict[bytes, list[Request]]:
    found = defaultdict(list)
    for script in [*(case.script for case in WRITES.values()), *DATA.values(), "FT._PURGE index"]:
        for request in requests_of(script.split("\n")[0]):
            for name in (request[0], b"|".join(request[:2])):
                found[name.lower()].append(list(request))
    return dict(found)


_EXAMPLES: Final = _examples()


class RandomWrites:
    """A generator of requests for one server. ``ask`` sends a request to it, and returns the decoded reply."""

    def __init__(self, random: Random, table: CommandTable, now_ms: int, ask: Callable[..., Any]) -> None:
        self._random, self._now_ms, self._ask = random, now_ms, ask
        self.rows = [row for row in table.all_rows() if row.is_may_replicate and not row.name.startswith(NOT_DRAWN)]
        self._syntaxes = {row: _syntaxes(row) for row in self.rows}
        # Most requests concern one type, so that they build on each other. Streams have by far the most state.
        initial = random.choice([b"x"] * 5 + [b"j", b"ft", b"h", b"v"] + [random.choice(self.rows).name[:1]] * 4)
        self._favourites = [row for row in self.rows if row.name.startswith(initial)] or self.rows
        self._prefers_streams = initial == b"x"
        self._name = b""
        self._group = ""
        self._count = 0

    def ordinary_work(self) -> str:
        """Return a script that uses a key, or that creates it anew, since random writes soon make it useless."""
        key = "stream" if self._prefers_streams else self._random.choice(list(_USES))
        return _USES[key] if self._random.random() < 0.7 else f"DEL {key}; {DATA[key]}"

    def request(self, row: Command | None = None) -> Request:
        random = self._random
        row = row or random.choice(self._favourites if random.random() < 0.8 else self.rows)
        syntaxes, examples = self._syntaxes[row], _EXAMPLES.get(row.name)
        self._name = row.name
        name = row.name.upper().split(b"|")
        if syntaxes and (not examples or random.random() < 0.7):
            syntax = random.choice(syntaxes)
            self._group, self._count = syntax.get("group", ""), 0
            words, changes = name + self._sequence(syntax["arguments"]), random.choice((0, 0, 0, 0, 0, 1))
        else:
            words, changes = list(random.choice(examples)), random.choice((0, 1, 1, 2))
        for _ in range(changes):
            self._change(words, len(name))
        return words

    def _change(self, words: Request, first: int) -> None:
        random = self._random
        place = random.randint(first, max(first, len(words) - 1))
        match random.randrange(8):
            case 0:
                del words[place : place + 1]
            case 1:
                words += words[place : place + random.randint(1, 3)]
            case 2:
                words[first : first + 1] = [random.choice(_ALL_KEYS)]
            case 3 | 4 if words[0].startswith(b"JSON"):
                words[place : place + 1] = [random.choice(_JSON)]
            case _:
                words[place : place + 1] = [random.choice(_EXTREMES)]

    def _sequence(self, arguments: list[Argument]) -> Request:
        return [word for argument in arguments for word in self._argument(argument)]

    def _argument(self, argument: Argument) -> Request:
        random, flags = self._random, argument.get("flags", ())
        if "optional" in flags and random.random() < 0.5:
            return []
        times = 1
        if "multiple" in flags:
            times = self._count = self._count or random.choice((1, 1, 1, 2, 3))
        token = [argument["token"].encode()] if "token" in argument else []
        if "multiple_token" in flags:
            return [word for _ in range(times) for word in token + self._value(argument)]
        return token + [word for _ in range(times) for word in self._value(argument)]

    def _value(self, argument: Argument) -> Request:
        match argument["type"]:
            case "pure-token":
                return []
            case "oneof":
                return self._argument(self._random.choice(argument["arguments"]))
            case "block":
                return self._sequence(argument["arguments"])
        return [self._word(argument["name"], argument["type"])]

    def _word(self, name: str, kind: str) -> bytes:
        random = self._random
        name = "id" if (self._group, name) == ("stream", "start") else _SAME_AS.get(name, name)
        if name in _COUNTS:
            self._count = random.choice((1, 1, 2, 3))
            return b"%d" % self._count
        if kind == "key":
            own = _KEYS.get(self._group, b"").split()
            return random.choice([*own * 6, b"new"] if own and random.random() < 0.93 else [*_ALL_KEYS, b"new"])
        if name == "serialized-value":
            return self._payload()
        if name == "function-code":
            return _LIBRARY % (random.choice((b"lib", b"other")), random.choice((b"f", b"g")))
        if name == "script":
            return b"redis.call('set', KEYS[1], math.random()) return redis.call('spop', 'set')"
        if name == "id" and self._name in _SPECIAL_IDS and random.random() < 0.6:
            return random.choice(_SPECIAL_IDS[self._name].split())
        if random.random() < (0.3 if kind != "string" else 0.08):
            return random.choice(_IDS if name == "id" else _DOUBLES if kind == "double" else _INTEGERS)
        if name.startswith("unix-time") or kind == "unix-time":
            at_ms = self._now_ms + random.choice((-5000, 0, 5, 5000, 10**9))
            return b"%d" % (at_ms if "milli" in name or name == "pxat" else at_ms // 1000)
        return random.choice((_ORDINARY.get(name) or _ORDINARY[kind]).split())

    def _payload(self) -> bytes:
        """Return the payload of a key or of the functions. Some have a changed byte, and still a valid checksum."""
        random = self._random
        source = ("FUNCTION", "DUMP") if self._group == "scripting" else ("DUMP", random.choice(_ALL_KEYS))
        payload = self._ask(*source)
        if not isinstance(payload, bytes) or len(payload) <= 10:
            return b"x"
        body = bytearray(payload[:-8])
        if random.random() < 0.3:
            body[random.randrange(len(body) - 2)] = random.choice((0, 1, 2, 63, 127, 255))
        return bytes(body) + checksum(body).to_bytes(8, "little")
