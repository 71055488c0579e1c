"""The table of workloads: what clients read and write. Each row also says what its writes must leave."""

from __future__ import annotations

import json
from collections.abc import Callable
from random import Random
from typing import Final, NamedTuple, TypeAlias

from cluster.simulation.swarm.clients.connection import Reply, Word
from cluster.simulation.swarm.clients.items import Expiring, Value, together

Commands: TypeAlias = list[list[Word]]
_FAR_MS: Final = 1_800_000_000_000
"""An expiry time that no story reaches."""
_SIZE_MAX: Final = 5


class Turn(NamedTuple):
    """The facts from which a workload makes its next write."""

    key: bytes
    value: Value
    """The value that the client has just read."""
    number: int
    """A number that no earlier write of the item has had."""
    unix_ms: int
    rng: Random

    @property
    def word(self) -> bytes:
        return b"<%d>" % self.number

    @property
    def twin(self) -> bytes:
        """The second key of the item."""
        return self.key + b"-twin"


class Write(NamedTuple):
    """A write, and the value that it leaves. Several commands form a transaction, unless ``passes`` is given."""

    commands: Commands
    value: Value
    passes: tuple[Value, ...] = ()
    """The values on the way, one of which remains if only a part of the commands runs."""
    waiter: tuple[Word, ...] = ()
    """A blocking command that a second connection sends first. If it gets nothing, the last of ``passes`` remains."""
    on_nothing: tuple[Value, ...] = ()
    """The value that it leaves instead if the item expires or is evicted after the read."""


class Workload(NamedTuple):
    """A row of the table."""

    text: str
    write: Callable[[Turn], Write]
    read: Callable[[bytes], Commands] = lambda key: [["GET", key]]
    value_of: Callable[[list[Reply]], Value] = lambda replies: replies[0]
    suffixes: tuple[bytes, ...] = (b"",)
    """The ends of the names of an item's keys."""
    confirmation: tuple[Word, ...] = ()
    """The command that follows each write."""
    asks_for_durability: bool = False
    bytes_per_ms: int = 0
    """The speed at which the client reads; 0: no limit."""
    database: int = 0
    needs: str = ""
    """The set-ups in which a seed draws the row; see ../draw.py."""
    weight: int = 1


def _delete(turn: Turn) -> Write:
    return Write([[turn.rng.choice(("DEL", "UNLINK")), turn.key]], None)


# Strings -------------------------------------------------------------------------------------------------------------


def _string(turn: Turn) -> Write:
    if turn.value is not None and turn.rng.random() < 0.25:
        return _delete(turn) if turn.rng.random() < 0.7 else Write([["GETDEL", turn.key]], None)
    if turn.rng.random() < 0.6:
        return Write([["APPEND", turn.key, turn.word]], (turn.value or b"") + turn.word)
    return Write([["SET", turn.key, turn.word]], turn.word)


def _log(turn: Turn) -> Write:
    return Write([["APPEND", turn.key, turn.word]], (turn.value or b"") + turn.word)


def _large(turn: Turn) -> Write:
    value = turn.word + turn.rng.randbytes(turn.rng.choice((100, 100, 20_000, 70_000)))
    return Write([["SET", turn.key, value]], value)


def _pipeline(turn: Turn) -> Write:
    values = [turn.word + b"%d" % place * 200 for place in range(turn.rng.choice((3, 30)))]
    return Write([["SET", turn.key, value] for value in values], values[-1], tuple(values[:-1]))


def _watch(turn: Turn) -> Write:
    """Change a watched key, so that the transaction must fail."""
    failing: Commands = [["MULTI"], ["SET", turn.key, b"wrong" + turn.word], ["EXEC"]]
    commands: Commands = [["WATCH", turn.key], ["SET", turn.key, turn.word], *failing]
    return Write(commands, turn.word, (b"wrong" + turn.word,))


def _counter(turn: Turn) -> Write:
    count = int(turn.value.value if type(turn.value) is Expiring else turn.value or 0) + 1
    if turn.rng.random() < 0.2:
        return Write([["INCR", turn.key], ["PERSIST", turn.key]], b"%d" % count, on_nothing=(b"1",))
    end_ms = turn.unix_ms + turn.rng.choice((20, 20, 600, 2000, 600_000))
    increment: list[Word] = ["INCR", turn.key] if turn.rng.random() < 0.7 else ["INCRBYFLOAT", turn.key, 1]
    commands: Commands = [increment, ["PEXPIREAT", turn.key, end_ms]]
    return Write(commands, Expiring(b"%d" % count, end_ms), on_nothing=(Expiring(b"1", end_ms),))


