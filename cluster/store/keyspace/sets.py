"""Set values.

One class implements both of Redis's encodings. A small set of integers ("intset") is a sorted array. Any other set
("hashtable") is a mapping whose values are unused. The change is one-way: it happens with the first member that is no
integer, or with more members than set-max-intset-entries.

The array's items are 2, 4 or 8 bytes wide, as the widest member so far required. Redis does the same, which shows in
DUMP. A hashtable of up to SMALL_MEMBERS members is a dict, a larger one may be a native table. A loaded array may have
more members than an intset is allowed. It stays an array until the set is changed or scanned, but is reported as a
hashtable.

Source: t_set.c (setTypeAdd), intset.c, debug.c (xorObjectDigest).
"""

from __future__ import annotations

import random
import sys
from array import array
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, filterfalse, repeat
from typing import ClassVar, Final, final

from cluster.base.native.members import MEMBER_TABLE, MemberTable
from cluster.base.settings import Settings
from cluster.store.keyspace.digest import mix, xor
from cluster.store.keyspace.members import (
    SMALL_MEMBERS,
    VALUE_BYTES,
    Members,
    members_at,
    members_bytes,
    sample,
    scan,
    table_of,
)
from cluster.store.keyspace.strings import parse_int64

_SET_TYPE: Final = (2).to_bytes(4, "big")
_WIDTHS: Final = (("h", 1 << 15), ("i", 1 << 31), ("q", 1 << 63))
_LISTED_MAX: Final = 4096
"""Union and difference list at most this many members, unless an intset may have more."""
_NO_MEMBERS: Final[dict[bytes, None]] = {}
"""The mapping of every intset, which has no members in it. Never write to it."""

Distinct = Collection[bytes] | MemberTable[None]
"""The members of a set in any form."""


@final
class SetValue:
    """A set. The command that removes its last member removes the key."""

    __slots__ = ("has_outgrown", "integers", "is_listpack", "members")

    type_name: ClassVar[bytes] = b"set"

    def __init__(self) -> None:
        self.integers: array[int] | None = array("h")
        """The members of an intset in ascending order; None for a hashtable."""
        self.members: Members[None] = _NO_MEMBERS
        """The members of a hashtable."""
        self.has_outgrown = False
        """True if the array has more members than an intset may have."""
        self.is_listpack = True
        """True if Redis 7.2 and later have a listpack in place of the hashtable. The commands update it."""

    @classmethod
    def of_integers(cls, integers: array[int], most_integers: int) -> SetValue:
        """Create a set of these integers, which must be in ascending order. The array is used, not copied."""
        value = cls()
        value.integers = integers
        value.has_outgrown = len(integers) > most_integers
        return value

    @classmethod
    def of(cls, members: Distinct, most_integers: int) -> SetValue:
        """Create a set of these members, which must be distinct.

        It gets the encoding that adding the members one by one would give. A table is used, not copied.
        """
        value = cls()
        if len(members) <= most_integers:
            numbers: list[int] = []
            for member in members:
                if (number := parse_int64(member)) is None:
                    break
                numbers.append(number)
            else:
                numbers.sort()
                value.integers = array(_typecode(numbers[0], numbers[-1]) if numbers else "h", numbers)
                return value
        value.integers = None
        if isinstance(members, MEMBER_TABLE):
            value.members = members
        elif len(members) > SMALL_MEMBERS:
            value.members = _table_of(members)
        else:
            value.members = dict.fromkeys(members)
        return value

    # Members ------------------------------------------------------------------------------------------------

    def add(self, member: bytes, most_integers: int) -> bool:
        """Add a member; return False if it exists. ``most_integers``: set-max-intset-entries."""
        integers = self.integers
        if integers is not None:
            number = parse_int64(member)
            if number is not None and not self.has_outgrown:
                return self._add_integer(integers, number, most_integers)
            self.expand()
        members = self.members
        if not isinstance(members, dict):
            return members.set(member, None)
        before = len(members)
        members[member] = None
        if len(members) == before:
            return False
        if before >= SMALL_MEMBERS:
            self.members = table_of(members.items(), has_texts=False)
        return True

    def _add_integer(self, integers: array[int], number: int, most_integers: int) -> bool:
        position = bisect_left(integers, number)
        if position < len(integers) and integers[position] == number:
            return False
        try:
            integers.insert(position, number)
        except OverflowError:
            integers = self.integers = array(_typecode(number, number), integers)
            integers.insert(position, number)
        if len(integers) > min(most_integers, 1 << 30):
            self.expand()
            self.is_listpack = False
        return True

    def check_growth(self, added: Iterable[bytes], settings: Settings) -> None:
        """Clear ``is_listpack`` if the set, with these new members, exceeds set-max-listpack-entries or -value."""
        if not self.is_listpack or self.integers is not None:
            return
        if len(self.members) > settings.set_max_listpack_entries:
            self.is_listpack = False
            return
        longest = settings.set_max_listpack_value
        for member in added:
            if len(member) > longest:
                self.is_listpack = False

    def choose_encoding(self, settings: Settings) -> None:
        """Set ``is_listpack`` for a new set, by its size."""
        self.is_listpack = not self.has_outgrown
        self.check_growth(self.members, settings)

    def expand(self) -> None:
        """Convert an intset to a hashtable."""
        if self.integers is None:
            return
        texts = [b"%d" % number for number in self.integers]
        if len(texts) > SMALL_MEMBERS:
            self.members = _table_of(texts)
        else:
            self.members = dict.fromkeys(texts)
        self.integers = None
        self.has_outgrown = False

    def remove(self, member: bytes) -> bool:
        """Remove a member; return False if it does not exist."""
        if self.has_outgrown:
            self.expand()
        integers = self.integers
        if integers is None:
            members = self.members
            if not isinstance(members, dict):
                return members.discard(member)
            if member not in members:
                return False
            del members[member]
            return True
        number = parse_int64(member)
        if number is None:
            return False
        position = bisect_left(integers, number)
        if position == len(integers) or integers[position] != number:
            return False
        del integers[position]
        return True

    def __contains__(self, member: bytes) -> bool:
        integers = self.integers
        if integers is None:
            return member in self.members
        number = parse_int64(member)
        if number is None:
            return False
        position = bisect_left(integers, number)
        return position < len(integers) and integers[position] == number

    def __iter__(self) -> Iterator[bytes]:
        """Iterate over the members, those of an intset in ascending order."""
        if self.integers is None:
            return iter(self.members)
        return map(b"%d".__mod__, self.integers)

    def __len__(self) -> int:
        return len(self.members) if self.integers is None else len(self.integers)

    # Walking and drawing ------------------------------------------------------------------------------------

    def scan(self, cursor: int, count: int) -> tuple[int, list[tuple[bytes, None]]]:
        """Return the next cursor and some members (SSCAN)."""
        if self.has_outgrown:
            self.expand()
        if self.integers is None:
            return scan(self.members, cursor, count)
        return 0, [(member, None) for member in self]

    def pop_random(self, rng: random.Random) -> bytes:
        """Remove and return a random member. The set must not be empty."""
        integers = self.integers
        if integers is not None:
            return b"%d" % integers.pop(int(rng.random() * len(integers)))
        members = self.members
        if not isinstance(members, dict):
            return members.pop_at(int(rng.random() * len(members)))
        member = sample(members, -1, rng)[0]
        del members[member]
        return member

    def at_positions(self, positions: list[int]) -> list[bytes]:
        """Return the members at these positions, for random sampling."""
        integers = self.integers
        if integers is None:
            return members_at(self.members, positions)
        return [b"%d" % integers[position] for position in positions]

    # As any value: see CollectionValue ----------------------------------------------------------------------

    def encoding(self) -> bytes:
        return b"hashtable" if self.integers is None or self.has_outgrown else b"intset"

    def free_effort(self) -> int:
        return len(self) if self.integers is None or self.has_outgrown else 1

    def copy(self) -> SetValue:
        other = SetValue()
        other.integers = None if self.integers is None else self.integers[:]
        other.has_outgrown = self.has_outgrown
        other.is_listpack = self.is_listpack
        if self.integers is None:
            other.members = self.members.copy()
        return other

    def mix_into_digest(self, digest: bytes) -> bytes:
        digest = mix(digest, _SET_TYPE)
        for member in self:
            digest = xor(digest, member)
        return digest

    def memory_bytes(self, samples: int) -> int:
        return members_bytes(self.members) if self.integers is None else VALUE_BYTES + sys.getsizeof(self.integers)


