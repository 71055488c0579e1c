"""The policies for keys whose expiry time has passed: show, hide or delete them."""

from __future__ import annotations

import enum


class ExpiryPolicy(enum.Enum):
    """The treatment of expired keys. The server chooses it; the keyspace does not know the reasons."""

    DELETE = enum.auto()
    """Commands that meet an expired key delete it, and do not see it: a master."""
    DELETE_ON_WRITE = enum.auto()
    """Only commands that write delete it, and no command sees it: a writable replica, or import-mode."""
    HIDE = enum.auto()
    """Commands neither see nor delete it: a replica, or a pause of writes."""
    SHOW = enum.auto()
    """Commands see it like any other key: a data set is being loaded, or the command comes from the master."""
