"""Tests of the keyspace against a simple model (one dict) with time and expiry, and of its events and replication."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from cluster.slots.hashing import key_slot
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.expiry import expire_due
from cluster.store.keyspace.expiry_policy import ExpiryPolicy
from cluster.store.keyspace.keyspace import Keyspace

_KEYS = st.sampled_from([b"a", b"b", b"{a}1", b"{a}2", b"", b"\x00"])
_TIMES = st.integers(1, 60)


class DatabaseAgainstModel(RuleBasedStateMachine):
    """A comparison with ``model``, which maps each visible key to its value and its expiry time (None: no expiry)."""

    @initialize(is_replica=st.booleans())
    def begin(self, is_replica: bool) -> None:
        self.keyspace = Keyspace(2, has_slots=True)
        self.keyspace.expiry_policy = self.policy = ExpiryPolicy.HIDE if is_replica else ExpiryPolicy.DELETE
        self.keyspace.collects_effects = True
        self.keyspace.now_ms = 1
        self.database = self.keyspace.databases[0]
        self.model: dict[bytes, tuple[int, int | None]] = {}
        self.changed: list[bytes] = []
        self.keyspace.observe(lambda _database, key: self.changed.append(key))

    @rule(key=_KEYS, value=st.integers(0, 9), keep_ttl=st.booleans())
    def put(self, key: bytes, value: int, keep_ttl: bool) -> None:
        self.database.lookup_for_write(key)
        if self.database.is_expired(key):
            return  # A replica does not overwrite an expired key, because only its master may delete it.
        before = self.model.get(key)
        self.database.put(key, value, keep_ttl=keep_ttl)
        self.model[key] = (value, before[1] if before is not None and keep_ttl else None)
        assert self.changed[-1] == key

    @rule(key=_KEYS)
    def delete(self, key: bytes) -> None:
        found = self.database.lookup_for_write(key) is not None
        assert found == (key in self.model)
        if found:
            assert self.database.delete(key)
            del self.model[key]

    @rule(key=_KEYS, after_ms=_TIMES, times=st.integers(1, 2))
    def set_expiry(self, key: bytes, after_ms: int, times: int) -> None:
        if key in self.model:
            at_ms = self.keyspace.now_ms + after_ms
            for _ in range(times):
                self.database.set_expiry(key, at_ms)
            self.model[key] = (self.model[key][0], at_ms)

    @rule(key=_KEYS)
    def persist(self, key: bytes) -> None:
        if key in self.model:
            assert self.database.persist(key) == (self.model[key][1] is not None)
            self.model[key] = (self.model[key][0], None)

    @rule(elapsed_ms=st.integers(0, 40))
    def let_time_pass(self, elapsed_ms: int) -> None:
        self.keyspace.now_ms += elapsed_ms
        now_ms = self.keyspace.now_ms
        self.model = {key: entry for key, entry in self.model.items() if entry[1] is None or entry[1] > now_ms}

    @rule(is_paused=st.booleans())
    def pause(self, is_paused: bool) -> None:
        self.keyspace.expiry_policy = ExpiryPolicy.HIDE if is_paused else self.policy

    @rule()
    def sweep(self) -> None:
        expire_due(self.keyspace, 60_000_000)
        if self.keyspace.expiry_policy is ExpiryPolicy.DELETE:
            assert {key for key, _value in self.database.items()} == set(self.model)

    @rule()
    def clear(self) -> None:
        assert self.database.clear() >= len(self.model)
        self.model.clear()

    @rule()
    def swap(self) -> None:
        other = self.keyspace.databases[1]
        self.database.swap_contents(other)
        assert len(self.database) == 0
        self.database.swap_contents(other)

    @rule(key=_KEYS)
    def read(self, key: bytes) -> None:
        hits, misses = self.keyspace.hits, self.keyspace.misses
        value = self.database.lookup_for_read(key)
        assert value == (self.model[key][0] if key in self.model else None)
        assert (self.keyspace.hits - hits, self.keyspace.misses - misses) == ((1, 0) if value is not None else (0, 1))

    @rule()
    def random_key(self) -> None:
        key = self.database.random_key()
        if self.model and self.keyspace.expiry_policy is ExpiryPolicy.DELETE:
            assert key in self.model
        if key is None:
            assert not self.model

    @invariant()
    def what_is_visible_is_the_model(self) -> None:
        seen = {key: value for key, value in self.database.items() if not self.database.is_expired(key)}
        assert seen == {key: value for key, (value, _at_ms) in self.model.items()}
        for key, (_value, at_ms) in self.model.items():
            assert self.database.expire_at(key) == at_ms

    @invariant()
    def keys_are_in_their_slots(self) -> None:
        stored = 0
        for slot in {key_slot(key) for key in (b"a", b"b", b"", b"\x00")}:
            for key in self.database.table.slot_keys(slot, -1):
                assert key_slot(key) == slot
                stored += 1
        assert stored == len(self.database)

    @invariant()
    def replicas_originate_nothing(self) -> None:
        if self.policy is ExpiryPolicy.HIDE:
            assert not self.keyspace.effects


TestDatabaseAgainstModel = DatabaseAgainstModel.TestCase
TestDatabaseAgainstModel.settings = settings(stateful_step_count=40)


@pytest.fixture
def database() -> Iterator[Database]:
    keyspace = Keyspace(1)
    keyspace.now_ms = 1000
    yield keyspace.databases[0]


def _store_expired(database: Database, key: bytes) -> None:
    database.put(key, b"v")
    database.set_expiry(key, 900)


def test_an_expired_key_goes_at_the_first_look_and_replicas_hear_of_it(database: Database) -> None:
    database.keyspace.collects_effects = True
    _store_expired(database, b"k")
    assert database.lookup_for_read(b"k") is None
    assert len(database) == 0
    assert database.keyspace.expired_keys == 1
    assert database.keyspace.effects == [(0, [b"DEL", b"k"])]


def test_overwriting_an_expired_key_is_its_end_too(database: Database) -> None:
    """Redis looks a key up before it overwrites it, and finds the expiry. The fast path does not look it up."""
    database.keyspace.collects_effects = True
    _store_expired(database, b"k")
    database.put(b"k", b"new")
    assert database.keyspace.expired_keys == 1
    assert database.keyspace.effects == [(0, [b"DEL", b"k"])]
    assert database.expire_at(b"k") is None


def test_while_writes_are_paused_an_expired_key_is_hidden_and_stays(database: Database) -> None:
    _store_expired(database, b"k")
    database.keyspace.expiry_policy = ExpiryPolicy.HIDE
    assert database.lookup_for_write(b"k") is None and database.lookup_for_read(b"k") is None
    assert len(database) == 1


def test_a_replica_hides_it_and_shows_it_to_its_master(database: Database) -> None:
    _store_expired(database, b"k")
    database.keyspace.expiry_policy = ExpiryPolicy.HIDE
    assert database.lookup_for_read(b"k") is None and database.lookup_for_write(b"k") is None
    database.keyspace.expiry_policy = ExpiryPolicy.SHOW
    assert database.lookup_for_read(b"k") == b"v"
    assert len(database) == 1


def test_a_writable_replica_deletes_what_a_write_meets(database: Database) -> None:
    _store_expired(database, b"k")
    database.keyspace.expiry_policy = ExpiryPolicy.DELETE_ON_WRITE
    assert database.lookup_for_read(b"k") is None and len(database) == 1
    assert database.lookup_for_write(b"k") is None and len(database) == 0


def test_a_random_key_is_found_behind_any_number_of_expired_ones(database: Database) -> None:
    for number in range(300):
        _store_expired(database, b"%d" % number)
    database.put(b"alive", b"v")
    assert database.random_key() == b"alive"


def test_where_only_expired_keys_are_left_a_replica_returns_one_of_them(database: Database) -> None:
    """Redis does the same. Otherwise it would search for ever."""
    _store_expired(database, b"k")
    database.keyspace.expiry_policy = ExpiryPolicy.HIDE
    assert database.random_key() == b"k"
