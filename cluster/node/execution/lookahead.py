"""Prefetches the keys of a pipeline into the CPU cache, in the compiled build only.

In a large data set, a lookup spends most of its time waiting for memory. If several lookups begin together, their cache
misses overlap.
"""

from __future__ import annotations

from typing import Final

from cluster.base.native.members import MEMBER_TABLE
from cluster.base.native.table import Table
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue

FEW: Final = 4
"""With fewer requests at a time, prefetching costs more time than it saves."""


def look_ahead(requests: list[list[bytes]], first: int, table: Table) -> int:
    """Prefetch the keys for the next requests. Return the index of the request before which to call it again."""
    following: int = table.look_ahead(requests, first)
    if following - first >= FEW:
        argv, last = requests[first], requests[following - 1]
        if len(argv) > 2 and len(last) > 2 and argv[1] is last[1]:  # All of them change or read one collection.
            value = table.peek(argv[1])
            if type(value) is HashValue:
                _for_members(requests, first, 2, value.fields)
            elif type(value) is SetValue:
                _for_members(requests, first, 2, value.members)
            elif type(value) is SortedSetValue:  # ZADD has a score before the member.
                _for_members(requests, first, 3 if len(argv) > 3 else 2, value.scores)
    return following


def _for_members(requests: list[list[bytes]], first: int, member_index: int, members: object) -> None:
    if isinstance(members, MEMBER_TABLE):
        members.look_ahead(requests, first, member_index)
