"""Tests of active expiry: keys with equal times, and keys whose deletion raises an exception."""

from __future__ import annotations

import sys

import pytest

from cluster.keyspace.database import Database
from cluster.keyspace.expiry import Left, expire_due
from cluster.keyspace.expiry_policy import ExpiryPolicy
from cluster.keyspace.keyspace import Keyspace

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


def test_an_exception_costs_the_key_that_raised_it(database: Database) -> None:
    for number in range(100):
        _store(database, b"k%d" % number, _DUE_MS + number)
    reported: list[BaseException | None] = []

    def fail_for_two(_database: Database, key: bytes) -> None:
        if key in (b"k3", b"k70"):
            raise ZeroDivisionError

    database.keyspace.observe(fail_for_two)
    database.keyspace.report_exception = lambda: reported.append(sys.exception())
    expire_due(database.keyspace, _BUDGET_US)
    assert len(database) == 0
    assert [type(exception) for exception in reported] == [ZeroDivisionError] * 2
    assert not database.keyspace.is_housekeeping


def test_and_so_it_does_among_the_keys_that_a_replica_has_given_a_time(database: Database) -> None:
    database.keyspace.expiry_policy = ExpiryPolicy.DELETE_ON_WRITE
    for number in range(10):
        _store(database, b"k%d" % number, _DUE_MS, _DUE_MS)
    reported: list[BaseException | None] = []

    def fail_for_one(_database: Database, key: bytes) -> None:
        if key == b"k3":
            raise ZeroDivisionError

    database.keyspace.observe(fail_for_one)
    database.keyspace.report_exception = lambda: reported.append(sys.exception())
    expire_due(database.keyspace, _BUDGET_US)
    assert len(database) == 0 and len(reported) == 1
