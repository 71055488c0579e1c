"""The sorted set at one key, for one command. Ranks begin with 0 for the lowest score, and spans exclude ``stop``.

A packed collection is a small one that the compiled build stores serialized, like a listpack.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.table import SORTED_SET
from cluster.store.keyspace.access.collection import Collection, split_span
from cluster.store.keyspace.sorted_sets import SortedSetValue

if TYPE_CHECKING:
    from cluster.store.keyspace.database import Database

_KIND: Final[int] = SORTED_SET

Window = tuple[list[bytes], list[float]]
"""Some members, and their scores in the same order."""


@final
class SortedSet(Collection):
    """A sorted set; see collection.py."""

    def __init__(self, db: Database, key: bytes, may_change: bool) -> None:
        """Look the key up. Raises CommandError (WRONGTYPE)."""
        found = db.open(key, _KIND, may_change)
        super().__init__(db, key, "z", found is True, may_change)
        self._value = found if isinstance(found, SortedSetValue) else None
        if self._value is None and found is not None and found is not True:
            raise CommandError(errors.WRONGTYPE)

    # Reading ------------------------------------------------------------------------------------------------

    def exists(self) -> bool:
        return self._is_packed or self._value is not None

    def is_compact(self) -> bool:
        """Return whether the encoding is "listpack"."""
        return self._value is None or self._value.is_compact

    def size(self) -> int:
        if self._is_packed:
            count: int = self.db.table.size(self.key, _KIND)
            return count
        return 0 if self._value is None else len(self._value.scores)

    def score(self, member: bytes) -> float | None:
        if self._is_packed:
            score: float | None = self.db.table.item(self.key, _KIND, member)
            return score
        return None if self._value is None else self._value.scores.get(member)

    def rank(self, member: bytes) -> int | None:
        if self._is_packed:
            rank: int | None = self.db.table.rank(self.key, _KIND, member)
            return rank
        return None if self._value is None else self._value.scores.rank(member)

    def below_score(self, score: float, or_equal: bool) -> int:
        """Return how many members have a lower score, or an equal one if ``or_equal``."""
        if self._is_packed:
            count: int = self.db.table.below(self.key, _KIND, score, or_equal)
            return count
        return 0 if self._value is None else self._value.scores.below_score(score, or_equal)

    def below_member(self, member: bytes, or_equal: bool) -> int:
        """Return how many members are smaller, or equal if ``or_equal``. All scores must be the same."""
        if self._is_packed:
            count: int = self.db.table.below(self.key, _KIND, member, or_equal)
            return count
        return 0 if self._value is None else self._value.scores.below_member(member, or_equal)

    def window(self, start: int, stop: int) -> Window:
        """Return a span of ranks, which must exist."""
        if self._is_packed and start < stop:
            entries: list[Any] = self.db.table.entries(self.key, _KIND, start, stop - 1)
            return entries[::2], entries[1::2]
        return ([], []) if self._value is None or start >= stop else self._value.scores.window(start, stop)

    def directed(self, start: int, stop: int, descending: bool) -> Window:
        """Return a span of ranks in the given direction."""
        members, scores = self.window(start, stop)
        if descending:
            members.reverse()
            scores.reverse()
        return members, scores

    def windows(self, start: int, stop: int, descending: bool) -> Iterator[Window]:
        """Yield the same as :meth:`directed` in batches."""
        for first, behind in split_span(start, stop, descending):
            yield self.directed(first, behind, descending)

    def items(self) -> Iterable[tuple[bytes, float]]:
        """Return all members with their scores, in no particular order."""
        if self._value is not None:
            return self._value.scores.items()
        entries = self.scan(0, 0)[1]
        return [(entries[index], entries[index + 1]) for index in range(0, len(entries), 2)]

    def scan(self, cursor: int, count: int) -> tuple[int, list[Any]]:
        if self._value is None:
            return 0, self.db.table.entries(self.key, _KIND, 0, -1) if self._is_packed else []
        cursor, found = self._value.scan(cursor, count)
        return cursor, [entry for item in found for entry in item]

    def at_positions(self, positions: list[int]) -> Window:
        """Return the members at these positions, for random sampling. Positions are below :meth:`size`."""
        if self._value is not None:
            table = self._value.scores
            members = [table.member_at(position) for position in positions]
            return members, [table[member] for member in members]
        entries = self._packed_at(_KIND, 2, positions)
        return entries[::2], entries[1::2]

    # Changing -----------------------------------------------------------------------------------------------

    def expand(self) -> None:
        """Give the stored set the encoding "skiplist", even if it was opened to read. This counts as no change."""
        if self.exists() and self.is_compact():
            value = self.db.unpacked_value(self.key)
            assert value is not None
            value.expand()
            self._value, self._is_packed = value, False

    def put(self, member: bytes, score: float) -> float | None:
        """Set the score of a member; return the score that it had, or None. Call :meth:`changed` afterwards."""
        db, value = self.db, self._value
        settings = db.keyspace.settings
        if value is None:
            if self._is_packed or not db.has_write_hooks:
                before = db.table.set_score(self.key, member, score, settings)
                if before is None or isinstance(before, float):
                    self._is_packed = True
                    return before
            if self._is_packed:
                value = self._unpack()
            else:
                value = SortedSetValue()
                db.store(self.key, value)
            self._value = value
        return value.put(member, score, settings)

    def remove(self, members: list[bytes]) -> int:
        """Remove members and signal the change; return how many there were."""
        count = 0
        if self._is_packed:
            count = self.db.table.remove_members(self.key, members, _KIND)
        elif self._value is not None:
            for member in members:
                count += self._value.scores.discard(member)
        return self._removed(b"zrem", count)

    def remove_span(self, start: int, stop: int, event: bytes) -> int:
        """Remove a span of ranks, which must exist, and signal the change. Return the number of members."""
        if start >= stop:
            return 0
        if self._value is None:
            self.db.table.pop(self.key, _KIND, start, stop - 1)
        else:
            self._value.scores.remove_span(start, stop)
        return self._removed(event, stop - start)

    def pop(self, count: int, greatest: bool) -> Window:
        """Remove and return up to ``count`` members, from the greatest score down or from the lowest up."""
        event = b"zpopmax" if greatest else b"zpopmin"
        if self._is_packed and count:
            first = -count if greatest else 0
            entries: list[Any] = self.db.table.pop(self.key, _KIND, first, first + count - 1)
            members, scores = entries[::2], entries[1::2]
            self._removed(event, len(members))
        else:
            size = self.size()
            start, stop = (max(size - count, 0), size) if greatest else (0, min(count, size))
            members, scores = self.window(start, stop)
            self.remove_span(start, stop, event)
        if greatest:
            members.reverse()
            scores.reverse()
        return members, scores

    def _removed(self, event: bytes, count: int) -> int:
        if count:
            if self._is_packed:
                self._is_packed = self.key in self.db.table
            elif not self.size():
                self._value = None
                self.db.remove(self.key)
            self._shrunk(event, count)
        return count
