"""The choice of the key to evict when memory is short, by maxmemory-policy.

:class:`Evictor` returns one victim after another. The tables approximate LRU and LFU as Redis does: they look at a few
random keys, and remember the best candidates. They also know the key that expires first. Nothing is deleted here. While
slots are hidden, this module takes the samples, to leave their keys out.

Source: evict.c (evictionPoolPopulate, performEvictions).

A slot is hidden from clients while an atomic slot migration imports it, or while its keys await deletion.
"""

from __future__ import annotations

import enum
from typing import Final

from cluster.base.native.table import MOST_COUNT, Table
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.expiry import unpark_some
from cluster.store.keyspace.keyspace import Keyspace

Victim = tuple[Database, bytes]
MOST_MS: Final = (1 << 63) - 1
"""The latest expiry time, so that no score is negative."""


class Policy(enum.Enum):
    """The values of maxmemory-policy."""

    VOLATILE_LRU = "volatile-lru"
    VOLATILE_LFU = "volatile-lfu"
    VOLATILE_RANDOM = "volatile-random"
    VOLATILE_TTL = "volatile-ttl"
    ALLKEYS_LRU = "allkeys-lru"
    ALLKEYS_LFU = "allkeys-lfu"
    ALLKEYS_RANDOM = "allkeys-random"
    NOEVICTION = "noeviction"

    @property
    def is_lfu(self) -> bool:
        return self in (Policy.VOLATILE_LFU, Policy.ALLKEYS_LFU)

    @property
    def takes_all_keys(self) -> bool:
        """True if the policy may also evict keys without an expiry."""
        return self in (Policy.ALLKEYS_LRU, Policy.ALLKEYS_LFU, Policy.ALLKEYS_RANDOM)


class Evictor:
    """The selection of victims in a keyspace."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self._next_database = 0
        self.follow(Policy.NOEVICTION)

    def follow(self, policy: Policy) -> None:
        """Select victims by this policy from now on."""
        self._evicts = policy is not Policy.NOEVICTION
        self._is_random = policy in (Policy.ALLKEYS_RANDOM, Policy.VOLATILE_RANDOM)
        self._takes_soonest = policy is Policy.VOLATILE_TTL
        self._must_expire = not policy.takes_all_keys
        self._keyspace.counts_uses = self._keyspace.clock.counts_uses = policy.is_lfu
        for database in self._keyspace.databases:
            database.table.forget_candidates()  # Scores of different policies are not comparable.

    def choose(self, samples: int) -> Victim | None:
        """Return the next victim, or None if the policy allows none."""
        if not self._evicts:
            return None
        keyspace = self._keyspace
        while keyspace.hidden.must_unpark and self._must_expire:
            unpark_some(keyspace)
        if self._is_random:
            return self._choose_random()
        best_score = -1
        best = None
        for database in keyspace.used.values():
            table = database.table
            if keyspace.hides_slots:
                found = self._visible_victim(table, samples)
            elif self._takes_soonest:
                at_ms, key = table.soonest_ms, table.soonest()
                found = None if at_ms is None or key is None else (MOST_MS - at_ms, key)
            else:
                found = table.victim(self._must_expire, samples)
            if found is not None and found[0] > best_score:
                best_score = found[0]
                best = database, found[1]
        return best

    def _visible_victim(self, table: Table, samples: int) -> tuple[int, bytes] | None:
        """Return the best victim outside the hidden slots, with its score, or None if there is none."""
        hidden = self._keyspace.hidden
        if self._takes_soonest:
            key = hidden.soonest(table)
            return None if key is None else (MOST_MS - (table.expire_at(key) or 0), key)
        scored = []
        for _ in range(max(samples, 1)):
            key = hidden.random_key(table, self._must_expire)
            if key is None:
                return None
            score = MOST_COUNT - (table.frequency(key) or 0) if self._keyspace.counts_uses else table.idle_ms(key) or 0
            scored.append((score, key))
        return max(scored)

    def _choose_random(self) -> Victim | None:
        """Return a random key of the next database that has one."""
        databases = list(self._keyspace.used.values())
        for _ in databases:
            self._next_database = (self._next_database + 1) % len(databases)
            database = databases[self._next_database]
            if self._keyspace.hides_slots:
                key = self._keyspace.hidden.random_key(database.table, self._must_expire)
            else:
                key = database.table.random_key(self._must_expire)
            if key is not None:
                return database, key
        return None
