"""Decides which keys a query sees: those that have not expired, lie in no hidden slot, and that the user may read."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from cluster.acl.selectors import READ, WRITE
from cluster.keyspace.glob import Glob

if TYPE_CHECKING:
    from cluster.keyspace.database import Database
    from cluster.sessions.session import Session


def readable_patterns(client: Session, argv: list[bytes]) -> list[bytes] | None:
    """Return the patterns of the keys that the user may read with this request, or None for all keys."""
    return _patterns(client, argv, READ)


def writable_patterns(client: Session, argv: list[bytes]) -> list[bytes] | None:
    """Return the same for the keys that the user may delete."""
    return _patterns(client, argv, WRITE)


def _patterns(client: Session, argv: list[bytes], needed: int) -> list[bytes] | None:
    if client.user.is_unrestricted:
        return None
    commands, own_name = client.server.commands, argv[0].lower()
    renamed = (each for each in commands.by_name.values() if each.name == own_name)
    if (row := commands.find(own_name) or next(renamed, None)) is None:  # rename-command has removed it.
        return []
    patterns = []
    for selector in client.user.selectors:
        has_database = selector.databases is None or client.db.index in selector.databases
        if has_database and selector.allows_request(row.name, row.acl_names, argv):
            if selector.all_keys:
                return None
            patterns += [pattern for pattern, permission in selector.key_patterns.items() if permission & needed]
    return None if b"*" in patterns else patterns


def admits_of(database: Database, patterns: list[bytes] | None) -> Callable[[bytes], bool] | None:
    """Return the test for a key, or None if every key passes."""
    keyspace = database.keyspace
    if patterns is None and not keyspace.hides_slots:
        soonest_ms = database.table.soonest_ms  # Without the parked keys.
        if not keyspace.hidden.must_unpark and (soonest_ms is None or soonest_ms >= keyspace.now_ms):
            return None
        return lambda key: not database.is_expired(key)
    globs = [Glob(pattern) for pattern in patterns or ()]
    return lambda key: (
        (patterns is None or any(glob.matches(key) for glob in globs))
        and not database.is_expired(key)
        and not (keyspace.hides_slots and keyspace.hidden.has_key(key))
    )
