"""Tests with thousands of databases, most of them empty."""

from __future__ import annotations

import pytest

from cluster.slots.hashing import key_slot
from cluster.store.keyspace.keyspace import Keyspace
from tests.support.costs import allocated_bytes

KEY = b"key"
SLOT = key_slot(KEY)


@pytest.mark.slow
def test_a_database_without_keys_costs_next_to_nothing() -> None:
    kept: list[Keyspace] = []
    assert allocated_bytes([lambda: kept.append(Keyspace(1000))]) < 1000 * 1600


def test_an_unused_database_stays_empty_when_others_are_filled() -> None:
    keyspace = Keyspace(3)
    first, second, third = keyspace.databases
    first.put(KEY, b"1")
    assert [len(database) for database in keyspace.databases] == [1, 0, 0]
    assert list(keyspace.used) == [0]

    first.swap_contents(third)
    assert third.lookup_for_read(KEY) == b"1"
    assert first.lookup_for_read(KEY) is None
    assert set(keyspace.used) == {0, 2}

    third.clear()
    second.put(KEY, b"2")
    assert [len(database) for database in keyspace.databases] == [0, 1, 0]
    assert set(keyspace.used) == {0, 1}


def test_many_emptied_databases_keep_no_memory() -> None:
    keyspace = Keyspace(1000)
    for database in keyspace.databases:
        database.put(KEY, b"1")
    for database in keyspace.databases:
        database.clear()
    assert not keyspace.used