def _typecode(low: int, high: int) -> str:
    """Return the type code of the narrowest array that can store both numbers."""
    return next(code for code, limit in _WIDTHS if -limit <= low and high < limit)


# Algebra ----------------------------------------------------------------------------------------------------------


def intersection(sets: list[Distinct]) -> Iterator[bytes]:
    """Yield the members that all sets have, in the order of the smallest set."""
    others = sets.copy()
    others.sort(key=len)
    for member in others.pop(0):
        for other in others:
            if member not in other:
                break
        else:
            yield member


def union(sets: list[Distinct], most_integers: int) -> Iterable[bytes]:
    """Return the members of all sets."""
    if sum(len(members) for members in sets) <= _LISTED_MAX:
        return SetValue.of({member: None for members in sets for member in members}, most_integers)
    *others, largest = sorted(sets, key=len)
    rest = _table_of(filterfalse(largest.__contains__, chain.from_iterable(others)))
    return _set_unless_long(chain(largest, rest), most_integers)


def difference(first: Distinct, others: list[Distinct], most_integers: int) -> Iterable[bytes]:
    """Return the members of ``first`` that no other set has."""
    if any(other is first for other in others):
        return SetValue()
    # Choose the cheaper way: look each member of the first set up in the others, or remove each member of the others
    # from a copy. The copy keeps the encoding of the whole set.
    if len(first) * (len(others) + 1) // 2 <= len(first) + sum(len(other) for other in others):
        return _set_unless_long(_in_none_of(first, others), most_integers)
    result = stored_set(iter(first), most_integers)
    for other in others:
        for member in other:
            result.remove(member)
        if not result:
            break
    return result


def _in_none_of(members: Distinct, others: list[Distinct]) -> Iterator[bytes]:
    for member in members:
        for other in others:
            if member in other:
                break
        else:
            yield member


def _set_unless_long(members: Iterator[bytes], most_integers: int) -> Iterable[bytes]:
    """Return few distinct members as a set, which orders integers, and many as an iterator."""
    head: list[bytes] = []
    for member in members:
        head.append(member)
        if len(head) > max(most_integers, _LISTED_MAX):
            return chain(head, members)
    return SetValue.of(head, most_integers)


def stored_set(members: Iterable[bytes], most_integers: int) -> SetValue:
    """Return the result of an intersection, union or difference as a set."""
    if not isinstance(members, SetValue):
        members = _set_unless_long(iter(members), most_integers)
    return members if isinstance(members, SetValue) else SetValue.of(_table_of(members), most_integers)


def _table_of(members: Iterable[bytes]) -> MemberTable[None]:
    return table_of(zip(members, repeat(None)), has_texts=False)
