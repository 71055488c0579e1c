"""Decides which keys a query sees: those that have not expired, and lie in no hidden slot.

A slot is hidden from clients while an atomic slot migration imports it, or while its keys await deletion.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.store.keyspace.database import Database


def admits_of(database: Database) -> Callable[[bytes], bool] | None:
    """Return the test for a key, or None if every key passes."""
    keyspace = database.keyspace
    if keyspace.hides_slots:
        return lambda key: not database.is_expired(key) and not (keyspace.hides_slots and keyspace.hidden.has_key(key))
    soonest_ms = database.table.soonest_ms  # Without the parked keys.
    if not keyspace.hidden.must_unpark and (soonest_ms is None or soonest_ms >= keyspace.now_ms):
        return None
    return lambda key: not database.is_expired(key)
