"""The writes of the workloads. Each function picks a write that suits the present value, and says what it must leave.

The choices favour the commands that a server rewrites for its replicas and for the append-only file.
"""

from __future__ import annotations

import json
from random import Random
from typing import Final, NamedTuple, TypeAlias

from cluster.extensions.documents.value import OPEN_BYTES_MIN
from cluster.simulation.clients.connection import Word
from cluster.simulation.clients.items import About, Expiring, Unknown, Value, hash_value
from cluster.store.persistence.dump_payload import dump

Commands: TypeAlias = list[list[Word]]
_FAR_MS: Final = 1_800_000_000_000
"""An expiry time that no script reaches."""
_DAY_MS: Final = 86_400_000
_SIZE_MAX: Final = 5
"""The usual limit of a collection."""
_MANY: Final = 140
"""So many elements exceed the compact encodings, and two commands of a rewrite."""
_VERY_MANY: Final = 520
"""So many exceed a packed value, a set of integers, and a batch of the snapshot's writer."""
_MANY_SHARE: Final = 0.1


class Turn(NamedTuple):
    """The inputs for one read-then-write operation. ``word`` is a unique value for it to write."""

    key: bytes
    value: Value
    """The value that the client has just read."""
    number: int
    """A number that no earlier write of the item has had."""
    unix_ms: int
    rng: Random
    padding: bytes = b""
    """The end of every third word. With it, large collections are larger too."""

    @property
    def entry(self) -> bytes:
        return b"<%d>" % self.number

    @property
    def word(self) -> bytes:
        return self.entry + self.padding * (self.number % 3 == 0)

    @property
    def twin(self) -> bytes:
        """The second key of the item."""
        return self.key + b"-twin"

    @property
    def ttl_ms(self) -> int:
        """A time to live that no script reaches, and that differs by a day from all others."""
        return self.number * _DAY_MS

    def chance(self, share: float) -> bool:
        return self.rng.random() < share

    def many_words(self) -> list[bytes]:
        return [b"%d-%d" % (self.number, index) for index in range(_VERY_MANY if self.padding else _MANY)]


class Write(NamedTuple):
    """A write, and the value that it leaves. Several commands form a transaction, unless ``passes`` is given."""

    commands: Commands
    value: Value
    passes: tuple[Value, ...] = ()
    """The values on the way, one of which remains if only a part of the commands runs."""
    waiter: tuple[Word, ...] = ()
    """A blocking command that a second connection sends first. If it gets nothing, the last of ``passes`` remains."""
    if_missing: tuple[Value, ...] = ()
    """The value that it leaves instead if the item expires or is evicted after the read."""
    entries: tuple[bytes, ...] = ()
    """The unique words that it appends, the waiter's last. A write without any may remove the earlier ones."""


def _delete(turn: Turn) -> Write:
    return Write([[turn.rng.choice(("DEL", "UNLINK")), turn.key]], None)


# Strings -------------------------------------------------------------------------------------------------------------


def string(turn: Turn) -> Write:
    key, word, text = turn.key, turn.word, turn.value or b""
    if text and turn.chance(0.25):
        return _delete(turn) if turn.chance(0.7) else Write([["GETDEL", key]], None)
    if turn.chance(0.7):
        return log(turn) if turn.chance(0.6) else Write([["SET", key, word]], word)
    writes = [
        Write([["GETSET", key, word]], word),
        Write([["SET", key, word, "GET"]], word),
        Write([["RESTORE", key, 0, dump(word), "REPLACE"]], word),
        Write([["SETRANGE", key, len(text) + 1, word]], text + b"\0" + word),
        Write([["SETBIT", key, 8 * len(text) + 1, 1]], text + b"@"),
        Write([["BITFIELD", key, "SET", "u8", f"#{len(text)}", ord("!")]], text + b"!"),
        Write([["SET", key, word], ["BITOP", "NOT", key, key]], bytes(255 - byte for byte in word)),
    ]
    return turn.rng.choice(writes)


