"""The change of a document by one command: all of it, or nothing.

A static path in an open document has one match, and is edited in place: the caller makes its checks before its one
change. Every other edit works on a tree of its own, which replaces the document only in ``commit``.

A path is static if it has only names and indexes, such as ``$.a[0]``. A document is open while its parsed tree is
cached (value.py).
"""

from __future__ import annotations

from typing import Any

from cluster.base.errors import CommandError
from cluster.extensions.documents.paths import Match, Path
from cluster.extensions.documents.text import DEPTH_MAX, DOCUMENT_BYTES_MAX, TOO_DEEP, TOO_LARGE, depth_of, dump, load
from cluster.extensions.documents.value import JsonValue
from cluster.extensions.documents.work import Work


class Edit:
    """The matches of a path in a document, and the functions that change them."""

    def __init__(self, document: JsonValue, path: Path, work: Work, new_bytes: int = 0) -> None:
        """``new_bytes`` is the size of what the command adds. If that cannot fit, the document is not even parsed."""
        if new_bytes and document.size + new_bytes > DOCUMENT_BYTES_MAX and work.is_limited:
            raise CommandError(TOO_LARGE)
        self._document = document
        self._path = path
        self._is_in_place = path.is_static and document.stays_open
        self._growth = 0
        """The change of the text's length, counted only in place."""
        self._reserved = 0
        self.work = work
        self.has_changed = False
        if not self._is_in_place:
            work.spend_bytes(document.size)
        self._holder = [document.tree() if self._is_in_place else load(document.text)]
        self.matches = path.matches(self._holder, work)

    @property
    def is_root_empty(self) -> bool:
        return self._holder[0] in ({}, [])

    def insertion_point(self) -> Match | None:
        """Return the location for a new member, if the path has no matches. Raises CommandError."""
        return self._path.insertion_point(self._holder, self.work)

    def reserve(self, match: Match, tree: Any, size: int) -> None:
        """Check that the document has room for ``tree`` at this place. Raises CommandError."""
        if self._reserved:
            self.work.spend(size // 8)  # The size of the request accounts only for the first copy.
        self._reserved += size
        if self._document.size + self._reserved > DOCUMENT_BYTES_MAX and self.work.is_limited:
            raise CommandError(TOO_LARGE)
        if match.depth + size // 2 > DEPTH_MAX and match.depth + depth_of(tree) > DEPTH_MAX:
            raise CommandError(TOO_DEEP)

    def put(self, container: Any, key: Any, value: Any) -> None:
        """Replace a value, or add a member to an object."""
        if self._is_in_place:
            is_new = type(container) is dict and key not in container
            self._growth += len(dump(value))
            self._growth += len(dump(key)) + 1 + bool(container) if is_new else -len(dump(container[key]))
            self.work.begin_write()
        container[key] = value
        self.has_changed = True

    def remove(self, container: Any, keys: set[Any]) -> None:
        """Remove members of an object or elements of an array."""
        if type(container) is dict:
            if self._is_in_place:
                self.work.begin_write()
            for key in keys:
                value = container.pop(key)
                if self._is_in_place:
                    self._growth -= len(dump(key)) + 1 + len(dump(value)) + bool(container)
            self.has_changed = True
        elif len(keys) == 1:
            self.replace_range(container, min(keys), min(keys) + 1, [])
        else:
            self.replace_range(
                container, 0, len(container), [old for at, old in enumerate(container) if at not in keys]
            )

    def replace_range(self, array: list[Any], start: int, stop: int, values: list[Any]) -> None:
        old = array[start:stop]
        if not self._is_in_place:
            self.work.spend_bytes(len(array) - start)
        elif len(old) < len(array):  # Each element comes or goes with one comma.
            self._growth += (len(dump(values)) - 1 if values else 0) - (len(dump(old)) - 1 if old else 0)
        else:
            self._growth += len(dump(values)) - len(dump(old))
        if self._is_in_place:
            self.work.begin_write()
        array[start:stop] = values
        self.has_changed |= bool(old or values)

    def merge(self, container: Any, key: Any, patch: Any) -> None:
        """Apply a merge patch (RFC 7396)."""
        if type(patch) is not dict:
            self.put(container, key, patch)
            return
        if type(container.get(key) if type(container) is dict else container[key]) is not dict:
            self.put(container, key, {})
        self.has_changed = True
        target = container[key]
        for name, value in patch.items():
            if value is not None:
                self.merge(target, name, value)
            elif name in target:
                self.remove(target, {name})

    def outermost(self, matches: list[Match]) -> list[Match]:
        """Return the matches without duplicates, and without those nested in another match. Raises CommandError."""
        locations = {(id(match.container), match.key): match for match in matches}

        def is_inside(match: Match) -> bool:
            self.work.spend(match.depth // 4)
            outer = match.parent
            while outer is not None and (id(outer.container), outer.key) not in locations:
                outer = outer.parent
            return outer is not None

        return [match for match in locations.values() if not is_inside(match)]

    def commit(self) -> None:
        """Store the result."""
        if self.has_changed and self._is_in_place:
            self._document.tree_changed(self._holder[0], self._growth)
        elif self.has_changed:
            text = dump(self._holder[0])
            self.work.begin_write()
            self._document.replace(text)
