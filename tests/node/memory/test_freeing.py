"""Tests that deleted values count until they are freed, do not pile up, and that their memory returns."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.base import system
from cluster.node.memory.trimming import Trimmer
from cluster.store.keyspace import reclaim
from cluster.store.keyspace.reclaim import LARGE, RECLAIMER
from tests.support.fake_clock import FakeClock
from tests.support.servers import OurNode
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.waiting import eventually

MEGABYTE = 1 << 20
MEMBERS = [b"member:%d" % number for number in range(LARGE + 1000)]


@pytest.fixture
def size(bench: ServerHarness, client: HarnessClient, still_time: FakeClock) -> Iterator[int]:
    """Store the large set ``source``, and yield its memory."""
    empty = bench.server.memory.used_bytes()
    client.ask("SADD", "source", *MEMBERS)
    yield bench.server.memory.used_bytes() - empty
    for database in bench.server.keyspace.databases:
        database.clear()
    RECLAIMER.drain(60_000_000)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["DEL k", "UNLINK k", "SET k v", "RENAME small k", "FLUSHALL ASYNC"])
@pytest.mark.parametrize("adding", ["SADD", "RPUSH"])
def test_a_deleted_value_counts_until_it_is_freed(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock, adding: str, command: str
) -> None:
    used = bench.server.memory.used_bytes
    empty = used()
    client.pipeline((adding, "k", *MEMBERS), ("SET", "small", "v"))
    full = used()
    client.ask(*command.split())
    assert abs(used() - full) < (full - empty) / 50
    RECLAIMER.drain(60_000_000)
    assert used() - empty < 1000


@pytest.mark.slow
@pytest.mark.parametrize(
    "requests",
    [
        [("COPY", "source", "target", "REPLACE")] * 8,
        [("COPY", "source", "new"), ("RENAME", "new", "target")] * 8,
        [("COPY", "source", "new"), ("UNLINK", "new")] * 8,
        [("COPY", "source", "new", "DB", 1), ("SELECT", 1), ("FLUSHDB", "ASYNC"), ("SELECT", 0)] * 8,
        [("MULTI",), *[("COPY", "source", "target", "REPLACE")] * 8, ("EXEC",)],
        [("EVAL", "for _ = 1, 8 do redis.call('copy', 'source', 'target', 'replace') end", 0)],
    ],
)
def test_replaced_values_do_not_pile_up(
    client: HarnessClient, size: int, requests: list[tuple[Any, ...]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reclaim, "_SPARE_BYTES", 0)
    client.pipeline(*requests)
    assert size / 2 < RECLAIMER.pending_bytes() < 2.5 * size


def test_deleting_frees_nothing_while_the_client_waits(
    client: HarnessClient, size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reclaim, "_SPARE_BYTES", 10_000)
    client.pipeline(*[("COPY", "source", number) for number in range(4)])
    client.pipeline(("MULTI",), *[("DEL", number) for number in range(4)], ("EXEC",))
    assert RECLAIMER.pending_bytes() > 3.9 * size


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_a_deleted_value_gives_way_at_the_limit(
    bench: ServerHarness, client: HarnessClient, size: int, policy: str
) -> None:
    client.pipeline(("SET", "k", "v"), ("DEL", "source"))
    limit = bench.server.memory.used_bytes() - size // 2
    client.ask("CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", limit)
    assert client.pipeline(("COPY", "k", "other"), ("DBSIZE",)) == b":1\r\n:2\r\n"
    assert bench.server.memory.used_bytes() <= limit


def test_the_allocator_is_trimmed_after_a_large_fall_and_at_its_end(
    monkeypatch: pytest.MonkeyPatch, still_time: FakeClock
) -> None:
    resident = 30
    trims: list[int] = []
    monkeypatch.setattr(system, "resident_bytes", lambda: (0, resident * MEGABYTE))
    monkeypatch.setattr(system, "release_free_memory_in_steps", lambda: iter(()))
    trimmer = Trimmer()
    resident = 130
    for second, data in enumerate([100, 99, 100, 50, 2, 1, 0, 0, 0, 0]):
        if trimmer.tick(data * MEGABYTE):
            trims.append(second)
            assert not trimmer.run_slice()
    assert trims == [3, 4, 7]


def test_a_trim_runs_in_slices_and_the_next_waits_unless_the_data_has_halved(
    monkeypatch: pytest.MonkeyPatch, still_time: FakeClock
) -> None:
    monkeypatch.setattr(system, "release_free_memory_in_steps", lambda: map(still_time.pass_ms, [1] * 3))
    trimmer = Trimmer()
    monkeypatch.setattr(system, "resident_bytes", lambda: (0, 1 << 40))
    assert trimmer.tick(100 * MEGABYTE)
    assert not trimmer.tick(0)
    assert [trimmer.run_slice() for _ in range(4)] == [True, True, True, False]
    assert not trimmer.tick(60 * MEGABYTE)
    assert trimmer.tick(40 * MEGABYTE)


FRAGMENTED_HEAP = """
from cluster.base import system
values = [b"x" * (6000 + number % 7) for number in range(8000)]
values = values[:4000:10] + values[-1:]
sizes = [system.resident_bytes()[1]]
for _ in system.release_free_memory_in_steps():
    values.append(b"x" * (600 + len(sizes) % 7))
    sizes.append(system.resident_bytes()[1])
