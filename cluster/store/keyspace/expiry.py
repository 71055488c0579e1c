"""Active expiry: the periodic deletion of expired keys that no command reads.

A read hides an expired key, and on a master deletes it. This sweep deletes the others. It takes due keys from a heap,
the earliest first, so its cost depends on the number of due keys only. Redis samples random keys instead.

With lazyfree-lazy-expire off, a large value must be freed before its key disappears. The sweep then drops the value and
leaves the key with an empty string. The caller frees the value in steps (keyspace.reclaim), and the next sweep deletes
the key. Clients see no difference, because an expired key is hidden.

The sweep parks the due keys of hidden slots (keyspace.hidden_slots).

Units: Unix ms; µs of budget.

A slot is hidden from clients while an atomic slot migration imports it, or while its keys await deletion.
"""

from __future__ import annotations

import enum
import heapq

from cluster.base.clock import monotonic_us
from cluster.store.keyspace.expiry_policy import ExpiryPolicy
from cluster.store.keyspace.field_expiry import expire_due_fields, has_field_due_before, unpark_hashes
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.keyspace.reclaim import LARGE
from cluster.store.keyspace.values import effort

BATCH = 64
"""Number of keys that are removed between two checks of the time."""


class Left(enum.Enum):
    """The work that remains after an active expiry cycle."""

    NOTHING = enum.auto()
    KEYS = enum.auto()
    """More keys or hash fields may be due."""
    LARGE_VALUES = enum.auto()
    """Large values must be freed first; the next sweep deletes their keys."""


def expire_due(keyspace: Keyspace, budget_us: int) -> Left:
    """Delete expired keys of all databases until none is due, the budget is used up or large values must be freed.

    On a replica, delete only keys whose expiry its own clients have set. The master propagates all other deletions.
    """
    deadline_us = monotonic_us() + budget_us
    if keyspace.expiry_policy is not ExpiryPolicy.DELETE:
        return _expire_own(keyspace, deadline_us)
    while keyspace.hidden.must_unpark:
        unpark_some(keyspace)
        if monotonic_us() > deadline_us:
            return Left.KEYS
    has_fields_left = expire_due_fields(keyspace, deadline_us - budget_us // 2)  # Keys get at least half of the time.
    is_lazy = keyspace.deletion_command == b"UNLINK"
    expired = 0
    for database in list(keyspace.used.values()):
        table = database.table
        while (key := table.due()) is not None:
            try:
                value = table.peek(key)
                if keyspace.hides_slots and keyspace.hidden.has_key(key):
                    table.park(key)
                elif not is_lazy and not isinstance(value, (bytes, int)) and effort(value) > LARGE:
                    table.replace(key, b"")  # The value must be freed first. The next sweep deletes the key.
                    return Left.LARGE_VALUES
                else:
                    database.expire_now(key)
            except Exception:
                keyspace.fail_stop(key)
            expired += 1
            if expired % BATCH == 0 and monotonic_us() > deadline_us:
                return Left.KEYS
    return Left.KEYS if has_fields_left else Left.NOTHING


def unpark_some(keyspace: Keyspace) -> None:
    """Return some parked keys or hashes to active expiry, and reset ``must_unpark`` if none is left.

    An expired key is parked, that is, skipped by active expiry, while a migration hides its slot.
    """
    keyspace.hidden.must_unpark = any(
        database.table.unpark(BATCH) or unpark_hashes(database, BATCH) for database in keyspace.used.values()
    )


def is_due_before(keyspace: Keyspace, unix_ms: int) -> bool:
    """Return whether :func:`expire_due` will have a key to delete before this time."""
    if keyspace.expiry_policy is not ExpiryPolicy.DELETE:
        return bool(keyspace.own_expiries) and keyspace.own_expiries[0][0] < unix_ms
    if keyspace.hidden.must_unpark:
        return True
    if any(has_field_due_before(database, unix_ms) for database in keyspace.used.values()):
        return True
    earliest = (database.table.soonest_ms for database in keyspace.used.values())
    return any(at_ms is not None and at_ms < unix_ms for at_ms in earliest)


def _expire_own(keyspace: Keyspace, deadline_us: int) -> Left:
    """Delete the expired keys whose expiry the replica's own clients have set (expireSlaveKeys in expire.c)."""
    heap, taken = keyspace.own_expiries, 0
    while heap and heap[0][0] < keyspace.now_ms:
        at_ms, index, key = heapq.heappop(heap)
        database = keyspace.databases[index]
        if database.expire_at(key) == at_ms:
            database.expire_now(key)
        taken += 1
        if taken % BATCH == 0 and monotonic_us() > deadline_us:
            return Left.KEYS
    return Left.NOTHING
