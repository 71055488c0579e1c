"""The table of workloads: what clients read and write. ../clients/writes.py has the writes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from cluster.simulation.clients import writes
from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.clients.items import Expiring, Value, hash_value, together
from cluster.simulation.clients.writes import Commands, Turn, Write


class Workload(NamedTuple):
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
    """The setups in which a seed draws the row; see words.py."""
    weight: int = 1


def _lists(*suffixes: bytes) -> Callable[[bytes], Commands]:
    return lambda key: [["LRANGE", key + suffix, 0, -1] for suffix in suffixes]


def _lists_of(replies: list[Reply]) -> Value:
    return together([tuple(reply) or None for reply in replies])


def _with_time(key: bytes) -> Commands:
    return [["GET", key], ["PEXPIRETIME", key]]


def _with_expiry(replies: list[Reply]) -> Value:
    return replies[0] if replies[1] < 0 else Expiring(*replies)


def _hash_of(replies: list[Reply]) -> Value:
    words, times = replies[0], dict(zip((b"a", b"b"), replies[1], strict=False))
    return hash_value((name, text, times.get(name, -1)) for name, text in zip(words[::2], words[1::2], strict=True))


def _group_of(replies: list[Reply]) -> Value:
    if not replies[0]:
        return None
    entries = tuple((entry_id, words[1]) for entry_id, words in replies[0])
    return entries, tuple((entry_id, consumer, count) for entry_id, consumer, _idle_ms, count in replies[1])


def _tide(turn: Turn) -> Write:
    """Alternate between a phase that writes strings and one that deletes them. All clients are in the same phase."""
    is_ebb = turn.unix_ms // _TIDE_MS % 2
    return Write([["DEL", turn.key]], None) if is_ebb else writes.log(turn)


_TIDE_MS: Final = 300
"""A phase lasts as long as the usual burst of writes around a fault, so a lagging replica is often in the other
phase.
"""
_TWO: Final = (b"", b"-twin")
_HASHES: Final = Workload(
    "Clients change hashes with fields that expire.",
    writes.fields,
    lambda key: [["HGETALL", key], ["HPEXPIRETIME", key, "FIELDS", 2, "a", "b"]],
    _hash_of,
)
_JSON: Final = Workload(
    "Clients create, change and delete documents.", writes.document, lambda key: [["JSON.GET", key]], weight=2
)

WORKLOADS: Final = {
    "strings": Workload("Clients set, extend and delete strings.", writes.string),
    "log": Workload("Clients extend strings, and never delete them.", writes.log),
    "two-writers": Workload("Two clients extend one string at once.", writes.two_writers, weight=3),
    # Other clients never delete all their keys at once. A master is empty only in a seed that draws no second workload.
    "tides": Workload("Clients fill and empty whole shards.", _tide, weight=10),
    "large-values": Workload("Clients write values of up to 70 kB.", writes.large),
    "slow-readers": Workload(
        "Clients read such values slowly.", writes.large, bytes_per_ms=2000, needs="small-buffers", weight=5
    ),
    "pipelines": Workload("Clients send up to 30 writes at once.", writes.pipeline),
    "watch": Workload("Clients change a key that they watch.", writes.watch),
    "counters": Workload("Clients increment counters that expire.", writes.counter, _with_time, _with_expiry, weight=3),
    "sessions": Workload("Clients set and extend late expiry times.", writes.session, _with_time, _with_expiry),
    "pairs": Workload(
        "Clients change two keys at once: in transactions and scripts, with RENAME and COPY.",
        writes.pair,
        lambda key: [["MGET", key, key + b"-twin"]],
        lambda replies: together(replies[0]),
        _TWO,
    ),
    "workers": Workload("Workers wait for jobs with blocking commands.", writes.job, _lists(*_TWO), _lists_of, _TWO),
    "queue": Workload("Clients fill and drain a list.", writes.queue, _lists(b""), _lists_of),
    "sets": Workload(
        "Clients fill and empty sets.",
        writes.members,
        lambda key: [["SMEMBERS", key]],
        lambda replies: frozenset(replies[0]) or None,
    ),
    "ranks": Workload(
        "Clients fill and empty sorted sets.",
        writes.ranks,
        lambda key: [["ZRANGE", key, 0, -1, "WITHSCORES"]],
        lambda replies: frozenset(zip(replies[0][::2], map(int, replies[0][1::2]), strict=True)) or None,
    ),
    "hashes": _HASHES,
    "groups": Workload(
        "A consumer group reads, claims and acknowledges a stream.",
        writes.group,
        lambda key: [["XRANGE", key, "-", "+"], ["XPENDING", key, "group", "-", "+", 100]],
        _group_of,
    ),
    "vectors": Workload(
        "Clients fill and empty vector sets.",
        writes.vectors,
        lambda key: [["VRANDMEMBER", key, 100]],
        lambda replies: frozenset(replies[0]) or None,
        needs="!valkey-9.1",
    ),
    "json": _JSON,
    # The indexes of checkers/indexes.py cover these two.
    "indexed-hashes": _HASHES._replace(needs="indexes", weight=20),
    "indexed-json": _JSON._replace(needs="indexes", weight=20),
    "functions": Workload("Clients call a function of a library.", writes.call, needs="libraries", weight=6),
    "wait": Workload("Clients send WAIT after each write.", writes.string, confirmation=("WAIT", 1, 300), weight=2),
    "waitaof": Workload(
        "Clients send WAITAOF after each write.",
        writes.string,
        confirmation=("WAITAOF", 1, 0, 1500),
        needs="aof",
        weight=2,
    ),
    "client-durable": Workload(
        "Clients begin with CLIENT DURABLE ON.", writes.string, asks_for_durability=True, needs="on-request", weight=15
    ),
    "travels": Workload("Clients move keys between databases, with MOVE and SWAPDB.", writes.travel, needs="!cluster"),
    "other-database": Workload("Clients use database 3.", writes.string, database=3, needs="!cluster", weight=3),
}
