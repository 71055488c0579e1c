"""The base of the objects through which a command reads or changes the collection at one key.

``Database.hash_to_read`` and its relatives look the key up, count the hit or the miss, and check the type. The object
is empty if the key is missing. Its first element creates the key, and its last one removes it.

The table in C answers for a packed collection (store/keyspace/packed.py). A method without such a shortcut, or a change
that does not fit, unpacks the collection.

An object serves one command, and only until another object changes the same key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.base.resp.long_replies import BATCH
from cluster.store.keyspace.packed import unpack

if TYPE_CHECKING:
    from cluster.store.keyspace.database import Database

_FEW_POSITIONS: Final = 8
"""For more positions than this, decoding a whole packed collection once is faster than seeking to each."""


class Collection:
    """The collection at one key, for one command."""

    def __init__(self, db: Database, key: bytes, event_class: str, is_packed: bool, may_change: bool) -> None:
        self.db = db
        self.key = key
        self._event_class = event_class
        self._is_packed = is_packed
        self._may_change = may_change

    def _unpack(self) -> Any:
        """Return the packed collection as an object. The table keeps the object if the command may change it."""
        self._is_packed = False
        return self.db.unpacked_value(self.key) if self._may_change else unpack(self.db.table.peek(self.key))

    def _packed_at(self, kind: int, width: int, positions: list[int]) -> list[Any]:
        """Return the entries of the packed collection at some positions. Each position has ``width`` entries."""
        table = self.db.table
        if len(positions) <= _FEW_POSITIONS:
            parts: list[list[Any]] = [table.entries(self.key, kind, position, position) for position in positions]
            return [entry for part in parts for entry in part]
        entries: list[Any] = table.entries(self.key, kind, 0, -1)
        return [entries[position * width + index] for position in positions for index in range(width)]

    def scan(self, cursor: int, count: int) -> tuple[int, list[Any]]:
        """Return the next cursor and some members. Each is followed by its text or score, if it has one."""
        raise NotImplementedError

    def changed(self, event: bytes, count: int = 1) -> None:
        """Count changes, call the observers of the key, and publish the keyspace event."""
        db = self.db
        db.changed(self.key, count)
        if db.keyspace.notifier is not None:
            db.notify(self._event_class, event, self.key)

    def _shrunk(self, event: bytes, count: int) -> None:
        """Signal a removal, like :meth:`changed`. If the collection is now empty, its key must already be deleted."""
        self.db.members_removed(self.key, count, self._event_class, event)


def split_span(start: int, stop: int, backwards: bool) -> list[tuple[int, int]]:
    """Split a span of positions into batches. With ``backwards``, the last batch comes first."""
    spans = [(first, min(first + BATCH, stop)) for first in range(start, stop, BATCH)]
    return spans[::-1] if backwards else spans