def _session(turn: Turn) -> Write:
    """Set a key for a long time, change it without its time, or extend the time."""
    end_ms, choice = _FAR_MS + turn.number, turn.rng.randrange(4) if type(turn.value) is Expiring else 0
    if choice == 0:
        return Write([["SET", turn.key, turn.word, "PXAT", end_ms]], Expiring(turn.word, end_ms))
    if choice == 1:
        return Write([["SET", turn.key, turn.word, "XX", "KEEPTTL"]], turn.value._replace(value=turn.word))
    if choice == 2:
        return Write([["GETEX", turn.key, "PXAT", end_ms]], turn.value._replace(unix_ms=end_ms))
    return Write([["PEXPIREAT", turn.key, 1]], None)


def _with_expiry(replies: list[Reply]) -> Value:
    return replies[0] if replies[1] < 0 else Expiring(*replies)


# Two keys ------------------------------------------------------------------------------------------------------------

_SET_BOTH: Final = "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('SET', KEYS[2], ARGV[1])"


def _pair(turn: Turn) -> Write:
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


def _job(turn: Turn) -> Write:
    """Push a job for which a worker waits."""
    jobs, done = turn.value or (None, None)
    if jobs or len(done or ()) >= _SIZE_MAX:
        return Write([["DEL", turn.key, turn.twin]], None)
    waiter = ("BLMOVE", turn.key, turn.twin, "LEFT", "RIGHT", "0.05")
    taken, left = (None, (*(done or ()), turn.word)), ((turn.word,), done)
    return Write([["RPUSH", turn.key, turn.word]], taken, (left,), waiter)


# Collections ---------------------------------------------------------------------------------------------------------


def _queue(turn: Turn) -> Write:
    jobs = turn.value or ()
    if len(jobs) > turn.rng.randrange(3):
        return Write([["LPOP", turn.key] if turn.rng.random() < 0.5 else ["BLPOP", turn.key, "0.05"]], jobs[1:] or None)
    return Write([["RPUSH", turn.key, turn.word]], (*jobs, turn.word))


def _set(turn: Turn) -> Write:
    members = turn.value or frozenset()
    if len(members) >= _SIZE_MAX:
        return Write([["SPOP", turn.key, _SIZE_MAX]], None)
    if members and turn.rng.random() < 0.3:
        return Write([["SREM", turn.key, min(members)]], members - {min(members)} or None)
    member = turn.rng.choice((turn.word, b"%d" % turn.number))
    return Write([["SADD", turn.key, member]], members | {member})


def _ranks(turn: Turn) -> Write:
    members = turn.value or frozenset()
    if len(members) > turn.rng.randrange(_SIZE_MAX):
        return Write([["ZPOPMIN", turn.key]], members - {min(members, key=lambda pair: pair[1])} or None)
    return Write([["ZADD", turn.key, turn.number, turn.word]], members | {(turn.word, turn.number)})


def _hash(turn: Turn) -> Write:
    """Change one of two fields. The field ``b`` gets an expiry time."""
    name, end_ms = turn.rng.choice((b"a", b"b")), _FAR_MS + turn.number
    others = frozenset(field for field in turn.value or () if field[0] != name)
    if turn.rng.random() < 0.3:
        return Write([["HDEL", turn.key, name]], others or None)
    commands: Commands = [["HSET", turn.key, name, turn.word], ["HPEXPIREAT", turn.key, end_ms, "FIELDS", 1, name]]
    if name == b"a":
        return Write(commands[:1], others | {(name, turn.word, -1)})
    return Write(commands, others | {(name, turn.word, end_ms)})


def _hash_of(replies: list[Reply]) -> Value:
    return frozenset(field for field in zip((b"a", b"b"), *replies, strict=False) if field[1]) or None


def _group(turn: Turn) -> Write:
    """Add an entry to a stream, and deliver it to a consumer."""
    key, (entries, pending) = turn.key, turn.value or ((), ())
    if len(entries) >= _SIZE_MAX:
        return _delete(turn)
    commands: Commands = [] if entries else [["XGROUP", "CREATE", key, "group", 0, "MKSTREAM"]]
    commands += [["XADD", key, turn.number, "n", 1], ["XREADGROUP", "GROUP", "group", "me", "STREAMS", key, ">"]]
    if pending and turn.rng.random() < 0.5:
        commands, pending = [*commands, ["XACK", key, "group", pending[0]]], pending[1:]
    if entries and entries[0] not in pending and turn.rng.random() < 0.5:
        removal: list[Word] = ["XDEL", key, entries[0]] if turn.number % 2 else ["XTRIM", key, "MAXLEN", len(entries)]
        commands, entries = [*commands, removal], entries[1:]
    return Write(commands, ((*entries, turn.number), (*pending, turn.number)))


def _group_of(replies: list[Reply]) -> Value:
    if not replies[0]:
        return None
    return tuple(tuple(int(row[0].split(b"-")[0]) for row in reply) for reply in replies if isinstance(reply, list))


