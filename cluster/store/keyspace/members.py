"""The storage of the members of a hash or set: a dict for few of them, a native table for more."""

from __future__ import annotations

import random
import sys
from array import array
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, TypeVar

from cluster.base.native.members import MEMBER_TABLE, MemberTable
from cluster.base.resp.long_replies import BATCH, batches

V = TypeVar("V")

Members = dict[bytes, V] | MemberTable[V]
AnyMembers = Mapping[bytes, V] | MemberTable[V]
"""The members of a collection, read only. This includes the record of a small hash."""

SMALL_MEMBERS: Final = 128
"""The largest number of members for which a dict is used, whatever the encoding is."""
VALUE_BYTES: Final = 64
"""The memory of a collection's own object."""
OBJECT_BYTES: Final = 40
"""The memory of a bytes object or a score besides the content, on average."""
_SPARSE: Final = 32
"""A drawn position takes about as much memory as this many in an array."""


def members_bytes(members: Members[Any]) -> int:
    """Return the memory of a collection with these members."""
    if not isinstance(members, dict):
        return VALUE_BYTES + members.memory_bytes
    size = VALUE_BYTES + sys.getsizeof(members)
    for member, value in members.items():
        size += OBJECT_BYTES + len(member)
        if value is not None:
            size += OBJECT_BYTES + (len(value) if isinstance(value, bytes) else 0)
    return size


def table_of(items: Iterable[tuple[bytes, Any]], *, has_texts: bool) -> MemberTable[Any]:
    """Return a new table with these members. If a member is repeated, its last value counts."""
    table = MEMBER_TABLE(has_texts)
    for member, value in items:
        table.set(member, value)
    return table


def scan(members: AnyMembers[V], cursor: int, count: int) -> tuple[int, list[tuple[bytes, V]]]:
    """Return the next cursor (0 at the end) and ``count`` items. A dict is returned at once, as Redis does it."""
    if isinstance(members, MEMBER_TABLE):
        return members.scan(cursor, count)
    return 0, list(members.items())


def sample_positions(size: int, count: int, rng: random.Random) -> list[int]:
    """Return ``count`` different random numbers below ``size``, or all in order if there are no more.

    A negative count lets them repeat. Otherwise they come from a partial Fisher-Yates shuffle.
    """
    if count >= size:
        return list(range(size))
    if count <= 1:
        return [int(rng.random() * size) for _ in range(abs(count))]
    positions: list[int] = []
    swapped: dict[int, int] = {}
    for index in range(count):
        other = index + int(rng.random() * (size - index))
        positions.append(swapped.get(other, other))
        swapped[other] = swapped.get(index, index)
    return positions


def drawn_batches(size: int, count: int, rng: random.Random) -> Iterator[list[int]]:
    """Yield numbers like those of :func:`sample_positions` in batches. Many different ones are shuffled in an array."""
    if count < 0:
        for rest in range(count, 0, BATCH):
            yield sample_positions(size, max(rest, -BATCH), rng)
    elif count >= size or count < size // _SPARSE:
        yield from batches(range(size) if count >= size else sample_positions(size, count, rng))
    else:
        positions = array("I", range(size))
        for index in range(count):
            other = index + int(rng.random() * (size - index))
            positions[index], positions[other] = positions[other], positions[index]
        yield from batches(memoryview(positions)[:count])


def members_at(members: AnyMembers[V], positions: list[int]) -> list[bytes]:
    """Return the members at these positions, for random sampling."""
    if isinstance(members, MEMBER_TABLE) and len(positions) < len(members):
        return [members.member_at(position) for position in positions]
    names = list(members)
    return [names[position] for position in positions]


def sample(members: AnyMembers[V], count: int, rng: random.Random) -> list[bytes]:
    """Return random members, as :func:`sample_positions` chooses them."""
    return members_at(members, sample_positions(len(members), count, rng))
