"""Decides whether a query needs the build of its index. After FT.ALTER, only one that reads a new field does.

A ``Follower`` holds one index and keeps it up to date with the keyspace.
"""

from __future__ import annotations

from cluster.base.errors import CommandError
from cluster.extensions.search.aggregating import Aggregate
from cluster.extensions.search.follower import Follower
from cluster.extensions.search.searching import Search


def needs_build(argv: list[bytes], follower: Follower) -> bool:
    """Return whether a query would give an incomplete result now."""
    if follower.lacks_keys or not follower.new_fields:
        return follower.lacks_keys
    if argv[0] == b"FT.TAGVALS":
        return argv[2] in follower.new_fields
    try:
        request = (Search if argv[0] == b"FT.SEARCH" else Aggregate)(argv, follower.definition)
    except CommandError:
        return False  # The query gets this error without a wait.
    return not follower.new_fields.isdisjoint(request.fields_read())