def log(turn: Turn) -> Write:
    return Write([["APPEND", turn.key, turn.word]], (turn.value or b"") + turn.word, entries=(turn.entry,))


def two_writers(turn: Turn) -> Write:
    """Append to one key on two connections at once. Either word can come first, or stay alone after a failure."""
    text, own, other = turn.value or b"", turn.entry, b"<%d+>" % turn.number
    both = Unknown(lambda value: value in (text + own + other, text + other + own))
    passes, rival = (text + own, text + other), ("APPEND", turn.key, other)
    return Write([["APPEND", turn.key, own]], both, passes, rival, entries=(own, other))


def call(turn: Turn) -> Write:
    """Append with the function of steps/sharing.py. The library may be gone, so other writes come too."""
    if turn.chance(0.3):
        return string(turn)
    return log(turn)._replace(commands=[["FCALL", "function0", 1, turn.key, turn.word]])


def large(turn: Turn) -> Write:
    value = turn.word + turn.rng.randbytes(turn.rng.choice((100, 20_000, 70_000)))
    return Write([["SET", turn.key, value]], value)


def pipeline(turn: Turn) -> Write:
    values = [turn.word + b"%d" % index * 200 for index in range(turn.rng.choice((3, 30)))]
    return Write([["SET", turn.key, value] for value in values], values[-1], tuple(values[:-1]))


def watch(turn: Turn) -> Write:
    """Change a watched key, so that the transaction must fail."""
    failing: Commands = [["MULTI"], ["SET", turn.key, b"wrong" + turn.word], ["EXEC"]]
    commands: Commands = [["WATCH", turn.key], ["SET", turn.key, turn.word], *failing]
    return Write(commands, turn.word, (b"wrong" + turn.word,))


def counter(turn: Turn) -> Write:
    count = int(turn.value.value if type(turn.value) is Expiring else turn.value or 0) + 1
    if turn.chance(0.2):
        return Write([["INCR", turn.key], ["PERSIST", turn.key]], b"%d" % count, if_missing=(b"1",))
    end_ms = turn.unix_ms + turn.rng.choice((20, 20, 600, 2000, 600_000))
    increment: list[Word] = ["INCR", turn.key] if turn.chance(0.7) else ["INCRBYFLOAT", turn.key, 1]
    commands: Commands = [increment, ["PEXPIREAT", turn.key, end_ms]]
    return Write(commands, Expiring(b"%d" % count, end_ms), if_missing=(Expiring(b"1", end_ms),))