def _vectors(turn: Turn) -> Write:
    names = turn.value or frozenset()
    if len(names) > turn.rng.randrange(_SIZE_MAX):
        return Write([["VREM", turn.key, min(names)]], names - {min(names)} or None)
    return Write([["VADD", turn.key, "VALUES", 2, 1, turn.number, turn.word]], names | {turn.word})


def _document(turn: Turn) -> Write:
    def text(log: list[int], count: int) -> bytes:
        return json.dumps({"log": log, "count": count}, separators=(",", ":")).encode()

    if turn.value is None:
        return Write([["JSON.SET", turn.key, "$", text([turn.number], 0)]], text([turn.number], 0))
    log, count = json.loads(turn.value).values()
    if len(log) >= _SIZE_MAX:
        return Write([["JSON.DEL", turn.key]], None)
    writes = [
        Write([["JSON.ARRAPPEND", turn.key, "$.log", turn.number]], text([*log, turn.number], count)),
        Write([["JSON.NUMINCRBY", turn.key, "$.count", turn.number]], text(log, count + turn.number)),
        Write([["JSON.MERGE", turn.key, "$", f'{{"count":{-turn.number}}}']], text(log, -turn.number)),
        Write([["JSON.DEL", turn.key, "$.log[0]"]], text(log[1:], count)),
    ]
    return turn.rng.choice(writes)


def _lists(*suffixes: bytes) -> Callable[[bytes], Commands]:
    return lambda key: [["LRANGE", key + suffix, 0, -1] for suffix in suffixes]


def _lists_of(replies: list[Reply]) -> Value:
    return together([tuple(reply) or None for reply in replies])


def _with_time(key: bytes) -> Commands:
    return [["GET", key], ["PEXPIRETIME", key]]


_TWO: Final = (b"", b"-twin")

WORKLOADS: Final = {
    "strings": Workload("Clients set, extend and delete strings.", _string),
    "log": Workload("Clients extend strings, and never delete them.", _log),
    "large-values": Workload("Clients write values of up to 70 kB.", _large),
    "slow-readers": Workload("Clients read such values slowly.", _large, bytes_per_ms=2000),
    "pipelines": Workload("Clients send up to 30 writes at once.", _pipeline),
    "watch": Workload("Clients change a key that they watch.", _watch),
    "counters": Workload("Clients increment counters that expire.", _counter, _with_time, _with_expiry, weight=2),
    "sessions": Workload("Clients set and extend late expiry times.", _session, _with_time, _with_expiry),
    "pairs": Workload(
        "Clients change two keys at once: in transactions and scripts, with RENAME and COPY.",
        _pair,
        lambda key: [["MGET", key, key + b"-twin"]],
        lambda replies: together(replies[0]),
        _TWO,
    ),
    "workers": Workload("Workers wait for jobs with BLMOVE.", _job, _lists(*_TWO), _lists_of, _TWO),
    "queue": Workload("Clients fill a list, and work it off.", _queue, _lists(b""), _lists_of),
    "sets": Workload(
        "Clients fill and empty sets.",
        _set,
        lambda key: [["SMEMBERS", key]],
        lambda replies: frozenset(replies[0]) or None,
    ),
    "ranks": Workload(
        "Clients fill and empty sorted sets.",
        _ranks,
        lambda key: [["ZRANGE", key, 0, -1, "WITHSCORES"]],
        lambda replies: frozenset(zip(replies[0][::2], map(int, replies[0][1::2]), strict=True)) or None,
    ),
    "hashes": Workload(
        "Clients change hashes with fields that expire.",
        _hash,
        lambda key: [["HMGET", key, "a", "b"], ["HPEXPIRETIME", key, "FIELDS", 2, "a", "b"]],
        _hash_of,
    ),
    "groups": Workload(
        "A consumer group reads and acknowledges a stream.",
        _group,
        lambda key: [["XRANGE", key, "-", "+"], ["XPENDING", key, "group", "-", "+", 100]],
        _group_of,
    ),
    "vectors": Workload(
        "Clients fill and empty vector sets.",
        _vectors,
        lambda key: [["VRANDMEMBER", key, 100]],
        lambda replies: frozenset(replies[0]) or None,
        needs="!valkey-9.1",
    ),
    "json": Workload("Clients create, change and delete documents.", _document, lambda key: [["JSON.GET", key]]),
    "wait": Workload("Clients send WAIT after each write.", _string, confirmation=("WAIT", 1, 300), weight=2),
    "waitaof": Workload(
        "Clients send WAITAOF after each write.", _string, confirmation=("WAITAOF", 1, 0, 1500), needs="aof", weight=2
    ),
    "client-durable": Workload(
        "Clients begin with CLIENT DURABLE ON.", _string, asks_for_durability=True, needs="on-request", weight=15
    ),
    "other-database": Workload("Clients use database 3.", _string, database=3, needs="!cluster", weight=3),
}
