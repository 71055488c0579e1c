"""A mapping that keeps the order of its keys, like an OrderedDict, and grows without a stall."""

from __future__ import annotations

from typing import Generic, TypeVar

from cluster.store.keyspace.block_dict import GrowingDict, with_room

V = TypeVar("V")


class _Link(Generic[V]):
    """A value with the keys of its neighbours. References to their links would be cycles."""

    __slots__ = ("earlier", "later", "value")

    def __init__(self, value: V, earlier: bytes | None) -> None:
        self.value = value
        self.earlier = earlier
        self.later: bytes | None = None


class LinkedDict(Generic[V]):
    """Values by key, in the order in which they were last appended."""

    def __init__(self) -> None:
        self._links: GrowingDict[bytes, _Link[V]] = {}
        self._first: bytes | None = None
        self._last: bytes | None = None

    def __len__(self) -> int:
        return len(self._links)

    def first(self) -> V:
        """Return the first value. There must be one."""
        assert self._first is not None
        return self._links[self._first].value

    def append(self, key: bytes, value: V) -> None:
        """Add a key, which must be new, at the end."""
        self._links = with_room(self._links)
        self._links[key] = _Link(value, self._last)
        self._join(self._last, key)
        self._last = key

    def move_to_end(self, key: bytes) -> None:
        """Make a key the last one, if it exists."""
        last = self._last
        if key != last and last is not None and (link := self._links.get(key)) is not None:
            self._join(link.earlier, link.later)
            self._links[last].later = self._last = key
            link.earlier, link.later = last, None

    def remove(self, key: bytes) -> bool:
        """Remove a key; return False if it is missing."""
        link = self._links.pop(key, None)
        if link is not None:
            self._join(link.earlier, link.later)
        return link is not None

    def _join(self, earlier: bytes | None, later: bytes | None) -> None:
        """Make two keys neighbours. None stands for either end."""
        if earlier is None:
            self._first = later
        else:
            self._links[earlier].later = later
        if later is None:
            self._last = earlier
        else:
            self._links[later].earlier = earlier