def session(turn: Turn) -> Write:
    """Set a key for a long time, change it without its time, or extend the time. A time is absolute or relative."""
    key, word, ttl_ms = turn.key, turn.word, turn.ttl_ms
    end_ms, about_ms = _FAR_MS + turn.number, About(turn.unix_ms + ttl_ms)
    if type(turn.value) is not Expiring or turn.chance(0.3):
        writes = [
            Write([["SET", key, word, "PXAT", end_ms]], Expiring(word, end_ms)),
            Write([["SET", key, word, "EX", ttl_ms // 1000]], Expiring(word, about_ms)),
            Write([["PSETEX", key, ttl_ms, word]], Expiring(word, about_ms)),
            Write([["RESTORE", key, ttl_ms, dump(word), "REPLACE"]], Expiring(word, about_ms)),
        ]
    else:
        writes = [
            Write([["SET", key, word, "XX", "KEEPTTL"]], turn.value._replace(value=word)),
            Write([["GETEX", key, "PXAT", end_ms]], turn.value._replace(unix_ms=end_ms)),
            Write([["GETEX", key, "PX", ttl_ms]], turn.value._replace(unix_ms=about_ms)),
            Write([["EXPIRE", key, ttl_ms // 1000]], turn.value._replace(unix_ms=about_ms)),
            Write([["PEXPIREAT", key, 1]], None),
        ]
    return turn.rng.choice(writes)


def travel(turn: Turn) -> Write:
    """Move a key through two other databases, and back."""
    away: Commands = [["SET", turn.key, turn.word], ["MOVE", turn.key, 5], ["SWAPDB", 5, 6]]
    return Write([*away, ["SELECT", 6], ["MOVE", turn.key, 0], ["SELECT", 0]], turn.word)


# Two keys ------------------------------------------------------------------------------------------------------------

_SET_BOTH: Final = "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('SET', KEYS[2], ARGV[1])"


def pair(turn: Turn) -> Write:
    key, twin, word = turn.key, turn.twin, turn.word
    writes = [
        Write([["SET", key, word], ["SET", twin, word]], (word, word)),
        Write([["EVAL", _SET_BOTH, 2, key, twin, word]], (word, word)),
        Write([["MSET", key, word, twin, word]], (word, word)),
        Write([["SET", key, word], ["RENAME", key, twin]], (None, word)),
        Write([["SET", key, word], ["COPY", key, twin, "REPLACE"]], (word, word)),
        Write([["DEL", key, twin]], None),
    ]
    return turn.rng.choice(writes)


def job(turn: Turn) -> Write:
    """Push a job for which a worker waits."""
    key, twin, word = turn.key, turn.twin, turn.word
    jobs, done = turn.value or (None, None)
    if jobs or len(done or ()) >= _SIZE_MAX:
        return Write([["DEL", key, twin]], None)
    push: Commands = [["RPUSH", key, word]]
    left = (((word,), done),)
    writes = [
        Write(push, (None, (*(done or ()), word)), left, ("BLMOVE", key, twin, "LEFT", "RIGHT", "0.05")),
        Write(push, (None, (word, *(done or ()))), left, ("BRPOPLPUSH", key, twin, "0.05")),
        Write(push, turn.value, left, ("BLPOP", key, "0.05")),
        Write(push, turn.value, left, ("BLMPOP", "0.05", 1, key, "RIGHT", "COUNT", 2)),
    ]
    return turn.rng.choices(writes, (2, 2, 1, 1))[0]


# Collections ---------------------------------------------------------------------------------------------------------


def queue(turn: Turn) -> Write:
    key, word = turn.key, turn.word
    jobs: tuple[bytes, ...] = turn.value or ()
    if len(jobs) <= turn.rng.randrange(_SIZE_MAX):
        words = turn.many_words() if turn.chance(_MANY_SHARE) else [word]
        return Write([["RPUSH", key, *words]], (*jobs, *words))
    writes = [
        Write([["LPOP", key]], jobs[1:] or None),
        Write([["BLPOP", key, "0.05"]], jobs[1:] or None),
        Write([["LMPOP", 1, key, "RIGHT", "COUNT", 2]], jobs[:-2] or None),
        Write([["LTRIM", key, 1, 2]], jobs[1:3] or None),
        Write([["LSET", key, -1, word]], (*jobs[:-1], word)),
        Write([["LINSERT", key, "AFTER", jobs[0], word]], (jobs[0], word, *jobs[1:])),
        Write([["SORT", key, "ALPHA", "LIMIT", 1, 3, "STORE", key]], tuple(sorted(jobs)[1:4]) or None),
    ]
    return turn.rng.choice(writes)


def members(turn: Turn) -> Write:
    key, present = turn.key, turn.value or frozenset()
    if len(present) <= turn.rng.randrange(_SIZE_MAX):
        new = turn.many_words() if turn.chance(_MANY_SHARE) else [turn.rng.choice((turn.word, b"%d" % turn.number))]
        commands: Commands = [["SADD", key, *new], ["SUNIONSTORE", key, key]]
        return Write(commands if turn.chance(0.2) else commands[:1], present.union(new))

    def after_pop(count: int) -> Value:
        size = len(present) - count
        return Unknown(lambda rest: type(rest) is frozenset and rest < present and len(rest) == size) if size else None

    count = turn.rng.randint(1, len(present))
    writes = [
        Write([["SREM", key, min(present)]], present - {min(present)} or None),
        Write([["SPOP", key]], after_pop(1)),
        Write([["SPOP", key, count]], after_pop(count)),
    ]
    return turn.rng.choice(writes)


def ranks(turn: Turn) -> Write:
    key, word, number = turn.key, turn.word, turn.number
    present = sorted(turn.value or (), key=lambda each: each[::-1])
    if not present and turn.chance(0.3):
        return Write([["ZADD", key, number, word]], None, (frozenset([(word, number)]),), ("BZPOPMIN", key, "0.05"))
    if len(present) <= turn.rng.randrange(_SIZE_MAX):
        new = [(name, number) for name in (turn.many_words() if turn.chance(_MANY_SHARE) else [word])]
        return Write([["ZADD", key, *(part for each in new for part in each[::-1])]], frozenset(present + new))
    (first, score), *others = present
    writes = [
        Write([["ZPOPMIN", key]], others),
        Write([["BZMPOP", "0.05", 1, key, "MAX", "COUNT", 2]], present[:-2]),
        Write([["ZINCRBY", key, number, first]], [(first, score + number), *others]),
        Write([["ZRANGESTORE", key, key, 1, 3]], others[:3]),
        Write([["ZUNIONSTORE", key, 1, key, "WEIGHTS", 2]], [(name, 2 * old) for name, old in present]),
    ]
    write = turn.rng.choice(writes)
    return write._replace(value=frozenset(write.value) or None)


def fields(turn: Turn) -> Write:
    """Change one of two numeric fields, or give it a late expiry time. A hash can also get many other fields."""
    if type(turn.value) is Expiring or (turn.value is None and turn.chance(0.3)):
        return _lease(turn)
    key, name, text = turn.key, turn.rng.choice((b"a", b"b")), b"%d" % turn.number
    rows = {row[0]: row for row in turn.value or ()}
    name = name if rows else b"a"  # An expired lease can still be in memory. The first write replaces it.
    if len(rows) > _SIZE_MAX and turn.chance(0.3):
        return _delete(turn)
    if 0 < len(rows) <= _SIZE_MAX and turn.chance(_MANY_SHARE):
        new = [(other, text, -1) for other in turn.many_words()]
        return Write([["HSET", key, *(part for row in new for part in row[:2])]], hash_value([*rows.values(), *new]))
    _, old_text, old_ms = rows.pop(name, (name, b"0", -1))
    plain: list[Word] = ["HSET", key, name, text]
    end_ms, about_ms = _FAR_MS + turn.number, About(turn.unix_ms + turn.ttl_ms)
    writes = [
        Write([["HDEL", key, name]], []),
        Write([["HGETDEL", key, "FIELDS", 1, name]], []),
        Write([plain], [(name, text, -1)]),
        Write([["HINCRBYFLOAT", key, name, text]], [(name, b"%d" % (int(old_text) + turn.number), old_ms)]),
        Write([plain, ["HPEXPIREAT", key, end_ms, "FIELDS", 1, name]], [(name, text, end_ms)]),
        Write([plain, ["HPEXPIRE", key, turn.ttl_ms, "FIELDS", 1, name]], [(name, text, about_ms)]),
        Write([["HSETEX", key, "PX", turn.ttl_ms, "FIELDS", 1, name, text]], [(name, text, about_ms)]),
    ]
    write = turn.rng.choice(writes)
    return write._replace(value=hash_value([*rows.values(), *write.value]))


def _lease(turn: Turn) -> Write:
    """Set the only field of a hash, so that it expires soon, or never."""
    name, text = b"a" if turn.value is None else turn.value.value[0][0], b"%d" % turn.number
    end_ms = turn.rng.choice((-1, -1, turn.unix_ms + 20, turn.unix_ms + 600))
    expiry: list[Word] = ["PXAT", end_ms] if end_ms > 0 else []
    value = hash_value([(name, text, end_ms)])
    return Write([["HSETEX", turn.key, *expiry, "FIELDS", 1, name, text]], value, if_missing=(value,))


def group(turn: Turn) -> Write:
    """Add an entry to a stream, and deliver it to a consumer. Earlier entries are acknowledged, claimed or deleted."""
    key, (entries, pending) = turn.key, turn.value or ((), ())
    pending_ids = [row[0] for row in pending]
    if len(entries) >= _SIZE_MAX or (entries and entries[-1][0] not in pending_ids):  # No consumer has waited for it.
        return _delete(turn)
    new_id = Unknown(lambda _id: True)
    added, delivered = (new_id, turn.word), (new_id, b"me", 1)
    add: list[Word] = ["XADD", key, "*", "word", turn.word]
    if entries and turn.chance(0.2):
        waiter = ("XREADGROUP", "GROUP", "group", "me", "BLOCK", 50, "STREAMS", key, ">")
        return Write([add], ((*entries, added), (*pending, delivered)), (((*entries, added), pending),), waiter)
    commands: Commands = [] if entries else [["XGROUP", "CREATE", key, "group", 0, "MKSTREAM"]]
    commands += [add, ["XREADGROUP", "GROUP", "group", "me", "STREAMS", key, ">"]]
    if pending and turn.chance(0.5):
        commands, pending = [*commands, ["XACK", key, "group", pending_ids[0]]], pending[1:]
    elif pending and turn.chance(0.5):
        claim: list[Word] = [key, "group", "other", 0, pending_ids[0]]
        commands.append(["XCLAIM", *claim] if turn.number % 2 else ["XAUTOCLAIM", *claim, "COUNT", 1])
        pending = ((pending_ids[0], b"other", pending[0][2] + 1), *pending[1:])
    if entries and entries[0][0] not in pending_ids and turn.chance(0.5):
        commands.append(["XDEL", key, entries[0][0]] if turn.number % 2 else ["XTRIM", key, "MAXLEN", len(entries)])
        entries = entries[1:]
    return Write(commands, ((*entries, added), (*pending, delivered)))


def vectors(turn: Turn) -> Write:
    names = turn.value or frozenset()
    if len(names) > turn.rng.randrange(_SIZE_MAX):
        return Write([["VREM", turn.key, min(names)]], names - {min(names)} or None)
    return Write([["VADD", turn.key, "VALUES", 2, 1, turn.number, turn.word]], names | {turn.word})


def document(turn: Turn) -> Write:
    """Change a document. Some are so large that the server keeps them open, and some cross that limit."""

    def text(numbers: list[int], count: int) -> bytes:
        return json.dumps({"log": numbers, "count": count, "notes": notes}, separators=(",", ":")).encode()

    key, number = turn.key, turn.number
    if turn.value is None:
        notes = "x" * turn.rng.choice(
            (0, 0, OPEN_BYTES_MIN - len('{"log":[1,2],"count":0,"notes":""}'), OPEN_BYTES_MIN)
        )
        return Write([["JSON.SET", key, "$", text([number], 0)]], text([number], 0))
    numbers, count, notes = json.loads(turn.value).values()
    if len(numbers) >= _SIZE_MAX or turn.chance(0.1):
        return Write([["JSON.DEL", key]], None)
    writes = [
        Write([["JSON.ARRAPPEND", key, "$.log", number]], text([*numbers, number], count)),
        Write([["JSON.ARRINSERT", key, ".log", 0, number]], text([number, *numbers], count)),
        Write([["JSON.NUMINCRBY", key, "$..count", number]], text(numbers, count + number)),
        Write([["JSON.MERGE", key, "$", f'{{"count":{-number}}}']], text(numbers, -number)),
        Write([["JSON.MSET", key, "$.count", number, key, "$.log", f"[{number}]"]], text([number], number)),
        Write([["JSON.CLEAR", key, "$.count"]], text(numbers, 0)),
        Write([["JSON.ARRPOP", key, "$.log"]], text(numbers[:-1], count)),
        Write([["JSON.DEL", key, "$.log[0]"]], text(numbers[1:], count)),
    ]
    return turn.rng.choice(writes)
