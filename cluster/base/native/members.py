"""The members of large sets, hashes and sorted sets. The compiled build has them in C (members.c, ranking.c).

:class:`MemberTable` finds, scans and samples members in constant time. :class:`RankedTable` also has them in the order
of their scores, and of their bytes where scores are equal. This module is the reference: the C returns the same for the
same calls.

Scans follow the hashes of the members; see scan_order.py.

Freeing a million members takes too long for one request. A large table that is no longer used leaves its contents in
``ABANDONED``, and store/keyspace/reclaim.py frees them in steps.
"""

from __future__ import annotations

import math
import struct
import sys
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any, Final, Generic, Self, TypeVar

from sortedcontainers import SortedList

from cluster.base.native import kernel
from cluster.base.native.rdb_strings import encode_string, string_batches
from cluster.base.native.scan_order import NAME_BYTES, ScanOrder

V = TypeVar("V")

LARGE: Final = 8192
"""Containers of more elements are freed in steps. Smaller ones take less than a millisecond."""
ABANDONED: Final[list[Any]] = getattr(kernel, "ABANDONED", [])
"""Large containers that have no other user. Their method ``drain`` frees them in steps."""
_PLACE_BYTES: Final = 50 if sys.maxsize > 1 << 32 else 25
"""The approximate memory of an entry in a growing dict."""
_ORDERED_FROM: Final = 1024
"""At this size a table builds its scan index. Building it later would delay the first step of a scan."""
_FEW: Final = 32
"""A ranked table of up to this size keeps no sorted index, which would double its memory."""
_RANKED_BYTES: Final = 6 * _PLACE_BYTES
"""The approximate memory of an empty ranked table."""
_WINDOW: Final = 256
_SCORE: Final = struct.Struct("<d")


class MemberTable(Generic[V]):
    """The members of a large set, or the fields of a large hash with their texts."""

    def __init__(self, has_texts: bool = False) -> None:
        """``has_texts``: each member has a text; otherwise, its value is None."""
        self._has_texts = has_texts
        self._values: dict[bytes, V] = {}
        self._members: list[bytes] | None = None
        """The members by their positions. None until a method needs them."""
        self._positions: dict[bytes, int] = {}
        self._scan_order: ScanOrder | None = None
        """None while the table is small and was not scanned."""
        self.memory_bytes = 0
        """The memory of the table with all members and values."""

    def __del__(self) -> None:
        if len(self._values) > LARGE:
            ABANDONED.append(_Rest(self._values, self._scan_order, self.memory_bytes))

    def __len__(self) -> int:
        return len(self._values)

    def __contains__(self, member: object) -> bool:
        return member in self._values

    def __getitem__(self, member: bytes) -> V:
        return self._values[member]

    def get(self, member: bytes, default: V | None = None) -> V | None:
        """Return the value of a member, or ``default``."""
        return self._values.get(member, default)

    def set(self, member: bytes, value: V) -> bool:
        """Store a member with its value; return whether it is new."""
        if member in self._values:
            self.memory_bytes += sys.getsizeof(value) - sys.getsizeof(self._values[member])
            self._values[member] = value
            return False
        self.memory_bytes += _PLACE_BYTES + sys.getsizeof(member) + sys.getsizeof(value)
        if self._members is not None:
            self._positions[member] = len(self._members)
            self._members.append(member)
        self._values[member] = value
        if self._scan_order is not None:
            self._scan_order.add(member)
            self.memory_bytes += NAME_BYTES
        elif len(self._values) >= _ORDERED_FROM:
            self._start_scan_order()
        return True

    def discard(self, member: bytes) -> bool:
        """Remove a member. Return False if there is none."""
        if member not in self._values:
            return False
        self.memory_bytes -= _PLACE_BYTES + sys.getsizeof(member) + sys.getsizeof(self._values.pop(member))
        if self._scan_order is not None:
            self._scan_order.remove(member)
            self.memory_bytes -= NAME_BYTES
        if self._members is not None:
            position, last = self._positions.pop(member), self._members.pop()
            if last != member:
                self._members[position] = last
                self._positions[last] = position
        return True

    def _all_members(self) -> list[bytes]:
        if self._members is None:
            self._positions = {member: position for position, member in enumerate(self._values)}
            self._members = list(self._values)  # Last, so that a MemoryError leaves no members without positions.
        return self._members

    def member_at(self, position: int) -> bytes:
        """Return the member at a zero-based position, for random sampling."""
        return self._all_members()[position]

    def pop_at(self, position: int) -> bytes:
        """Remove and return the member at a position."""
        member = self._all_members()[position]
        self.discard(member)
        return member

    def scan(self, cursor: int, count: int) -> tuple[int, list[tuple[bytes, V]]]:
        """Return the next cursor and about ``count`` items, as :meth:`ScanOrder.scan` does."""
        cursor, members = (self._scan_order or self._start_scan_order()).scan(cursor, count)
        return cursor, [(member, self._values[member]) for member in members]

    def _start_scan_order(self) -> ScanOrder:
        self._scan_order = ScanOrder(self._values)
        self.memory_bytes += NAME_BYTES * len(self._values)
        return self._scan_order

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._values if self._members is None else self._members)

    def items(self) -> Iterator[tuple[bytes, V]]:
        """Iterate over the members with their values."""
        return zip(self, self.values(), strict=True)

    def values(self) -> Iterator[V]:
        """Iterate over the values."""
        return map(self._values.__getitem__, self)

    def rdb_pieces(self, compress_up_to: int) -> Iterator[bytes]:
        """Yield the members with their values in RDB format, in pieces of any size. Do not change them meanwhile."""
        texts: Iterable[Any] = chain.from_iterable(self.items()) if self._has_texts else self
        return string_batches(texts, compress_up_to)

    def load_rdb(self, data: bytes, position: int, count: int) -> int:
        """Add up to ``count`` members in RDB format, and return the position after them. The caller reads the rest.

        C stops before a member that is incomplete, corrupt or repeated. The reference adds none.
        """
        return position

    def copy(self) -> Self:
        """Return an independent copy."""
        other = type(self)(self._has_texts)
        other._values = self._values.copy()
        other._scan_order = None if self._scan_order is None else self._scan_order.copy()
        other.memory_bytes = self.memory_bytes
        return other

    def look_ahead(self, requests: list[list[bytes]], first: int, position: int) -> None:
        """Prefetch the memory for the members of requests that run soon, from ``first`` on.

        Each is the argument at ``position``. Only the compiled build does it.
        """


