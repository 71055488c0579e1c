"""Tests of active expiry: keys with equal times."""

from __future__ import annotations

import pytest

from cluster.store.keyspace.database import Database
from cluster.store.keyspace.expiry import BATCH, Left, expire_due
from cluster.store.keyspace.expiry_policy import ExpiryPolicy
from cluster.store.keyspace.keyspace import Keyspace

_BUDGET_US = 60_000_000
_DUE_MS = 1_000


@pytest.fixture
def database() -> Database:
    keyspace = Keyspace(1)
    keyspace.now_ms = 2 * _DUE_MS
    return keyspace.databases[0]


def _store(database: Database, key: bytes, *expiries_ms: int) -> None:
    database.put(key, b"v")
    for at_ms in expiries_ms:
        database.set_expiry(key, at_ms)


@pytest.mark.parametrize("times", [2, 5])
def test_a_key_given_the_same_time_repeatedly_expires_once(database: Database, times: int) -> None:
    """Rate limiters may send EXPIRE several times within a millisecond."""
    _store(database, b"a", *[_DUE_MS] * times)
    for number in range(40):
        _store(database, b"k%d" % number, _DUE_MS + 1)
    assert expire_due(database.keyspace, _BUDGET_US) is Left.NOTHING
    assert len(database) == 0 and database.keyspace.expired_keys == 41


def test_a_writable_replica_expires_its_own_keys_in_steps(database: Database) -> None:
    database.keyspace.expiry_policy = ExpiryPolicy.DELETE_ON_WRITE
    for number in range(BATCH + 1):
        _store(database, b"%d" % number, _DUE_MS)
    assert (expire_due(database.keyspace, -1), len(database)) == (Left.KEYS, 1)
    assert (expire_due(database.keyspace, -1), len(database)) == (Left.NOTHING, 0)
