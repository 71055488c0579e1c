"""The table of workloads: what clients read and write. Each row also says what its writes must leave."""

from __future__ import annotations

import json
from collections.abc import Callable
from random import Random
from typing import Final, NamedTuple, TypeAlias

from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.swarm.model import Expiring, Value

Commands: TypeAlias = list[list[Word]]
"""One command, or those of one transaction."""


class Turn(NamedTuple):
    """The facts from which a workload makes its next write."""

    key: bytes
    value: Value
    """The value that the client has just read."""
    number: int
    """A number that no earlier write has had."""
    unix_ms: int
    rng: Random


class Write(NamedTuple):
    """A write, and the value that it leaves."""

    commands: Commands
    value: Value
    on_nothing: Value = None
    """The value that it leaves if the item expires first."""


class Workload(NamedTuple):
    """A row of the table."""

    text: str
    write: Callable[[Turn], Write]
    read: Callable[[bytes], Commands] = lambda key: [["GET", key]]
    value_of: Callable[[list[Reply]], Value] = lambda replies: replies[0]
    suffixes: tuple[bytes, ...] = (b"",)
    """The ends of the names of an item's keys."""
    confirmation: tuple[Word, ...] = ()
    """The command that follows each write that changes the value."""
    asks_for_durability: bool = False


def _delete(turn: Turn) -> Write:
    return Write([["DEL", turn.key]], None)


def _string(turn: Turn) -> Write:
    word = b"<%d>" % turn.number
    if turn.rng.random() < (0.6 if turn.value is None else 0.25):
        return _delete(turn)
    if turn.rng.random() < 0.5:
        return Write([["APPEND", turn.key, word]], (turn.value or b"") + word)
    return Write([["SET", turn.key, word]], word)


def _large(turn: Turn) -> Write:
    value = b"<%d>" % turn.number + turn.rng.randbytes(turn.rng.choice((100, 20_000, 70_000)))
    return Write([["SET", turn.key, value]], value)


def _queue(turn: Turn) -> Write:
    jobs, job = turn.value or [], b"job%d" % turn.number
    if len(jobs) > turn.rng.randrange(5):
        return Write([["LPOP", turn.key]], jobs[1:] or None)
    return Write([["RPUSH", turn.key, job]], [*jobs, job])


def _counter(turn: Turn) -> Write:
    count, end_ms = turn.value.value if turn.value else 0, turn.unix_ms + turn.rng.choice((20, 20, 600, 2000))
    commands: Commands = [["INCR", turn.key], ["PEXPIREAT", turn.key, end_ms]]
    return Write(commands, Expiring(count + 1, end_ms), Expiring(1, end_ms))


def _pair(turn: Turn) -> Write:
    word, twin = b"<%d>" % turn.number, turn.key + b"-twin"
    if turn.rng.random() < 0.2:
        return Write([["DEL", turn.key], ["DEL", twin]], None)
    return Write([["SET", turn.key, word], ["SET", twin, word]], [word, word])


def _group(turn: Turn) -> Write:
    """Add an entry and deliver it. The value is the list of entries and the list of pending ones."""
    (entries, pending), entry = turn.value or ([], []), b"%d-0" % turn.number
    if len(entries) > 4:
        return _delete(turn)
    commands: Commands = [] if entries else [["XGROUP", "CREATE", turn.key, "group", 0, "MKSTREAM"]]
    commands += [["XADD", turn.key, entry, "n", 1], ["XREADGROUP", "GROUP", "group", "me", "STREAMS", turn.key, ">"]]
    if pending and turn.rng.random() < 0.5:
        commands, pending = [*commands, ["XACK", turn.key, "group", pending[0]]], pending[1:]
    return Write(commands, ([*entries, entry], [*pending, entry]))


def _group_of(replies: list[Reply]) -> Value:
    ids = tuple([row[0] for row in reply] if isinstance(reply, list) else None for reply in replies)
    return ids if ids[0] else None


def _document(turn: Turn) -> Write:
    if turn.value is None:
        return Write([["JSON.SET", turn.key, "$", f'{{"log":[{turn.number}]}}']], {"log": [turn.number]})
    if len(turn.value["log"]) > 4:
        return Write([["JSON.DEL", turn.key]], None)
    return Write([["JSON.ARRAPPEND", turn.key, "$.log", turn.number]], {"log": [*turn.value["log"], turn.number]})


WORKLOADS: Final = {
    "strings": Workload("Clients set, extend and delete strings.", _string),
    "queue": Workload(
        "Clients fill a list, and work it off.",
        _queue,
        lambda key: [["LRANGE", key, 0, -1]],
        lambda replies: replies[0] or None,
    ),
    "counters": Workload(
        "Clients increment counters that expire.",
        _counter,
        lambda key: [["GET", key], ["PEXPIRETIME", key]],
        lambda replies: replies[0] and Expiring(int(replies[0]), replies[1]),
    ),
    "transactions": Workload(
        "Clients change two keys in one transaction.",
        _pair,
        lambda key: [["MGET", key, key + b"-twin"]],
        lambda replies: replies[0] if any(replies[0]) else None,
        suffixes=(b"", b"-twin"),
    ),
    "wait": Workload("Clients send WAIT after each write.", _string, confirmation=("WAIT", 1, 300)),
    "waitaof": Workload("Clients send WAITAOF after each write.", _string, confirmation=("WAITAOF", 1, 0, 1500)),
    "client-durable": Workload("Clients begin with CLIENT DURABLE ON.", _string, asks_for_durability=True),
    "groups": Workload(
        "A consumer group reads and acknowledges a stream.",
        _group,
        lambda key: [["XRANGE", key, "-", "+"], ["XPENDING", key, "group", "-", "+", 100]],
        _group_of,
    ),
    "json": Workload(
        "Clients create, extend and delete documents.",
        _document,
        lambda key: [["JSON.GET", key]],
        lambda replies: replies[0] and json.loads(replies[0]),
    ),
    "large-values": Workload("Clients write values of up to 70 kB.", _large),
}
