"""Tests of access times and counters, the choice of keys to evict, and freeing in pieces."""

from __future__ import annotations

import random

import pytest

from cluster.base.native.members import MEMBER_TABLE, MemberTable
from cluster.base.native.table import FIRST_COUNT
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.eviction import Evictor, Policy
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.keyspace.reclaim import LARGE, RECLAIMER, Reclaimer

NOW_MS = 1_700_000_000_000


def keyspace_at(now_ms: int = NOW_MS, databases: int = 2) -> Keyspace:
    keyspace = Keyspace(databases)
    keyspace.now_ms = now_ms
    return keyspace


def store(database: Database, key: bytes, expire_at_ms: int | None = None) -> None:
    database.put(key, b"x")
    if expire_at_ms is not None:
        database.set_expiry(key, expire_at_ms)


# Uses ---------------------------------------------------------------------------------------------------------------


def test_reading_and_writing_is_a_use_and_looking_is_none() -> None:
    keyspace = keyspace_at()
    database = keyspace.databases[0]
    store(database, b"k")
    keyspace.now_ms += 5000
    assert database.lookup_without_touch(b"k") == b"x"
    assert database.exists(b"k")
    assert database.table.idle_ms(b"k") == 5000
    database.lookup_for_read(b"k")
    assert database.table.idle_ms(b"k") == 0
    database.set_use(b"k", 1000, 77)
    assert database.table.idle_ms(b"k") == 1_000_000
    database.lookup_for_write(b"k")
    assert database.table.idle_ms(b"k") == 0


def test_one_command_is_one_use() -> None:
    keyspace = keyspace_at()
    keyspace.clock.counts_uses = True
    keyspace.clock.log_factor = 0  # With factor 0, every access counts.
    database = keyspace.databases[0]
    key = b"counter"
    store(database, key)
    assert database.table.frequency(key) == FIRST_COUNT
    keyspace.clock.begin_command()
    database.lookup_for_write(key)
    database.put(key, 2)
    assert database.table.frequency(key) == FIRST_COUNT + 1
    keyspace.clock.begin_command()
    store(database, key)
    assert database.table.frequency(key) == FIRST_COUNT + 2


# Victims ------------------------------------------------------------------------------------------------------------


def evict(keyspace: Keyspace, policy: Policy, count: int, samples: int = 5) -> list[bytes]:
    evictor = Evictor(keyspace)
    evictor.follow(policy)
    victims = []
    for _ in range(count):
        victim = evictor.choose(samples)
        if victim is None:
            break
        database, key = victim
        assert database.remove(key)
        victims.append(key)
    return victims


@pytest.mark.parametrize("policy", [policy for policy in Policy if policy is not Policy.NOEVICTION])
def test_only_what_the_policy_allows_goes(policy: Policy) -> None:
    keyspace = keyspace_at()
    for number in range(40):
        store(keyspace.databases[number % 2], b"stays:%d" % number)
        store(keyspace.databases[number % 2], b"expires:%d" % number, NOW_MS + 100_000 + number)
    victims = evict(keyspace, policy, 1000)
    assert len(victims) == len(set(victims)) == (80 if policy.takes_all_keys else 40)
    assert evict(keyspace, Policy.NOEVICTION, 1) == []


def test_keys_with_the_latest_expiry_times_are_evicted_in_order() -> None:
    keyspace = keyspace_at()
    times = [NOW_MS + 1, 2**62, 2**62 + 1, 2**63 - 2, 2**63 - 1]
    for number, at_ms in enumerate(times):
        store(keyspace.databases[number % 2], b"%d" % at_ms, at_ms)
    assert evict(keyspace, Policy.VOLATILE_TTL, 5) == [b"%d" % at_ms for at_ms in times]


def test_soonest_first() -> None:
    keyspace = keyspace_at()
    order = list(range(50))
    random.Random(3).shuffle(order)
    for number in order:
        store(keyspace.databases[number % 2], b"%d" % number, NOW_MS + 1000 + number)
    assert evict(keyspace, Policy.VOLATILE_TTL, 50) == [b"%d" % number for number in range(50)]


# Freeing ------------------------------------------------------------------------------------------------------------


def test_large_containers_are_freed_in_pieces() -> None:
    reclaimer = Reclaimer()
    big: dict[bytes, bytes] = {b"%d" % number: b"x" for number in range(3 * LARGE)}
    slots: list[dict[bytes, bytes]] = [{b"a": b"b"}, big]
    reclaimer.free_later(slots, objects=7)
    assert reclaimer.drain(0)
    assert reclaimer.pending_objects == 7
    rounds = 1
    while reclaimer.drain(0):
        rounds += 1
    assert rounds > 50
    assert not big
    assert not slots
    assert (reclaimer.pending_objects, reclaimer.freed_objects) == (0, 7)


@pytest.mark.slow
def test_a_large_value_ends_in_pieces_however_it_ends() -> None:
    for count in (2 * LARGE, 300):
        table: MemberTable[None] | None = MEMBER_TABLE()
        for number in range(count):
            table.set(b"%d" % number, None)
        table = None
        assert bool(RECLAIMER) == (count > LARGE)
        while RECLAIMER.drain(1_000_000):
            pass
        assert not RECLAIMER


def test_unlink_counts_values_of_many_elements() -> None:
    before = RECLAIMER.freed_objects
    database = keyspace_at().databases[0]
    value = HashValue()
    value.fields = {b"%d" % number: b"x" for number in range(100)}
    value.is_compact = False
    database.put(b"big", value)
    store(database, b"small")
    assert database.unlink(b"big")
    assert database.unlink(b"small")
    assert not database.unlink(b"none")
    assert RECLAIMER.pending_objects == 1
    RECLAIMER.drain(60_000_000)
    assert RECLAIMER.freed_objects - before == 1
