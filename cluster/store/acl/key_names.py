"""Which key names the server may send to a user outside of a reply, as in the invalidations of client-side caching."""

from __future__ import annotations

from typing import Final

from cluster.store.acl.selectors import READ, WRITE
from cluster.store.acl.users import User

Grant = tuple[bytes, int, int]
"""A key pattern, one permission, and a database index."""
_ALL_DATABASES: Final = -1
_READ_EVERYTHING: Final = (b"*", READ, _ALL_DATABASES)


def reads_all_keys(user: User) -> bool:
    """Return whether a selector covers all keys in all databases, so that no key needs a check."""
    return user.is_unrestricted or any(each.all_keys and each.databases is None for each in user.selectors)


def may_read(user: User, database: int, key: bytes) -> bool:
    """Return whether a selector gives read permission on a key in this database."""
    return any(
        (each.databases is None or database in each.databases) and (each.all_keys or each.allows_key(key, READ))
        for each in user.selectors
    )


def may_access(user: User, key: bytes) -> bool:
    """Return whether a selector gives any permission on a key, which is all that EXISTS or STRLEN need."""
    return user.is_unrestricted or any(each.all_keys or each.allows_key(key, 0) for each in user.selectors)


def grants_of(user: User) -> set[Grant]:
    """Return a snapshot of a user's key permissions, for :func:`is_narrowed`."""
    grants: set[Grant] = set()
    for selector in user.selectors:
        patterns = {b"*": READ | WRITE} if selector.all_keys else selector.key_patterns
        databases = [_ALL_DATABASES] if selector.databases is None else list(selector.databases)
        for pattern, given in patterns.items():
            grants.update([(pattern, bit, index) for bit in (READ, WRITE) if given & bit for index in databases])
    return grants


def is_narrowed(before: set[Grant], after: set[Grant]) -> bool:
    """Return whether a key may have become inaccessible. Patterns are compared as text, which errs towards True."""
    return _READ_EVERYTHING not in after and not before <= after
