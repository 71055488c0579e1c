"""Every count, length and number in a file survives a restart, on both sides of the limits of its encodings.

An RDB length takes one byte up to 63, two up to 16,383, and five up to 2**32 - 1. A rewritten AOF has 64 elements in a
command, and collections change their encoding after 128 or 512.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.store.persistence.aof_base_writer import write_commands
from cluster.store.persistence.snapshot import SnapshotOptions, write_snapshot
from tests.support.every_type import FAR_MS, Command
from tests.support.replay import complete_state, differences
from tests.support.sessions import ServerHarness
from tests.write_failures.nodes import state_after_restart

pytestmark = pytest.mark.usefixtures("each_build")
DATABASES = 65


def with_counts(count: int) -> Iterator[Command]:
    yield "XGROUP", "CREATE", "stream", "group", 0, "MKSTREAM"
    for number in range(count):
        word = f"Word{number}"
        yield "SET", word, number, "PXAT", FAR_MS + number
        yield "RPUSH", "list", word
        yield "SADD", "set", word
        yield "SADD", "intset", number
        yield "HSET", "hash", word, number
        yield "ZADD", "zset", number / 4, word
        yield "XADD", "stream", "*", word, number
        yield "XGROUP", "CREATECONSUMER", "stream", "group", word
        yield "XGROUP", "CREATE", "groups", word, 0, "MKSTREAM"
    yield "XREADGROUP", "GROUP", "group", "reader", "STREAMS", "stream", ">"
    yield "XADD", "fields", "*", *range(2 * count)


def with_lengths(length: int) -> Iterator[Command]:
    text = random.Random(length).randbytes(length)  # Incompressible, so that the files exceed the writers' buffers.
    yield "SET", text, text
    yield "RPUSH", "list", text, "last"
    yield "SADD", "set", text, "last"
    yield "HSET", "hash", text, text, "last", 1
    yield "ZADD", "zset", 1, text, 2, "last"
    yield "XADD", "stream", "*", text, text
    yield "XGROUP", "CREATE", "stream", text, 0
    yield "XREADGROUP", "GROUP", text, text, "STREAMS", "stream", ">"


def with_numbers(bits: int) -> Iterator[Command]:
    for number in (2**bits - 1, 2**bits, -(2**bits), -(2**bits) - 1):
        yield "SET", number, number
        yield "RPUSH", "list", number
        yield "SADD", f"set{number}", number, 0
        yield "HSET", "hash", number, number
        yield "ZADD", "zset", number, number
    number = 2**bits
    first, deleted, last = (f"{number + step}-{number + 3 + step}" for step in range(3))
    yield "XADD", "stream", first, "field", number
    yield "XSETID", "stream", last, "ENTRIESADDED", number + 7, "MAXDELETEDID", deleted
    yield "XGROUP", "CREATE", "stream", "group", first, "ENTRIESREAD", number
    yield "XCLAIM", "stream", "group", "reader", 0, first, "FORCE", "RETRYCOUNT", number + 8


@pytest.mark.parametrize(
    ("commands", "sizes"),
    [
        (with_counts, (65,)),
        pytest.param(with_counts, (63, 64, 129), marks=pytest.mark.ci),
        pytest.param(with_counts, (128, 512, 513), marks=pytest.mark.slow),
        (with_lengths, (0, 63, 64, 65, 126, 4095, 4096, 16_383, 16_384)),
        (with_numbers, (6, 7, 12, 14, 15, 23, 31, 32, 62)),
    ],
)
def test_a_restart_restores_the_data(commands, sizes: tuple[int, ...], tmp_path: Path) -> None:
    rewritten, snapshot = bytearray(), bytearray()
    with ServerHarness(databases=DATABASES) as bench:
        for database, size in enumerate(sizes, DATABASES - len(sizes)):
            bench.connect().pipeline(("SELECT", database), *commands(size))
        assert not bench.server.statistics.error_replies
        write_commands(bench.server.keyspace, rewritten.extend, SnapshotOptions())
        write_snapshot(bench.server.keyspace, snapshot.extend, SnapshotOptions(), 0)
        state = complete_state(bench.server)

    for data, sanitize in ((rewritten, "no"), (snapshot, "no"), (snapshot, "yes")):
        loaded = state_after_restart(tmp_path, data, databases=DATABASES, sanitize_dump_payload=sanitize)
        assert not differences(state, loaded)