class RankedTable(MemberTable[float]):
    """The members of a sorted set with their scores. Ranks begin with 0 for the lowest score. No score is NaN."""

    def __init__(self, has_texts: bool = False) -> None:
        super().__init__()
        self.memory_bytes = _RANKED_BYTES
        self._order: SortedList | None = None
        """The pairs of score and member, in order. None until a method needs it."""

    def set(self, member: bytes, value: float) -> bool:
        """Store a member with its score; return whether it is new."""
        before = self._values.get(member)
        if before == value:
            return False
        if self._order is not None:
            if before is not None:
                self._order.remove((before, member))
            self._order.add((value, member))
        return super().set(member, value)

    def discard(self, member: bytes) -> bool:
        """Remove a member. Return False if there is none."""
        if self._order is not None and member in self._values:
            self._order.remove((self._values[member], member))
        return super().discard(member)

    def rdb_pieces(self, compress_up_to: int) -> Iterator[bytes]:
        """Yield the members with their scores in descending order, in which Redis inserts them fastest."""
        for member, score in in_order(self, descending=True):
            yield encode_string(member, compress=len(member) <= compress_up_to) + _SCORE.pack(score)

    def _in_order(self) -> SortedList:
        if self._order is not None:
            return self._order
        order = SortedList(zip(self._values.values(), self._values, strict=True))
        if len(order) > _FEW:
            self._order = order
        return order

    def _below(self, score: float, member: bytes) -> int:
        count: int = self._in_order().bisect_left((score, member))
        return count

    def rank(self, member: bytes) -> int | None:
        """Return the rank of a member, or None if there is none."""
        score = self._values.get(member)
        return None if score is None else self._below(score, member)

    def below_score(self, score: float, or_equal: bool) -> int:
        """Return how many members have a lower score, or an equal one if ``or_equal``."""
        if or_equal and score == math.inf:
            return len(self)
        return self._below(math.nextafter(score, math.inf) if or_equal else score, b"")

    def below_member(self, member: bytes, or_equal: bool) -> int:
        """Return how many members are smaller, or equal if ``or_equal``. All scores must be the same."""
        return self._below(self._in_order()[0][0], member + b"\0" if or_equal else member) if self._values else 0

    def window(self, start: int, stop: int) -> tuple[list[bytes], list[float]]:
        """Return members and scores of the ranks from ``start`` up to ``stop``, exclusive. All must exist."""
        if start >= stop:
            return [], []
        if start < 0 or stop > len(self):
            raise IndexError("the table has no such ranks")
        positions = self._in_order()[start:stop]
        return [member for _score, member in positions], [score for score, _member in positions]

    def remove_span(self, start: int, stop: int) -> None:
        """Remove the ranks from ``start`` up to ``stop``, exclusive. All must exist."""
        members, _scores = self.window(start, stop)
        del self._in_order()[start : max(start, stop)]
        for member in members:
            super().discard(member)


class _Rest:
    """The contents of a table that is no longer used."""

    def __init__(self, values: dict[bytes, Any], scan_order: ScanOrder | None, size_bytes: int) -> None:
        self._values = values
        self._scan_order = scan_order
        self._member_bytes = size_bytes // len(values)

    @property
    def memory_bytes(self) -> int:
        """The memory of the members that are left, from their average size."""
        return self._member_bytes * len(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def drain(self, count: int) -> bool:
        """Free up to ``count`` members. Return whether some are left."""
        for _ in range(min(count, len(self._values))):
            self._values.popitem()
        if self._scan_order is not None:
            self._scan_order.drain(count)
        return bool(self._values)


MEMBER_TABLE: Final[type[MemberTable[Any]]] = getattr(kernel, "MemberTable", MemberTable)
RANKED_TABLE: Final[type[RankedTable]] = getattr(kernel, "RankedTable", RankedTable)
"""The classes in use: C in the compiled build, otherwise Python."""


def ranked(scores: Iterable[tuple[bytes, float]]) -> RankedTable:
    """Return a new table with these members and scores."""
    table = RANKED_TABLE()
    for member, score in scores:
        table.set(member, score)
    return table


def in_order(table: RankedTable, *, descending: bool = False) -> Iterator[tuple[bytes, float]]:
    """Yield every member and its score in the order of the ranks."""
    size = len(table)
    for start in range(0, size, _WINDOW):
        stop = min(start + _WINDOW, size)
        members, scores = table.window(size - stop, size - start) if descending else table.window(start, stop)
        if descending:
            members.reverse()
            scores.reverse()
        yield from zip(members, scores, strict=True)