assert not any(value.strip(b"x") for value in values)
print(sizes[0] - sizes[-1], max(before - after for before, after in zip(sizes, sizes[1:])))
"""


@pytest.mark.slow
@pytest.mark.linux
def test_free_memory_returns_in_small_steps_that_spare_live_values() -> None:
    total, largest_step = map(int, subprocess.check_output([sys.executable, "-c", FRAGMENTED_HEAP]).split())
    assert total > 32 * MEGABYTE
    assert largest_step < total / 4


ALLOCATED_IN_A_THREAD = """
import threading
from cluster.base import system
system.use_single_arena()
values = [None] * 4000
def fill():
    for number in range(4000):
        values[number] = b"x" * (6000 + number % 7)
thread = threading.Thread(target=fill)
thread.start()
thread.join()
before = system.resident_bytes()[1]
del values[:-1]
list(system.release_free_memory_in_steps())
print(before - system.resident_bytes()[1])
"""


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.parametrize("tunables", ["", "glibc.malloc.hugetlb=2"])
def test_memory_returns_from_threads_and_from_a_mapped_heap(tunables: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GLIBC_TUNABLES", tunables)
    assert int(subprocess.check_output([sys.executable, "-c", ALLOCATED_IN_A_THREAD])) > 12 * MEGABYTE


OLDEST_FIRST = """
from cluster.base import system
from cluster.node.memory.trimming import Trimmer
trimmer, values = Trimmer(), [None] * 6000
for number in range(6000):
    values[number] = b"x" * (6000 + number % 7)
trimmer.pin_heap()
before = system.resident_bytes()[1]
for number in range(6000):
    values[number] = None
print(before - system.resident_bytes()[1])
"""


@pytest.mark.slow
@pytest.mark.linux
def test_the_last_deletion_does_not_release_the_heap_at_once() -> None:
    assert int(subprocess.check_output([sys.executable, "-c", OLDEST_FIRST])) < 4 * MEGABYTE


@pytest.mark.linux
@pytest.mark.slow
def test_memory_returns_after_flushall() -> None:
    with OurNode() as node:
        empty = node.client().info("memory")["used_memory_rss"]
        node.call("EVAL", "for n = 1, 40000 do redis.call('set', n, string.rep('x', 900) .. n) end", 0)
        node.call("SCRIPT", "LOAD", "--" + "x" * 5000)  # A block behind the data keeps the heap from shrinking.
        assert node.client().info("memory")["used_memory_rss"] > empty + 35 * MEGABYTE
        node.call("FLUSHALL")
        eventually(lambda: node.client().info("memory")["used_memory_rss"] < empty + 15 * MEGABYTE)
