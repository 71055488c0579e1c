"""The list at one key, for one command.

A list that outgrows its packed form stays unpacked. Otherwise a list near the limit would be converted all the time.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, starmap
from typing import TYPE_CHECKING, Final, cast, final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.table import LIST
from cluster.store.keyspace.access.collection import Collection, split_span
from cluster.store.keyspace.lists import ListValue, Node

if TYPE_CHECKING:
    from cluster.store.keyspace.database import Database

_KIND: Final[int] = LIST
_FEW_REMOVALS: Final = 32
"""Each removal copies a packed list, so LREM unpacks the list for more."""


@final
class List(Collection):
    """A list; see collection.py. Indexes are not negative, and ``stop`` is exclusive."""

    def __init__(self, db: Database, key: bytes, may_change: bool) -> None:
        """Look the key up. Raises CommandError (WRONGTYPE)."""
        found = db.open(key, _KIND, may_change)
        super().__init__(db, key, "l", found is True, may_change)
        self._value = found if isinstance(found, ListValue) else None
        if self._value is None and found is not None and found is not True:
            raise CommandError(errors.WRONGTYPE)

    # Reading ------------------------------------------------------------------------------------------------

    def exists(self) -> bool:
        return self._is_packed or self._value is not None

    def size(self) -> int:
        if self._is_packed:
            count: int = self.db.table.size(self.key, _KIND)
            return count
        return 0 if self._value is None else len(self._value)

    def slice(self, start: int, stop: int) -> list[bytes]:
        """Return the elements from ``start`` up to ``stop``."""
        if self._is_packed and start < stop:
            found: list[bytes] = self.db.table.entries(self.key, _KIND, start, stop - 1)
            return found
        return [] if self._value is None else self._value.slice(start, stop)

    def walk(self, start: int, stop: int, backwards: bool) -> Iterator[bytes]:
        """Iterate over the same elements in either direction, without listing all at once."""
        slices = starmap(self.slice, split_span(start, stop, backwards))
        return chain.from_iterable(map(reversed, slices) if backwards else slices)

    def pieces(self, start: int, stop: int) -> list[tuple[Node, int, int]]:
        """Return the same elements as parts of nodes, which ``bulk_strings`` encodes without unpacking them."""
        if self._is_packed and start < stop:
            return [(self.db.table.node(self.key, _KIND, start, stop - 1), 0, stop - start)]
        return [([], 0, 0)] if self._value is None else self._value.pieces(start, stop)

    def find(self, element: bytes, count: int, most: int = 0, backwards: bool = False) -> list[int]:
        """Return the indexes of up to ``count`` matches among the first ``most`` elements. 0 stands for all."""
        if not self._is_packed:
            return [] if self._value is None else self._value.find(element, count, most, backwards)
        found: list[int] = self.db.table.find_all(self.key, _KIND, element, count, backwards)
        if most:
            last = self.size() - 1
            found = [index for index in found if (last - index if backwards else index) < most]
        return found

    # Adding: call changed() afterwards ----------------------------------------------------------------------

    def push(self, elements: list[bytes], left: bool) -> int:
        """Add elements at one end, one after another; return the new length."""
        db, value = self.db, self._value
        if value is None and (self._is_packed or not db.has_write_hooks):
            length = db.table.push(self.key, elements, left, db.keyspace.settings.list_max_listpack_size)
            if length is not NotImplemented:
                self._is_packed = True
                return cast(int, length)
        is_new = not self.exists()
        value = ListValue() if is_new else self._unpacked()
        if left:
            value.push_left(elements)
        else:
            value.push_right(elements)
        value.check_growth(db.keyspace.settings)
        if is_new:
            self._value = value
            db.store(self.key, value)
        return len(value)

    def insert(self, index: int, element: bytes, replaces: bool = False) -> None:
        """Insert an element so that it gets this index, or replace the element there."""
        settings = self.db.keyspace.settings
        if self._is_packed and (
            self.db.table.insert(self.key, _KIND, element, index, replaces, settings.list_max_listpack_size) is None
        ):
            return
        value = self._unpacked()
        if replaces:
            value.set(index, element)
            value.check_growth(settings, 1)  # Redis counts the element as an additional one.
            value.check_shrinkage(settings)
        else:
            value.insert(index, element)
            value.check_growth(settings)

    def _unpacked(self) -> ListValue:
        """Return the list, which must exist, as an object."""
        if self._value is None:
            self._value = ListValue.of(self.db.table.entries(self.key, _KIND, 0, -1))
            self.db.table.replace(self.key, self._value)
            self._is_packed = False
        return self._value

    # Removing: the list must exist --------------------------------------------------------------------------

    def pop(self, left: bool) -> bytes:
        """Remove the element at one end, signal the change, and return the element."""
        element = self._take(left)
        self._removed(b"lpop" if left else b"rpop", 1)
        return element

    def pop_many(self, left: bool, count: int) -> list[bytes]:
        """Pop up to ``count`` elements, the outermost one first. ``count`` is positive."""
        value = self._value
        if value is not None:
            taken = value.pop_many_left(count) if left else value.pop_many_right(count)
        elif left:
            taken = self._cut(0, count - 1)
        else:
            taken = self._cut(-count, -1)
            taken.reverse()
        self._removed(b"lpop" if left else b"rpop", len(taken))
        return taken

    def move(self, target_key: bytes, from_left: bool, to_left: bool) -> bytes:
        """Move an element to a list, signal both changes, and return the element. Raises CommandError (WRONGTYPE)."""
        target = self if target_key == self.key else List(self.db, target_key, True)
        if target is self and self.size() == 1:
            element = self.slice(0, 1)[0]  # Taking it would remove the key with its expiry time.
        else:
            element = self._take(from_left)
            target.push([element], to_left)
        target.changed(b"lpush" if to_left else b"rpush", 0)
        self._removed(b"lpop" if from_left else b"rpop", 1)
        return element

    def remove(self, element: bytes, count: int) -> int:
        """Remove equal elements as LREM does, and signal the change; return how many."""
        found = self.find(element, abs(count), 0, count < 0) if self._is_packed else []
        if len(found) > _FEW_REMOVALS:
            self._value = self._unpack()
        if self._value is not None:
            removed = self._value.remove(element, count)
        else:
            if count >= 0:
                found.reverse()
            for index in found:
                self._cut(index, index)
            removed = len(found)
        if removed:
            self._removed(b"lrem", removed)
        return removed

    def trim(self, start: int, stop: int, size: int, event: bytes = b"ltrim") -> None:
        """Keep only the elements from ``start`` up to ``stop``, and signal the change. ``size`` is the length."""
        if self._value is not None:
            self._value.trim(start, stop)
        else:
            if stop < size:
                self._cut(stop, -1)
            if start:
                self._cut(0, start - 1)
        self._removed(event, size - (stop - start))

    def _take(self, left: bool) -> bytes:
        value = self._value
        if value is None:
            return self._cut(0, 0)[0] if left else self._cut(-1, -1)[0]
        return value.pop_left() if left else value.pop_right()

    def _cut(self, first: int, last: int) -> list[bytes]:
        """Remove and return the elements of a packed list between two indexes, inclusive."""
        taken: list[bytes] = self.db.table.pop(self.key, _KIND, first, last)
        self._is_packed = self.key in self.db.table
        return taken

    def _removed(self, event: bytes, count: int) -> None:
        value = self._value
        if value is not None and len(value):
            value.check_shrinkage(self.db.keyspace.settings)
        elif value is not None:
            self._value = None
            self.db.remove(self.key)
        self._shrunk(event, count)
