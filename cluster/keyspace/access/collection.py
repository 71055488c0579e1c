"""The base of the objects through which a command reads or changes the collection at one key.

Role        ``Database.hash_to_read`` and its relatives look the key up, count the hit or the miss, and check the type.
            The object is empty if the key is missing. Its first element creates the key, and its last one removes it.
Packed      The table in C answers for a packed collection (keyspace/packed.py). A method without such a shortcut, or a
            change that does not fit, unpacks the collection.
Invariants  An object serves one command, and only until another object changes the same key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from cluster.keyspace.packed import unpack

if TYPE_CHECKING:
    from cluster.keyspace.database import Database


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

    def changed(self, event: bytes, count: int = 1) -> None:
        """Count changes, call the observers of the key, and publish the keyspace event."""
        db = self.db
        db.changed(self.key, count)
        if db.keyspace.notifier is not None:
            db.notify(self._event_class, event, self.key)

    def _shrunk(self, event: bytes, count: int) -> None:
        """Do the same after a removal. The key of an empty collection must be gone already."""
        self.db.members_removed(self.key, count, self._event_class, event)
